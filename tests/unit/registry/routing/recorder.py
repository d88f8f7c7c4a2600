"""What routing reports to the metrics, recorded for tests."""

from collections import Counter


class Recorder:
    """A RoutingObserver and a ProposalObserver."""

    def __init__(self) -> None:
        self.picks: Counter[str] = Counter()
        self.no_instance: Counter[str] = Counter()
        self.panics = 0
        self.reported: Counter[str] = Counter()
        self.transitions: list[tuple[str, str]] = []
        self.proposals: Counter[str] = Counter()
        self.task_failures: Counter[str] = Counter()

    def observe_task_failure(self, task: str) -> None:
        self.task_failures[task] += 1

    def observe_proposal(self, result: str, latency_s: float) -> None:
        self.proposals[result] += 1

    def observe_pick(self, service: str, policy: str, count: int = 1) -> None:
        self.picks[policy] += count

    def observe_no_instance(self, reason: str) -> None:
        self.no_instance[reason] += 1

    def observe_panic(self) -> None:
        self.panics += 1

    def observe_report(self, outcome: str, count: int) -> None:
        self.reported[outcome] += count

    def observe_transition(self, before: str, after: str, reason: str) -> None:
        self.transitions.append((before, after))
