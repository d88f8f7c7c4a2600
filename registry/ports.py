"""The interfaces that the use cases depend on. ``registry/node`` implements them."""

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Protocol

import msgspec

from cluster.members import READER_ID as READER_ID
from cluster.state_machine import LEFT_OUT as LEFT_OUT
from cluster.state_machine import Applied as Applied
from cluster.state_machine import ChunkEdit as ChunkEdit
from cluster.state_machine import Withdrawn as Withdrawn
from cluster.status import ClusterView as ClusterView
from cluster.status import Condition as Condition
from cluster.status import MemberView as MemberView
from cluster.status import Trouble
from registry.model import NamedCheck


class Consensus(Protocol):
    """The replicated log, as the use cases see it. Deadlines use ``Clock.now_s``."""

    async def propose(
        self, command: bytes, *, deadline_s: float, schema: int = 1
    ) -> Applied[bytes]:
        """Replicate one encoded command; return when this replica has applied it.

        The command is refused if the cluster has not turned on its ``schema`` yet.
        Cancelling the calling task drops the command unless it was already proposed;
        then it may still take effect.

        Raises a subclass of NotReplicated (refused, safe to retry), or OutcomeUnknown.
        """

    async def propose_all(
        self,
        commands: Sequence[bytes],
        withdrawn: Withdrawn,
        *,
        deadline_s: float,
        schema: int = 1,
    ) -> Applied[list[bytes]]:
        """Like ``propose``, for a group of commands that go into one log entry.

        The size limit of one command applies to the whole group. Commands that are
        ``withdrawn`` by the time the entry is made are left out, and get the outcome
        LEFT_OUT.
        """

    async def barrier(self, *, deadline_s: float) -> int:
        """Return once every write acknowledged before this call is applied here.

        The result is the Raft index that has been reached. Raises like ``propose``.
        """

    async def read_barrier(self, *, deadline_s: float) -> int:
        """Like ``barrier``, but cheaper: it does not wait for our queued commands."""

    async def catch_up(self, *, deadline_s: float) -> bool:
        """Like ``read_barrier``, but never writes to the log. False on failure."""

    async def wait_applied(self, index: int, *, deadline_s: float) -> bool:
        """Return True once ``index`` is applied here; False at the deadline."""

    async def wait_stored(self, index: int, *, deadline_s: float) -> bool:
        """Like ``wait_applied``, but the entry is also on this replica's disk."""

    def may_apply(self, part: bytes) -> bool:
        """True if the bytes ``part`` may occur in a log entry that is not applied yet.

        This searches the replica's own log. While the replica is still joining the
        cluster, the result is always True. Such a replica may have lost its disk, and
        the lost log may have had entries that the current log still lacks.
        """

    def view(self) -> ClusterView:
        """Return this replica's current view of the cluster.

        This is cheap enough to call for each request.
        """


@dataclass(frozen=True, slots=True)
class Roster:
    """The members after a change. Those in ``joining`` do not vote yet.

    If an added replica cannot join now, one of two fields says why. ``refusal`` is the
    error code if the added replica and this replica reject each other's connection.
    ``trouble`` is set if the two cannot connect at all.
    """

    epoch: int
    members: tuple[str, ...]
    joining: tuple[str, ...]
    refusal: str = ""
    trouble: Trouble | None = None


class AllMembers(Protocol):
    """Queries all members, even without a leader. A message has at most 256 KiB."""

    def answer(self, topic: str, handler: Callable[[bytes], Awaitable[bytes]]) -> None:
        """Let ``handler`` answer the questions on ``topic``, each within 10 s."""

    async def ask(
        self, topic: str, body: bytes, *, deadline_s: float
    ) -> dict[str, bytes | None]:
        """Return the answers by node id, including this replica's.

        An answer is None if the member is unreachable, too slow or runs too old a
        version, or if its handler has failed.
        """


class Operated(Consensus, AllMembers, Protocol):
    """``Consensus`` plus the operations that operators use.

    Membership changes are idempotent. They raise ChangeRefused, UnknownMember,
    AskAnotherMember or a subclass of NotReplicated.
    """

    async def add_member(self, node_id: str, *, deadline_s: float) -> Roster:
        """Add a replica. It votes as soon as it has caught up."""

    async def remove_member(self, node_id: str, *, deadline_s: float) -> Roster:
        """Remove a replica. Returns when the others have agreed."""

    async def finalize(self, *, deadline_s: float) -> int:
        """Turn on the newest schema that all members support, and return it.

        Raises like ``propose``.
        """

    def save(self, at_ms: int, edit: ChunkEdit = iter) -> AsyncIterator[bytes]:
        """Return a snapshot of the current state in pieces. ``at_ms`` is wall time.

        Raises NoLeader if the replica has not loaded its state from disk yet.
        """


