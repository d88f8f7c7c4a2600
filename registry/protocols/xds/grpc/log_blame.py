"""Decides whether an instance is to blame for a bad call through Envoy. No I/O.

At an edge gateway, untrusted clients choose the URL path, the routing key, and when to
give up. They must not be able to get a healthy instance ejected. A failure that is
*excused* is ignored by the circuit breakers. The rules are:

1. An abandoned call counts as hung only if its instance has answered no other call
   meanwhile, and the call waited far longer than successful calls to the *same path*
   take.
2. A failure is excused if its path has never worked, while other paths do.
3. If routing keys choose the instance, each instance gets different calls, so comparing
   the instances is meaningless. In that case, an instance's failures count only once it
   has stopped having successes.
4. If only one client has failures while another client succeeds, the failures are that
   client's fault.

Paths that differ only in ids count as one path. Only hashes of paths are kept.
"""

from math import inf

from msgspec import Struct, field

from registry.protocols.xds.grpc.log_clients import Quotas
from registry.protocols.xds.grpc.log_entries import LoggedCall
from registry.selection.hung_calls import ALONE_S, HungCalls, without_ids
from registry.selection.results import FIRST_ERROR_STATUS
from registry.wire.traffic import InstanceTraffic

# Once a service has MAX_PATHS known URL paths, all further paths count as a single
# path. That happens if its paths contain ids without digits, because we do not
# recognize such ids.
MAX_PATHS, _OTHER_PATHS = 64, 0
MAX_INSTANCES = 10_000
# Only this many successful calls per second are used to learn which URL paths work and
# how long their calls take. The limit exists because this learning is costly.
LEARNED_PER_S = 32
# If a service has had no success at all, a call must wait this long to count as hung.
UNKNOWN_S = 2.5
# For this long after a successful call, slow calls are excused, and so are failures on
# URL paths that have never worked.
WORKS_FOR_S = 60.0
# After a call to an instance has succeeded, the instance's failures are excused for a
# while if the client chose their routing keys. That time is GAPS times the interval
# between the instance's last two successes, but at least MIN_WORKS_FOR_S.
GAPS, MIN_WORKS_FOR_S = 5, 10.0
ASK_EVERY_S = 2.0
# The approximate memory needed to track one URL path, and one instance.
PATH_BYTES, INSTANCE_BYTES = 2_200, 1_000


class _Clients(Struct, gc=False):
    """Tracks which clients fail and succeed, to detect that only one client fails.

    It remembers the last client that failed, and the last two that succeeded.
    """

    failed_by: int = 0
    passed_by: int = 0
    # A client's success counts as evidence that calls work, for a limited time. That
    # time ends at ``until_s`` for the most recent successful client, and at
    # ``former_until_s`` for the second most recent.
    until_s: float = -inf
    former_until_s: float = -inf

    def passed(self, client: int, until_s: float) -> None:
        if client != self.passed_by:
            self.passed_by, self.former_until_s = client, self.until_s
        self.until_s = until_s

    def fails_alone(self, client: int, now_s: float) -> bool:
        former, self.failed_by = self.failed_by, client
        until_s = self.former_until_s if client == self.passed_by else self.until_s
        return client == former and now_s < until_s


class _Instance(Struct, gc=False):
    # The times of the instance's last success, and of its last success that was not
    # slow.
    passed_s: float = -inf
    quick_s: float = -inf
    # Until this time, failures with client-chosen routing keys are excused.
    works_until_s: float = -inf
    clients: _Clients = field(default_factory=_Clients)
    quotas: Quotas = field(default_factory=Quotas)


