"""Breakers and policies in the naive catalog: worked out each time they are read.

From the rules R1 to R8 in docs/internals/architecture.md; see ``naive_catalog``, which
this is a part of.
"""

from msgspec.structs import replace

from registry.model import Breaker, Instance, ServiceId, Status
from registry.state.catalog.causes.cause_texts import policy_changed
from registry.state.catalog.commands import NoteApplied, SetBreaker, SetPolicy
from registry.state.catalog.outcomes import Code
from registry.state.catalog.policies.policy import Policy
from registry.state.catalog.policies.policy_history import (
    PolicyChange,
    default_route,
    size_of,
)
from registry.state.catalog.records import PolicyRecord
from tests.support.oracles.naive_memory import Address
from tests.support.oracles.naive_state import NaiveState
from tests.support.oracles.naive_unlisting import CAUSE, NaiveUnlisting

EJECTED = ("open", "half_open")
CUT_OFF = (*EJECTED, "forced_open")


def state_of(instance: Instance) -> str:
    """Return the state of an instance's breaker, there or not."""
    return "closed" if instance.breaker is None else instance.breaker.state.value


def listed(instances: list[Instance]) -> list[Instance]:
    """Return what is listed by default: never nothing while there is a choice."""
    healthy = [i for i in instances if i.status is Status.HEALTHY]
    fit = [i for i in healthy if state_of(i) not in CUT_OFF]
    return fit or [i for i in healthy if state_of(i) != "forced_open"]