class Clock(Protocol):
    """The source of time. It is injected into everything that needs the time."""

    def now_s(self) -> float:
        """Return the event loop's monotonic time in seconds.

        Deadlines use this time.
        """

    def wall_ms(self) -> int:
        """Milliseconds since the epoch, UTC. It can jump, unlike ``now_s``."""


class ProbeTarget(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """One probe to run. It is self-contained: the prober looks nothing up."""

    kind: str
    host: str
    port: int
    # For an HTTP probe, this is a URL or a path that begins with a slash. For a gRPC
    # probe, it is a service name.
    path: str
    timeout_s: float
    # The status that an HTTP probe expects. 0 accepts any 2xx status.
    expected_status: int = 0
    # The named check that the probe belongs to. It holds further options for the probe.
    check: NamedCheck | None = None
    # The address of the client that registered the check; empty if it is not known.
    origin: str = ""
    # A second probe that runs at the same time. It is enough if one of the two passes.
    alternative: ProbeTarget | None = None

    @property
    def may_be_repeated(self) -> bool:
        """True if the probe changes nothing at the target."""
        return self.check is None or self.check.method.upper() in ("", "GET", "HEAD")

    @property
    def work(self) -> int:
        """The probe's cost, where a plain probe counts as 1. TLS and gRPC cost more."""
        if self.kind == "http":
            is_costly = self.path.startswith("https:")
        else:
            is_costly = self.kind == "grpc" or bool(self.check and self.check.uses_tls)
        return 4 if is_costly else 1


class ProbeResult(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """The result of one probe. ``cause`` is a short text for people, never empty."""

    passed: bool
    cause: str
    # The connection was refused or had no route. That is cheap to detect, so the probe
    # is retried soon.
    is_unreachable: bool = False
    # The registry itself failed, so the result says nothing about the target.
    is_inconclusive: bool = False
    # The probe passed, but with a warning.
    is_warning: bool = False
    # The start of a failed response's body, if it may be stored. Never logged.
    body: str = ""
    # The unexpected HTTP status that ``cause`` mentions, or 0.
    wrong_status: int = 0
    # How long the probe took inside a worker process, without the IPC. It is 0 if the
    # probe did not run in a worker.
    took_s: float = 0.0
    # True if the probe is inconclusive only because the registry's process was paused.
    # The probe is then retried soon.
    stood_still: bool = False


class Prober(Protocol):
    """Makes probes of every kind."""

    def probe(self, target: ProbeTarget) -> Awaitable[ProbeResult]:
        """Run one probe, which ends soon after its timeout and never raises.

        If the probe runs in another process, this returns a plain future, so no task is
        needed. Cancelling the future drops the probe.
        """


class TaskObserver(Protocol):
    """Notes failures of background tasks. It must not block."""

    def observe_task_failure(self, task: str) -> None:
        """Count a background task that failed and is being restarted."""


class DutyObserver(TaskObserver, Protocol):
    """Counts the results of the leader's background work. It must not block."""

    def observe_check(self, *, kind: str, passed: bool, latency_s: float) -> None:
        """Count one probe that the leader's scheduler made."""

    def observe_evictions(self, cause: str, count: int) -> None:
        """Count evictions. ``cause`` is ``lease_expired`` or ``deregister_after``."""

    def observe_hold(self) -> None:
        """Count one pause of evictions.

        Evictions are paused if too many leases expire at once.
        """

    def observe_opinion(self, result: str) -> None:
        """Count a failed probe that a second replica repeated (a second opinion).

        ``result`` is ``given`` if this replica repeated the probe. It is ``agreed`` or
        ``disagreed`` if this replica asked another replica to repeat the probe.
        """

    def observe_revivals(self, count: int) -> None:
        """Count expired registrations that heartbeats at this replica brought back."""


class RoutingObserver(TaskObserver, Protocol):
    """Counts picks, reports and breaker transitions. It must not block."""

    def observe_pick(self, service: str, policy: str, count: int = 1) -> None:
        """Count ``count`` picks for a service. ``policy`` is the balancing strategy."""

    def observe_no_instance(self, reason: str) -> None:
        """A pick failed with ``unknown_service`` or ``no_available_instance``."""

    def observe_panic(self) -> None:
        """A pick returned an ejected instance, because no other was left."""

    def observe_report(self, outcome: str, count: int) -> None:
        """``count`` calls were reported with this outcome."""

    def observe_transition(self, before: str, after: str, reason: str) -> None:
        """This leader changed a breaker's state. ``reason`` is the breaker's Event."""
