"""Client-side circuit breakers: a caller ejects failing instances on its own.

    used --an outlier (``selection.outliers``)--> ejected --time is up--> one trial call
     ^                                               ^-------- it fails --------'|
     '----------------------------------------------------------- it passes -----'

A caller may wait a long time before it gives up on a call. So a call is *late* once it
has waited for LATE_S. Until the instance's next success, each late call adds one to the
instance's consecutive failures. Late calls are not reported to the registry. With
consistent hashing, late calls alone do not move the instance's routing keys to other
instances: a call must really fail first. So a short pause of the instance moves no
routing keys.

While a trial call waits for its response, its instance gets no other call. That holds
whether the client's breaker or the registry's has ejected the instance. Otherwise, in a
caller without timeouts, hanging trial calls would tie up all workers.

An instance is compared with its *peers*: the other instances that this caller has
called. An instance without peers is never ejected. While the registry's shared breaker
has ejected an instance, or is disabled for it, the caller keeps no statistics on that
instance.
"""

import logging
import math
from collections.abc import Mapping
from dataclasses import dataclass, field
from itertools import islice

from registry.client.instance import Instance
from registry.client.listing import Entry
from registry.client.picking.call_state import CallState
from registry.model import CUT_OFF, BreakerState, Status
from registry.selection.bad_keys import BadKeys, ServiceKeys
from registry.selection.hung_calls import HungCalls
from registry.selection.outliers import (
    MAX_PEERS,
    REMEMBERED_S,
    Peer,
    compares,
    excuses_trial,
    peer_of,
    reason_to_eject,
)
from registry.selection.results import ERROR, PASSED, SLOW
from registry.selection.sliding_window import SlidingWindow
from registry.state.catalog.policies.policy import (
    DEFAULT,
    BreakerMode,
    BreakerSettings,
    max_ejected,
)

LATE_S, MAX_LATE = 0.5, 64
# Some calls wait for a long time on purpose, such as long polls and idle streams. If a
# call may be one of these, it must have waited this long before we ask whether it
# hangs. We then decide by comparing it with the calls to other instances.
HANGS_S = 30.0
# An instance's first ejection lasts for the policy's ``open_ms``. That duration doubles
# with each trial call, up to this limit.
MAX_WAIT_S = 30.0
# An ejection lasts at least REST_RATIO times the duration of the failed or slow call
# (up to the policy's ``open_max_ms``). Otherwise a caller with a long timeout would
# spend most of its time waiting for trial calls.
REST_RATIO = 2
# After a suspect instance was compared with the other instances, the comparison is not
# repeated for this long.
CLEARED_S = 0.05
_EXEMPT = frozenset((*CUT_OFF, BreakerState.DISABLED))

_log = logging.getLogger("registry.client")


@dataclass(slots=True, eq=False)
class _Record:
    """Statistics on this caller's calls to one registration."""

    instance: Instance
    window: SlidingWindow
    keys: BadKeys
    # The running calls that began after the last success, oldest first.
    waiting: dict[CallState, None] = field(default_factory=dict)
    compared_s: float = -math.inf
    # The end time of the most recent call, if the caller gave up waiting for that call.
    # Otherwise infinity.
    given_up_s: float = math.inf

    def late(self, now_s: float) -> list[CallState]:
        oldest = list(islice(self.waiting, MAX_LATE))
        return [call for call in oldest if call.waited_s(now_s) >= LATE_S]


@dataclass(slots=True, eq=False)
class _Ejection:
    wait_s: float
    until_s: float
    # False if the instance is ejected only because of late calls, which are still
    # waiting for their responses.
    is_proven: bool
    # When the first trial call to the ejected instance began. Every call that began
    # since then counts as a trial call. So a long call, such as a stream, still counts
    # as a trial call when it ends, even if the instance was ejected again (once or
    # several times) while the call ran.
    trial_s: float = math.inf


