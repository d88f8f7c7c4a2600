"""The judge of what leaders do to splits by themselves."""

from registry.model import ServiceName
from registry.state.catalog.commands import SetPolicy
from registry.state.catalog.records import PolicyRecord
from tests.programs.simulation.judge import Judge

RELEASED = ServiceName("released")


def pcts_of(holder: PolicyRecord | SetPolicy | None) -> dict[str, float]:
    """Return the share of each version in a policy's split."""
    if holder is None or holder.policy is None:
        return {}
    return {s.subset.version: s.pct for r in holder.policy.routes for s in r.split}


class ReleaseJudge:
    """Hears of each change of a policy that took effect."""

    def __init__(self, judge: Judge) -> None:
        self._judge = judge
        self._last: dict[ServiceName, SetPolicy] = {}

    def changed(self, command: SetPolicy) -> None:
        """No run is long enough for a split to end, so retired versions stay so."""
        last, self._last[command.name] = self._last.get(command.name), command
        if command.release is not None:
            kind = "adapted" if command.is_automatic else command.release.phase.value
            self._judge.counts[f"release:{kind}"] += 1
        if not command.is_automatic:
            return
        if last is None or last.release is None:
            self._judge.violated(f"REWRITTEN: the leader replaces {last} by {command}")
            return
        before, after = pcts_of(last), pcts_of(command)
        if back := [v for v, pct in before.items() if not pct and after.get(v) != 0]:
            self._judge.violated(f"RETIRED: the leader lets {back} in: {command}")
