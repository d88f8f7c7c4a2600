"""How the naive catalog merges spellings (schema 6) and splits instances (schema 9)."""

from registry.model import Breaker, BreakerState, Status
from registry.state.catalog.commands import Separation
from registry.state.catalog.outcomes import Code
from tests.support.oracles import naive_checks
from tests.support.oracles.naive_memory import Address, Entry, Health, respelled
from tests.support.oracles.naive_routing import CUT_OFF, state_of
from tests.support.oracles.naive_state import ALL_EXPIRED, NaiveState


class NaiveUpgrades(NaiveState):
    """A part of ``NaiveCatalog``."""

    def _respell(self, old: Address) -> Code:
        new = respelled(old)
        if new == old or old not in [*self._addresses, *self._drains]:
            return Code.UNCHANGED
        if drain := self._drains.pop(old, None):
            both = (self._drains.get(new, drain), drain)
            self._drains[new] = max(both, key=lambda one: one.position)
        if old in self._addresses:
            self._merge(old, new)
        self._look_at(new)
        return Code.OK

    def _merge(self, old: Address, new: Address) -> None:
        moved, stayed = self._behind((old, "")), self._behind((new, ""))
        better = max([old, new] if stayed else [old], key=self._rank)
        self._merge_breakers(old, new, better)
        status = {entry: self._own[entry.identity].status for entry in moved + stayed}
        for entry in moved:
            entry.change(host=new[1])
        ranked = sorted(
            status, key=lambda e: (not e.expired, e.registration.generation)
        )
        for entry in ranked[: -self._limits.registrations_per_instance]:
            self._displace(entry, status[entry])
        self._own[new, ""] = self._own[better, ""]
        self._look((new, ""))
        self._sweep((old, ""), moved[-1].service_id, f"the same address as {new[1]}")

    def _rank(self, address: Address) -> tuple[bool, bool, int]:
        shown = self._instance((address, ""))
        is_healthy = self._own[address, ""].status is Status.HEALTHY
        return is_healthy, state_of(shown) not in CUT_OFF, shown.registration.generation

    def _merge_breakers(self, old: Address, new: Address, better: Address) -> None:
        both = [self._breakers[a] for a in (old, new) if a in self._breakers]
        if forced := [one for one in both if one.state in ("forced_open", "disabled")]:
            self._breakers[new] = max(forced, key=lambda one: one.epoch)
        elif both:
            cause, now = "merged with another spelling of its address", self._now
            closed = Breaker(BreakerState.CLOSED, cause, now.at_ms, now.position)
            self._breakers[new] = self._breakers.get(better, closed)

    def _separate(self, item: Separation) -> Code:
        entry = self._find(item.service_id)
        if entry is None:
            return Code.UNKNOWN_SERVICE_ID
        if entry.registration.generation != item.generation:
            return Code.STALE_GENERATION
        if entry.registration.is_separate or respelled(entry.address) != entry.address:
            return Code.UNCHANGED
        shared, own = entry.identity, self._own[entry.identity]
        if not self._has_caused(entry, own):
            status = Status.STARTING if entry.is_probed else Status.HEALTHY
            cause = "an instance of its own since schema 9"
            if entry.expired:
                status, cause = Status.UNHEALTHY, ALL_EXPIRED
            own = Health(status, cause, self._now.at_ms)
            naive_checks.assume(entry, status, self._now)
        entry.change(is_separate=True, machine=item.machine)
        self._own[entry.identity] = own
        self._seen[entry.identity] = self._seen[shared]
        self._look(entry.identity)
        self._own[entry.identity] = own  # A split is no return to the list.
        self._sweep(shared, entry.service_id, "")
        return Code.OK

    def _has_caused(self, entry: Entry, shared: Health) -> bool:
        """True if the status of a shared instance comes from this registration."""
        *older, newest = self._behind(entry.identity)
        if entry is not newest:
            return False
        if entry.expired:
            return shared.status is Status.UNHEALTHY
        if shared.cause.startswith("reported "):
            return not older
        by_probes, _ = naive_checks.status_by_probes(entry)
        return entry.has_single_check or by_probes is shared.status