class NaiveRouting(NaiveState):
    """What is cut off, and by which policy."""

    def breaker_states(self) -> dict[str, int]:
        """Return how many are in each state."""
        states = ("closed", *CUT_OFF, "disabled", "monitor")
        breakers = map(self._breakers.get, self._addresses)
        found = [breaker.state.value if breaker else "closed" for breaker in breakers]
        return {state: found.count(state) for state in states}

    def _healthy(self, name: str) -> list[Instance]:
        return [i for i in self.instances(name) if i.status is Status.HEALTHY]

    def _set_breaker(self, command: SetBreaker) -> Code:
        key, position = self._meant(command.key), self._now.position
        if key not in self._addresses:
            return Code.UNKNOWN_SERVICE_ID
        newest = self._representative(key).registration
        known = self._breakers.get(key)
        if newest.generation != command.generation:
            return Code.STALE_GENERATION
        if (known.epoch if known else 0) != command.epoch:
            return Code.STALE_GENERATION
        was = known.state.value if known else "closed"
        now = command.state.value
        breaker = Breaker(
            state=command.state,
            cause=command.cause,
            since_ms=command.at_ms,
            epoch=position,
            ejections=command.ejections,
            open_ms=command.open_ms,
            permits=command.permits,
            limit_ms=command.limit_ms,
        )
        if now == "open" and was not in CUT_OFF and self._is_too_many(key, breaker):
            return Code.EJECTION_LIMIT
        self._breakers[key] = breaker
        for identity in self._at(key):  # Forced open, it does not show as unlisted.
            self._seen[identity] = self._health(self._behind(identity)[-1])[:2]
        self._touched[key[0]] = position // 256
        if was != now or (known.cause if known else None) != command.cause:
            change = (f"breaker:{was}", f"breaker:{now}")
            service_id = newest.service_id
            self._record(key, service_id, change, command.cause)
        return Code.OK

    def _is_too_many(self, key: Address, breaker: Breaker) -> bool:
        """Whether the rule would be broken with it."""
        name = key[0]
        after = [
            replace(i, breaker=breaker) if i == self._representative(key) else i
            for i in self._healthy(name)
        ]
        out = sum(state_of(i) in EJECTED for i in after)
        policy = self._policy_of(name)
        settings = (policy.policy if policy else Policy()).breaker
        share = settings.max_ejection_pct
        after += [one for one in self.every(name) if one.cause == CAUSE]
        most = max(len(after) * share // 100, 1 if share else 0)
        return out > max(0, min(most, len(after) - settings.min_healthy))

    def _relist(self) -> None:
        former, self._unlistings = self._unlistings, {}
        self._unlistings = {
            name: NaiveUnlisting(last.release.unlisted, last.policy, self.every(name))
            for name, last in dict(self.policy_changes).items()
            if last.release and last.release.unlisted
        }
        for identity in sorted(self._seen) if former or self._unlistings else ():
            if self._instance(identity).status is not self._seen[identity][0]:
                since_ms = max(self._own[identity].since_ms, self._now.at_ms)
                self._own[identity] = self._own[identity]._replace(since_ms=since_ms)
                self._look(identity)

    def _policy_of(self, name: str) -> PolicyRecord | None:
        return dict(self._policies).get(name)

    def _set_policy(self, command: SetPolicy) -> Code:
        name, known = command.name, self._policy_of(command.name)
        position = known.position if known else 0
        if command.expected >= 0 and command.expected != position:
            return Code.POLICY_CHANGED
        if command.policy is None:
            if known is None:
                return Code.UNCHANGED
            self._policies = [(n, p) for n, p in self._policies if n != name]
        elif known is None and len(self._policies) >= self._most(
            self._limits.policies, command.uses_reserve
        ):
            return Code.TOO_MANY_POLICIES
        else:
            new = PolicyRecord(command.policy, self._now.position, self._now.at_ms)
            self._policies = [(n, new if n == name else p) for n, p in self._policies]
            if known is None:
                self._policies.append((name, new))
        self._tell(command, known)
        return Code.OK

    def _note_applied(self, command: NoteApplied) -> Code:
        known = self._policy_of(command.name)
        if command.expected >= 0 and command.expected != (
            known.position if known else 0
        ):
            return Code.POLICY_CHANGED
        kept = [one for one in self.applied_routes if one[0] != command.name]
        kept.append((command.name, command.route))
        unused = [one for one in kept if not self._policy_of(one[0])]
        if len(kept) > self._limits.policies:
            kept.remove(unused[0])
        self.applied_routes = kept
        return Code.OK

    def _tell(self, command: SetPolicy, known: PolicyRecord | None) -> None:
        name, had, has = command.name, known is not None, command.policy is not None
        if name in self.names():
            self._touched[name] = self._now.position // 256
        states = {True: "policy:set", False: "policy:default"}
        cause = "policy " + ("removed" if not has else "replaced" if had else "set")
        if self.schema >= 12:
            fields = ("policy", "by", "is_automatic", "release", "restores")
            new = PolicyChange(
                self._now.position,
                self._now.at_ms,
                **{field: getattr(command, field) for field in fields},
            )
            if new.release and self.schema < 13:
                new = replace(new, release=replace(new.release, unlisted=()))
            # Its words have a test of their own.
            cause = policy_changed(cause, new, known and known.policy)
            self._keep(name, new, known)
        self._record((name, "", 0), ServiceId(""), (states[had], states[has]), cause)

    def _keep(self, name: str, new: PolicyChange, known: PolicyRecord | None) -> None:
        own = [one for of, one in self.policy_changes if of == name]
        if not own and known:
            own = [PolicyChange(known.position, known.at_ms, known.policy)]
        own = own or [PolicyChange(0, 0)]
        route = default_route(new.policy)
        alike = [
            one for one in own[-1:] if route and default_route(one.policy) == route
        ]
        if alike and not new.release:
            new = replace(new, release=alike[-1].release)
        if own[-1].policy == new.policy and own[-1].release == new.release:
            new = replace(own.pop(), position=new.position)
        elif own[-1].is_automatic and new.is_automatic:
            own.pop()
        own.append(new)
        while sum(not one.is_automatic for one in own[1:]) > 10 or (
            sum(not one.is_automatic for one in own[1:]) == 10 and own[1].is_automatic
        ):
            del own[0]
        others = [pair for pair in self.policy_changes if pair[0] != name]
        self.policy_changes = others + [(name, one) for one in own]
        while past := self._past_changes():
            if sum(size_of(one) for _, one in past) <= self._limits.past_policy_bytes:
                break
            lost = [pair for pair in past if pair[0] == past[0][0]]
            self.policy_changes = [p for p in self.policy_changes if p not in lost]

    def _past_changes(self) -> list[tuple[str, PolicyChange]]:
        present = {(name, record.position) for name, record in self._policies}
        return [p for p in self.policy_changes if (p[0], p[1].position) not in present]

    def _forget_policies(self, before: int) -> None:
        last = dict(self.policy_changes)
        self.policy_changes = [
            (name, one)
            for name, one in self.policy_changes
            if last[name].policy is not None or last[name].position >= before
        ]
