"""A caller's own circuit breakers: it avoids sick instances without the registry. Pure.

    used --sick, by ``selection.outliers``--> avoided --the wait ends--> one trial call
      ^                                          ^--------- it fails ----------'|
      '------------------------------------------------------ it passes --------'

A caller may wait long before it gives up. So *overdue* calls count as failures in a
row, until the instance's next success. They move no routing keys, and are not reported.

The peers of an instance are the others that this caller has called. Without peers, it
avoids nothing. It forgets an instance while a shared breaker is in charge of it.
"""

import math
from collections.abc import Mapping
from dataclasses import dataclass, field
from itertools import islice

from registry.catalog.policies.policy import (
    DEFAULT,
    BreakerMode,
    BreakerSettings,
    max_ejected,
)
from registry.client.calling.call_state import CallState
from registry.client.instance import Instance
from registry.client.watching.listing import Entry
from registry.model import CUT_OFF, BreakerState, Status
from registry.selection.bad_keys import BadKeys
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

OVERDUE_S, MAX_OVERDUE = 0.5, 64
# The wait begins at the policy's ``open_ms``, and doubles up to this time.
MAX_WAIT_S = 30.0
# A suspect that its peers have cleared is not compared again for this time.
CLEARED_S = 0.05
_EXEMPT = frozenset((*CUT_OFF, BreakerState.DISABLED))


@dataclass(slots=True, eq=False)
class _Record:
    """This caller's calls to one registration."""

    instance: Instance
    window: SlidingWindow
    keys: BadKeys = field(default_factory=BadKeys)
    # The running calls that began after the last success, oldest first.
    waiting: dict[CallState, None] = field(default_factory=dict)
    compared_s: float = -math.inf

    def overdue(self, now_s: float) -> int:
        return sum(
            now_s - call.began_s >= OVERDUE_S
            for call in islice(self.waiting, MAX_OVERDUE)
            if not (call.status or call.waits_for_caller)
        )


@dataclass(slots=True, eq=False)
class _Ejection:
    wait_s: float
    until_s: float
    # False while it depends on overdue calls.
    is_proven: bool
    trial: CallState | None = None