class Blame:
    """What this replica has learned about one service from the logs of all Envoys."""

    def __init__(self) -> None:
        self._paths: dict[int, HungCalls] = {}
        self._instances: dict[str, _Instance] = {}
        self._passed_s = -inf
        self._second = self._learned = 0
        self._clients = _Clients()
        # Whether calls to the service succeed anywhere in the cluster. Used only while
        # no working path is known.
        self._is_working = False
        self._asked_s = -inf

    @property
    def memory_bytes(self) -> int:
        return PATH_BYTES * len(self._paths) + INSTANCE_BYTES * len(self._instances)

    def needs_traffic(self, now_s: float) -> bool:
        """True if it is time to call ``learn``.

        That is needed periodically while no working path is known, as after a restart.
        """
        return not self._paths and now_s >= self._asked_s + ASK_EVERY_S

    def learn(self, traffic: list[InstanceTraffic], now_s: float) -> None:
        """Note whether any call to the service has succeeded in the last minute."""
        self._is_working = any(i.calls > i.errors + i.given_up for i in traffic)
        self._asked_s = now_s

    def works_elsewhere(self) -> bool:
        """True if no URL path is known to work, but other callers' calls succeed.

        Failures are then excused for all instances. If we excused only instances with
        known successes, the remaining instances would look worse by comparison.
        """
        return not self._paths and self._is_working

    def passed(self, call: LoggedCall, now_s: float, *, is_slow: bool) -> None:
        """Record a complete response that was not a failure."""
        if (one := self._instances.get(call.instance)) is None:
            if len(self._instances) >= MAX_INSTANCES:
                del self._instances[next(iter(self._instances))]
            one = _Instance(now_s, works_until_s=now_s + MIN_WORKS_FOR_S)
            self._instances[call.instance] = one
        if gap_s := now_s - one.passed_s:
            for_s = min(max(MIN_WORKS_FOR_S, GAPS * gap_s), WORKS_FOR_S)
            one.passed_s = now_s
            one.works_until_s = max(one.works_until_s, now_s + for_s)
        if not is_slow:
            one.quick_s = now_s
        if call.status >= FIRST_ERROR_STATUS:
            # An error status does not show that a path works: any path can be refused
            # quickly.
            return
        self._passed_s = now_s
        self._clients.passed(call.client, now_s + WORKS_FOR_S)
        one.clients.passed(call.client, one.works_until_s)
        if self._second != int(now_s):
            self._second, self._learned = int(now_s), 0
        if self._learned < LEARNED_PER_S:
            self._learned += 1
            if (path := self._path_of(call)) not in self._paths:
                self._paths[path] = HungCalls()
            self._paths[path].passed("", call.waited_s)

    def has_hung(self, call: LoggedCall, now_s: float) -> bool:
        """True if a call whose response was not complete counts as hung."""
        waited_s, passed_s = call.waited_s, self._of(call).passed_s
        if waited_s < ALONE_S or passed_s > now_s - waited_s:
            return False
        # A stream or a long poll counts as hung only if other instances have responded
        # meanwhile.
        others_respond = self._passed_s > now_s - waited_s
        if call.outcome != "cancelled" and not others_respond:
            return False
        if not self._paths:
            return waited_s >= UNKNOWN_S and HungCalls().has_hung("", waited_s, now_s)
        usual = self._paths.get(self._path_of(call))
        return usual is not None and usual.has_hung(
            "", waited_s, now_s, others_respond=others_respond
        )

    def failed(self, call: LoggedCall, now_s: float) -> None:
        """Record a failure, and set its ``is_excused`` and ``is_clients_fault``."""
        is_bad = self._is_bad_path(call, now_s)
        is_alone_here = self._of(call).clients.fails_alone(call.client, now_s)
        call.is_excused = is_bad or is_alone_here or self.works_elsewhere()
        call.is_clients_fault = self._clients.fails_alone(call.client, now_s) or is_bad

    def _is_bad_path(self, call: LoggedCall, now_s: float) -> bool:
        """True if a failed call's URL path has never worked, but other paths do."""
        if not self._paths or self._path_of(call) in self._paths:
            return False
        return call.outcome == "timeout" or now_s - self._passed_s < WORKS_FOR_S

    def serves_others(self, call: LoggedCall, now_s: float) -> bool:
        """True if a failure with a client-chosen routing key is excused.

        A failure is excused if its URL path has never worked, or if the instance has
        had a recent success.
        """
        is_strange = bool(self._paths) and self._path_of(call) not in self._paths
        return is_strange or now_s < self._of(call).works_until_s

    def is_quick(self, call: LoggedCall, now_s: float) -> bool:
        """True if the call's instance has recently responded quickly."""
        return now_s - self._of(call).quick_s < WORKS_FOR_S

    def apply_quota(self, call: LoggedCall, now_s: float) -> None:
        """Mark a call that exceeds its client's quota (see ``log_clients``).

        Like a retry, such a call is left out when versions are compared.
        """
        if not call.retry and not self._of(call).quotas.admits(call.key_hash, now_s):
            call.retry = call.is_surplus = True

    def _of(self, call: LoggedCall) -> _Instance:
        return self._instances.get(call.instance) or _Instance()

    def _path_of(self, call: LoggedCall) -> int:
        path = hash((call.method, without_ids(call.path)))
        has_room = len(self._paths) < MAX_PATHS
        return path if has_room or path in self._paths else _OTHER_PATHS
