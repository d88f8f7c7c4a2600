"""Reads and changes the policies of services. The service need not exist yet.

A policy is identified by the log position of the command that set it; 0 means the
default policy. A change can name the position that it expects, and is refused if the
policy has changed since.
"""

from contextlib import nullcontext
from dataclasses import dataclass

from registry.errors import (
    InternalRefusal,
    InvalidPolicy,
    OutcomeUnknown,
    PolicyChanged,
)
from registry.limits.quotas.shared_limits import Limit, policy_of
from registry.model import ServiceName
from registry.replication.context import ReplicaContext
from registry.replication.proposals import encode
from registry.routing.policies.rules import read
from registry.state.catalog.commands import NoteApplied, SetPolicy
from registry.state.catalog.outcomes import Code
from registry.state.catalog.policies.policy import Policy, Route, newer_fields
from registry.state.catalog.policies.policy_history import PolicyChange, Release
from registry.state.catalog.records import PolicyRecord
from registry.support.names.remote_names import is_remote
from registry.support.wording.enumerations import in_words
from registry.wire.versions import feature_is_off

# Pass this as ``expected`` to replace the policy without checking whether it has
# changed since it was read.
WHATEVER = -1
# The log position that stands for the default policy: the service has no policy of its
# own.
NONE = 0


@dataclass(frozen=True, slots=True)
class PolicyWritten:
    """The result of a successful change of a policy.

    ``position`` is the log position that identifies the new policy, or 0 for the
    default policy. ``index`` is the Raft index of the log entry that holds the command.
    One entry can hold several commands, each with its own position.
    """

    position: int
    index: int
    at_ms: int
    # False if there was no policy to remove.
    is_changed: bool = True


def parsed(document: object, name: ServiceName) -> Policy:
    """Return the policy in a decoded document. Raises InvalidPolicy."""
    policy = read(document, name)
    if isinstance(policy, list):
        raise InvalidPolicy(policy)
    return policy


class Policies:
    """Reads and writes policies.

    Writes raise a subclass of NotReplicated, or OutcomeUnknown.
    """

    def __init__(self, context: ReplicaContext) -> None:
        self._proposals = context.proposals
        self._quotas = context.quotas
        self._propose_within = context.propose_within
        self._catalog = context.catalog
        self._clock = context.clock

    @property
    def index(self) -> int:
        """The log index that this replica's catalog has reached."""
        return self._catalog.index

    def get(self, name: ServiceName) -> PolicyRecord | None:
        """Return a service's policy on this replica, or None if it has the default."""
        return self._catalog.policies.get(name)

    async def put(
        self,
        name: ServiceName,
        policy: Policy | None,
        *,
        expected: int = WHATEVER,
        deadline_s: float,
        by: str = "",
        release: Release | None = None,
        restores: int | None = None,
        user: str = "",
    ) -> PolicyWritten:
        """Set a service's policy; None returns the service to the default policy.

        ``expected`` is the log position that the current policy must have. Raises
        PolicyChanged, TooManyPolicies, or UpgradePending.
        """
        is_linked = policy is not None and any(map(is_remote, policy.failover))
        if is_linked and not (rules := self._proposals.agreed_rules()).links:
            raise feature_is_off(
                rules.schema,
                "a failover to another datacenter works after `registry upgrade"
                " finalize`",
            )
        if policy and (newer := newer_fields(policy)):
            schema = self._proposals.agreed_rules().schema
            if early := [name for name, needed in newer.items() if needed > schema]:
                raise feature_is_off(
                    schema,
                    f"a policy can have {in_words(early)} after `registry upgrade"
                    " finalize`",
                )
        at_ms = self._clock.wall_ms()
        command = SetPolicy(
            name=name,
            policy=policy,
            expected=expected,
            at_ms=at_ms,
            by=by,
            release=release,
            restores=restores,
        )
        thing, is_known = policy_of(name), self.get(name) is not None
        growing = self._quotas.growing(
            user, thing, len(encode(command)), is_return=is_known
        )
        try:
            with growing if policy else nullcontext():
                proposed = await self._propose_within(
                    Limit.POLICIES, user, thing, command, deadline_s
                )
        except OutcomeUnknown as error:
            raise OutcomeUnknown(
                "no answer by the deadline: the policy may still change; read it again"
            ) from error
        match proposed.outcome.code:
            case Code.OK | Code.UNCHANGED:
                pass
            case Code.POLICY_CHANGED:
                raise PolicyChanged(
                    f"the policy of {name} has changed since it was read"
                )
            case code:
                raise InternalRefusal(f"refused: {code.name.lower()}")
        outcome = proposed.outcome
        is_changed = outcome.code is Code.OK
        return PolicyWritten(outcome.generation, proposed.index, at_ms, is_changed)

    async def delete(
        self,
        name: ServiceName,
        *,
        expected: int = WHATEVER,
        deadline_s: float,
        by: str = "",
    ) -> PolicyWritten:
        """Reset a service to the default policy. Raises PolicyChanged."""
        return await self.put(
            name, None, expected=expected, deadline_s=deadline_s, by=by
        )

    async def note_applied(
        self, name: ServiceName, route: Route | None, expected: int, deadline_s: float
    ) -> int:
        """Record the default route of a file that ``registry apply`` has applied.

        Returns the log index of the write. Raises PolicyChanged, or UpgradePending.
        """
        at_ms = self._clock.wall_ms()
        command = NoteApplied(name=name, route=route, expected=expected, at_ms=at_ms)
        proposed = await self._proposals.propose(command, deadline_s=deadline_s)
        if proposed.outcome.code is not Code.OK:
            raise PolicyChanged(f"the policy of {name} has changed since it was read")
        return proposed.index

    def former(self, name: ServiceName, to: int, latest: int | None) -> PolicyChange:
        """Return the change at the log position ``to`` in a service's policy history.

        Raises PolicyChanged if that change is no longer kept, or if ``latest`` is given
        and is not the log position of the last change.
        """
        kept = self._catalog.policies.changes(name)
        if kept and latest not in (None, kept[-1].position):
            raise PolicyChanged(f"the policy of {name} has changed since it was read")
        for change in kept:
            if change.position == to:
                return change
        raise PolicyChanged(f"the history of {name} has no policy at the position {to}")

    async def restore(
        self,
        name: ServiceName,
        former: PolicyChange,
        *,
        expected: int,
        deadline_s: float,
        by: str,
    ) -> PolicyWritten:
        """Bring back a former policy, with the state that its canary release had.

        Raises PolicyChanged, TooManyPolicies, or UpgradePending.
        """
        if expected == WHATEVER:
            record = self.get(name)
            expected = NONE if record is None else record.position
        return await self.put(
            name,
            former.policy,
            expected=expected,
            deadline_s=deadline_s,
            by=by,
            release=former.release,
            restores=former.position,
        )

    def has_restored(self, name: ServiceName, position: int) -> bool:
        """True if the last manual change restored the policy set at ``position``."""
        newest_first = reversed(self._catalog.policies.changes(name))
        last = next((one for one in newest_first if not one.is_automatic), None)
        return last is not None and last.restores == position