class Avoidance:
    """One for each service. Instances are named by ``key_of``.

    Invariant: each instance in ``_ejections`` has a record, and there are at most
    ``_limit`` of them.
    """

    def __init__(self) -> None:
        self._settings, self._limit = DEFAULT.breaker, 0
        self._entries: Mapping[str, Entry] = {}
        self._records: dict[str, _Record] = {}
        self._ejections: dict[str, _Ejection] = {}
        self._hung_calls = HungCalls()
        self._passed_s = -math.inf
        # From this time on, ``avoided`` may have another result.
        self.changes_s = math.inf

    def update(self, entries: Mapping[str, Entry], settings: BreakerSettings) -> None:
        """Follow a change of the service. ``entries`` has all of it, by address."""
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
            kept = [one for one in self._ejections.items() if one[0] in self._records]
            self._ejections, self.changes_s = dict(kept[: self._limit]), 0.0

    def avoided(self, now_s: float) -> dict[str, bool]:
        """Return the instances to avoid, and whether their routing keys move, too."""
        found = {k: one for k, one in self._ejections.items() if now_s < one.until_s}
        self.changes_s = min((one.until_s for one in found.values()), default=math.inf)
        return {key: one.is_proven for key, one in found.items()}

    def in_a_row(self, key: str) -> int:
        """Return the failures of an instance since its last success."""
        return self._records[key].window.consecutive if key in self._records else 0

    def began(self, key: str, call: CallState) -> None:
        """Note the start of a call."""
        now_s = call.began_s
        if (record := self._records.get(key)) is None:
            if not self._judges(call.instance):
                return
            window = SlidingWindow(self._settings.window)
            record = self._records[key] = _Record(call.instance, window)
        if ejection := self._ejections.get(key):
            if now_s >= ejection.until_s:
                wait_s = max(ejection.wait_s, min(2 * ejection.wait_s, MAX_WAIT_S))
                ejection.wait_s, ejection.until_s = wait_s, now_s + wait_s
                ejection.trial, self.changes_s = call, 0.0
        elif record.waiting and now_s - next(iter(record.waiting)).began_s >= OVERDUE_S:
            self._judge(key, record, now_s)
        record.waiting[call] = None

    def hangs(self, key: str, call: CallState, waited_s: float, now_s: float) -> bool:
        """Judge a call that may be a long poll or a quiet stream.

        It hangs only if other instances have responded meanwhile, and its own has not.
        """
        record = self._records.get(key)
        is_silent = record is None or call in record.waiting
        if not is_silent or self._passed_s < now_s - waited_s:
            return False
        return self._hung_calls.has_hung(key, waited_s, now_s)

    def ended(self, key: str, call: CallState, now_s: float) -> None:
        """Judge a call by its ``meaning``, and set ``has_hung`` and ``is_excused``."""
        is_good = call.meaning in PASSED
        if call.meaning == "given_up":
            waited_s = call.stalled_s or call.took_s
            call.has_hung = self._hung_calls.has_hung(key, waited_s, now_s)
        elif is_good and call.stalled_s:
            call.has_hung = self.hangs(key, call, call.stalled_s, now_s)
        elif is_good:
            self._hung_calls.passed(key, call.took_s)
            self._passed_s = now_s
        if (record := self._records.get(key)) is None:
            return
        record.waiting.pop(call, None)
        if call.has_hung or call.meaning == "failed":
            if not call.is_reached:
                return  # ``Unreachable`` avoids it.
            if compares(self._settings):
                call.is_excused = record.keys.excuses(call.key, now_s)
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
        if ejection and (
            not ejection.is_proven or (call is ejection.trial and not is_slow)
        ):
            self._readmit(key, record)
        if is_slow:
            record.window.add("", SLOW, now_s)
            self._after_bad(key, record, call, now_s)
        else:
            record.window.add_success("", now_s)

    def _after_bad(
        self, key: str, record: _Record, call: CallState, now_s: float
    ) -> None:
        ejection = self._ejections.get(key)
        if ejection and call is ejection.trial:
            peers, is_slow = self._peers(record, now_s), not record.window.consecutive
            if excuses_trial(self._settings, peers, is_slow=is_slow):
                del self._ejections[key]
                self.changes_s = 0.0
                return
        if ejection is None or not ejection.is_proven:
            self._judge(key, record, now_s)

    def _judge(self, key: str, record: _Record, now_s: float) -> None:
        ejection = self._ejections.get(key)
        is_full = ejection is None and len(self._ejections) >= self._limit
        if is_full or now_s < record.compared_s + CLEARED_S:
            return
        rule, overdue = (self._settings, record.window, now_s), record.overdue(now_s)
        if not reason_to_eject(*rule, overdue=overdue):
            return  # It is no suspect, which is far cheaper to find out.
        peers, record.compared_s = self._peers(record, now_s), now_s
        if peers and reason_to_eject(*rule, lambda: peers, overdue=overdue):
            wait_s = self._settings.open_ms / 1_000
            ejection = ejection or _Ejection(wait_s, now_s + wait_s, is_proven=False)
            ejection.is_proven = bool(reason_to_eject(*rule, lambda: peers))
            self._ejections[key], self.changes_s = ejection, 0.0

    def _readmit(self, key: str, record: _Record) -> None:
        if self._ejections.pop(key).is_proven:
            record.window = SlidingWindow(self._settings.window)
        self.changes_s = 0.0

    def _peers(self, suspect: _Record, now_s: float) -> list[Peer]:
        called = (
            peer_of(one.window, now_s, one.overdue(now_s))._replace(
                is_alike=one.instance.version == suspect.instance.version
            )
            for key, one in self._records.items()
            if one is not suspect and key not in self._ejections
            if one.waiting or now_s - one.window.last_s < REMEMBERED_S
        )
        return list(islice(called, MAX_PEERS))

    def _judges(self, instance: Instance) -> bool:
        """False if the registration has ended, or its shared breaker decides."""
        entry = self._entries.get(instance.address)
        if entry is None or entry.breaker in _EXEMPT:
            return False
        return any(
            one.service_id == instance.service_id and one.status == Status.HEALTHY
            for one in (entry.instance, *entry.others)
        )
