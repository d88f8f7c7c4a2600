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
# For this long, a successful call counts as evidence that the service or instance
# works. During that time, the circuit breakers ignore failures on URL paths that have
# never worked. After a quick success, they also count the instance's slow calls as
# ordinary successes, if a routing key chose the instance.
WORKS_FOR_S = 60.0
# If routing keys choose the instance, the circuit breakers ignore an instance's
# failures for a while after each of its successes (rule 3 above). That time is GAPS
# times the interval between the instance's last two successes. It is at least
# MIN_WORKS_FOR_S, and at most WORKS_FOR_S.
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
    # For a limited time after a client's success, we take it as evidence that calls
    # work. `until_s` is when that time ends for the client that succeeded last.
    # `former_until_s` is when it ends for the client that succeeded before that one.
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
    # `passed_s` is when a call to this instance last succeeded. `quick_s` is the same,
    # but does not count slow calls.
    passed_s: float = -inf
    quick_s: float = -inf
    # Until this time, the instance counts as working, so the circuit breakers ignore
    # its failures if a routing key chose the instance. See GAPS.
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
        # Whether the traffic metrics show recent successful calls to the service, from
        # any caller. We use this only while `_paths` is empty, that is, until Envoy's
        # logs have shown a URL path that works.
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
        """True if Envoy's logs show no success yet, but other callers' calls succeed.

        In that case we know no URL path that works, and the circuit breakers ignore the
        failures of all instances. If they ignored only the failures of instances with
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
            # The call did not count as a failure, but its status is an error, such as
            # 404. That does not show that the URL path works, because an instance can
            # quickly refuse a request for any path.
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
        # A call that was not cancelled may be a stream or a long poll, which is meant
        # to stay open. It counts as hung only if other instances have responded while
        # it waited.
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
        """True if the circuit breakers should ignore this failure.

        This is for a call whose routing key chose the instance. The failure is ignored
        if the call's URL path has never worked while other paths do, or if the instance
        has had a recent success.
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