class Avoidance:
    """The client-side breakers of one service. Instances are keyed by ``key_of``.

    Invariant: ``_ejections`` has at most ``_limit`` instances, and each of them is also
    in ``_records``. The methods iterate over copies of ``_ejections``, because the
    garbage collector may end an abandoned call, and so change that dict, at any moment.
    """

    def __init__(self, service: str) -> None:
        self._service = service
        self._settings, self._limit = DEFAULT.breaker, 0
        self._entries: Mapping[str, Entry] = {}
        self._records: dict[str, _Record] = {}
        self._ejections: dict[str, _Ejection] = {}
        # The latest trial call of each instance, until it ends.
        self._trials: dict[str, CallState] = {}
        self._hung_calls = HungCalls()
        self._keys = ServiceKeys()
        self._passed_s = -math.inf
        # The earliest time at which the result of ``avoided`` can change.
        self.changes_s = math.inf

    def update(self, entries: Mapping[str, Entry], settings: BreakerSettings) -> None:
        """Take over the service's current instances and breaker settings.

        ``entries`` has all instances of the service, by address.
        """
        records = self._records if settings == self._settings else {}
        self._entries, self._settings, self._limit = entries, settings, 0
        if settings.mode in (None, BreakerMode.ENFORCE):
            states = [
                entry.breaker
                for entry in entries.values()
                if entry.instance.status == Status.HEALTHY
            ]
            ejected = sum(state in CUT_OFF for state in states)
            self._limit = max(0, max_ejected(len(states), settings) - ejected)
        self._records = {k: r for k, r in records.items() if self._judges(r.instance)}
        if self._ejections:
            kept = [e for e in self._ejections.copy().items() if e[0] in self._records]
            self._ejections, self.changes_s = dict(kept[: self._limit]), 0.0

    def avoided(self, now_s: float) -> dict[str, bool]:
        """Return the instances that are ejected now, by ``host:port``.

        A value is True if consistent hashing must also avoid the instance, and so move
        the instance's routing keys to other instances.
        """
        found = {k: e for k, e in self._ejections.copy().items() if now_s < e.until_s}
        self.changes_s = min((one.until_s for one in found.values()), default=math.inf)
        if awaited := dict.fromkeys(filter(self.awaits_trial, [*self._trials]), True):
            self.changes_s = min(self.changes_s, now_s + LATE_S)
        return awaited | {key: one.is_proven for key, one in found.items()}

    def awaits_trial(self, key: str) -> bool:
        """True if a trial call to this registration still waits for its response.

        There is one exception: we stop waiting for a trial call that has run for more
        than HANGS_S, if the registry's breaker no longer ejects the instance. In that
        case, other trial calls must have succeeded meanwhile.
        """
        call = self._trials.get(key)
        entry = call and self._entries.get(call.instance.address)
        if not (call and entry) or call.outcome:
            return False
        is_settled = (
            call.is_trial and entry.breaker not in CUT_OFF and call.took_s > HANGS_S
        )
        return entry.instance.service_id == call.instance.service_id and not is_settled

    def begins_row(self, key: str) -> bool:
        """True if the instance has just failed for the second time in a row.

        Always False if the maximum number of instances is already ejected.
        """
        record, has_room = self._records.get(key), len(self._ejections) < self._limit
        return has_room and record is not None and record.window.consecutive == 2

    def began(self, key: str, call: CallState) -> None:
        """Note the start of a call."""
        now_s = call.began_s
        if call.is_trial:
            self._trials[key], self.changes_s = call, 0.0
        if (record := self._records.get(key)) is None:
            if not self._judges(call.instance):
                return
            window = SlidingWindow(self._settings.window)
            record = _Record(call.instance, window, BadKeys(self._keys))
            self._records[key] = record
        if ejection := self._ejections.get(key):
            if now_s >= ejection.until_s:
                wait_s = max(ejection.wait_s, min(2 * ejection.wait_s, MAX_WAIT_S))
                ejection.wait_s, ejection.until_s = wait_s, now_s + wait_s
                self._trials[key] = call
                ejection.trial_s, self.changes_s = min(ejection.trial_s, now_s), 0.0
        elif record.waiting and now_s - next(iter(record.waiting)).began_s >= LATE_S:
            self._judge(key, record, now_s)
        record.waiting[call] = None

    def is_overdue(
        self, key: str, call: CallState, limit_s: float, now_s: float
    ) -> bool:
        """True if a call that still waits for its instance has waited too long.

        ``limit_s`` is the registry's threshold for overdue calls, or 0 if it is
        unknown.
        """
        waited_s = min(call.waited_s(now_s), now_s - call.sent_s)
        if limit_s and not call.outcome:
            return self._hung_calls.is_overdue(waited_s, limit_s, call.path)
        return waited_s >= HANGS_S and self._hangs(key, call, waited_s, now_s)

    def _hangs(self, key: str, call: CallState, waited_s: float, now_s: float) -> bool:
        """True if a call that has waited for a long time is hanging.

        The call might instead be waiting on purpose, as a long poll or an idle stream
        does. So it counts as hanging only if other instances have responded while it
        waited, and its own instance has not.
        """
        if not self._others_respond(key, call, now_s - waited_s):
            return False
        return self._hung_calls.has_hung(key, waited_s, now_s, others_respond=True)

    def _others_respond(self, key: str, call: CallState, since_s: float) -> bool:
        if (record := self._records.get(key)) is None:
            return self._passed_s >= since_s
        # We want to know whether other instances have responded while this call waited.
        # But a caller that makes one call at a time calls no other instance during that
        # wait. So look further back: if the caller also gave up on its previous call to
        # this instance, accept any success since that previous call ended.
        since_s = min(since_s, record.given_up_s)
        return call in record.waiting and self._passed_s >= since_s

    def ended(self, key: str, call: CallState, now_s: float) -> None:
        """Record a call that has ended, and eject or readmit its instance if necessary.

        ``call.meaning`` must be set. This sets ``call.has_hung`` and
        ``call.is_excused``.
        """
        is_good = call.meaning in PASSED
        is_timeout = call.outcome == "timeout" and not call.status
        if self._trials.get(key) is call:
            del self._trials[key]
            self.changes_s = 0.0
        if call.meaning == "given_up":
            waited_s = call.stalled_s or call.took_s
            others_respond = self._others_respond(key, call, now_s - waited_s)
            call.has_hung = self._hung_calls.has_hung(
                key, waited_s, now_s, call.path, others_respond=others_respond
            )
        elif is_timeout:
            call.has_hung = self._hung_calls.has_hung(
                key, call.took_s, now_s, call.path
            )
        elif is_good and call.stalled_s:
            call.has_hung = self._hangs(key, call, call.stalled_s, now_s)
        elif is_good:
            self._hung_calls.passed(key, call.took_s, call.path)
            self._passed_s = now_s
        if call.is_overdue and (is_timeout or call.meaning == "given_up"):
            call.has_hung = not self._hung_calls.is_poll(call.path)
        if (record := self._records.get(key)) is None:
            return
        has_responded = call not in record.waiting
        record.waiting.pop(call, None)
        is_given_up = call.stalled_s or call.meaning == "given_up"
        record.given_up_s = now_s if is_given_up else math.inf
        if call.has_hung or call.meaning == "failed":
            if not call.is_reached:
                # The connection failed. The class ``Unreachable`` handles that case.
                return
            if compares(self._settings):
                # Blame a timeout on an overload, not on a fault of the instance, if two
                # things hold. First, the instance has completed another call while this
                # call waited. Second, successful calls take nearly as long as the
                # timeout.
                is_busy = is_timeout and has_responded and not call.has_hung
                call.is_excused = is_busy or record.keys.excuses(call.key, now_s)
            if not call.is_excused:
                record.window.add("", ERROR, now_s)
                self._after_bad(key, record, call, now_s)
        elif is_good:
            self._after_success(key, record, call, now_s)

    def _after_success(
        self, key: str, record: _Record, call: CallState, now_s: float
    ) -> None:
        record.waiting.clear()
        record.keys.passed(call.key, now_s)
        ejection = self._ejections.get(key)
        is_slow = call.is_slow and self._settings.slow_rate_pct > 0
        is_over = ejection and (
            not ejection.is_proven or (call.began_s >= ejection.trial_s and not is_slow)
        )
        if is_over and self._readmit(key):
            record.window = SlidingWindow(self._settings.window)
        if is_slow:
            record.window.add("", SLOW, now_s)
            self._after_bad(key, record, call, now_s)
        else:
            record.window.add_success("", now_s)

    def _after_bad(
        self, key: str, record: _Record, call: CallState, now_s: float
    ) -> None:
        ejection = self._ejections.get(key)
        if ejection and call.began_s >= ejection.trial_s:
            peers, is_slow = self._peers(record, now_s), not record.window.consecutive
            if excuses_trial(self._settings, peers, is_slow=is_slow):
                self._readmit(key)
                return
        if ejection is None or not ejection.is_proven:
            self._judge(key, record, now_s)
        if ejection := self._ejections.get(key):
            rest_s = min(REST_RATIO * call.took_s, self._settings.open_max_ms / 1_000)
            ejection.until_s = max(ejection.until_s, now_s + rest_s)
            self.changes_s = 0.0

    def _judge(self, key: str, record: _Record, now_s: float) -> None:
        ejection = self._ejections.get(key)
        is_full = ejection is None and len(self._ejections) >= self._limit
        if is_full or now_s < record.compared_s + CLEARED_S:
            return
        rule, late = (self._settings, record.window, now_s), record.late(now_s)
        if not reason_to_eject(*rule, overdue=len(late)):
            # The instance does not fail often enough to be ejected, so skip the costly
            # comparison with the other instances.
            return
        peers, record.compared_s = self._peers(record, now_s), now_s
        if not (peers and reason_to_eject(*rule, lambda: peers, overdue=len(late))):
            return
        wait_s = self._settings.open_ms / 1_000
        ejection = ejection or _Ejection(wait_s, now_s + wait_s, is_proven=False)
        self._ejections[key], self.changes_s = ejection, 0.0
        keys = {str(call.key) for call in late if record.window.consecutive}
        if reason := reason_to_eject(*rule, lambda: peers, overdue=len(keys - {""})):
            ejection.is_proven = True
            _log.warning("Avoiding %s of %s: %s", key, self._service, reason)

    def _readmit(self, key: str) -> bool:
        """End an instance's ejection; return True if the ejection was proven.

        Failed calls and slow calls can both prove an ejection; see ``is_proven``.
        Return False if the instance was ejected only on suspicion, because of calls
        that were still waiting, or if it was not ejected at all.
        """
        ejection, self.changes_s = self._ejections.pop(key, None), 0.0
        if is_proven := bool(ejection and ejection.is_proven):
            _log.info("Calling %s of %s again", key, self._service)
        return is_proven

    def _peers(self, suspect: _Record, now_s: float) -> list[Peer]:
        calls = suspect.window.total(now_s).calls or 1
        called = (
            peer_of(one.window, now_s, len(one.late(now_s)))._replace(
                load=min(1.0, one.window.total(now_s).calls / calls)
            )
            for key, one in self._records.items()
            if one is not suspect and key not in self._ejections
            if now_s - one.window.last_s < REMEMBERED_S or one.late(now_s)
        )
        return list(islice(called, MAX_PEERS))

    def _judges(self, instance: Instance) -> bool:
        """True if this client-side breaker may eject the instance.

        It may not if the instance is gone or unhealthy, or if the registry's shared
        breaker has ejected the instance or is disabled for it.
        """
        entry = self._entries.get(instance.address)
        if entry is None or entry.breaker in _EXEMPT:
            return False
        return any(
            one.service_id == instance.service_id and one.status == Status.HEALTHY
            for one in (entry.instance, *entry.others)
        )
