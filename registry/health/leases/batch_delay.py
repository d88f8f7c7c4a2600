"""Decides how long a heartbeat may be delayed, so that several share a log entry.

A *proof* (of life) is a heartbeat or the report of a TTL check. A client that sends the
proofs of many instances one after another would be slowed by every delay. So a proof
gets a long delay only if its client paused for a long time before sending it, and the
delay is a small fraction of that pause. This module reads no clock: the caller passes
the time.

1. A client is identified by its connection if that connection has had a response
   before, and otherwise by its address. But a script may keep one connection per
   instance. So an address that has sent a series of proofs counts as one client, unless
   its proofs overlap, which shows that several clients share the address.
2. The pause that counts is the shorter of the client's last two, so the first proof of
   a script's round is not delayed either. A new client, or one with a proof still in
   flight, counts as not having paused.
3. A *row* is a few proofs that each follow right after the previous response, and so
   come from one sender. For some minutes after a row, the client counts as not pausing,
   and each further proof of the row cancels one overlap. A *series* is a row, or a
   longer run of proofs without a long pause.
4. A client with several instances may use the replicas in turn. To each replica, its
   pauses then look longer by a factor of the number of replicas.
5. If a connection's proof immediately follows a response to its address, twice in
   succession, the connection has not paused either. It belongs to a script, even if
   other clients share the address.
6. On a nearly idle replica no proof is delayed, as batching would save little.
"""

from collections import OrderedDict, deque
from math import inf

import msgspec

AT_ONCE = 0.0
# The wait of a client without a long pause, and the longest wait of any client.
SHORT_WAIT_S, LONG_WAIT_S = 0.02, 0.25
# A pause is long if it lasts this time multiplied by the number of replicas (rule 4).
LONG_PAUSE_S = 0.8
# The wait, as a share of a long pause.
PAUSE_SHARE = 1 / 12
# A row is ROW consecutive pauses that are each shorter than QUICK_S.
ROW, QUICK_S = 3, 0.1
# A series is this many consecutive pauses that are not long. Independent
# instances on a host seldom make one, unless there are dozens.
SERIES = 6
# A proof that arrives within this time of a response follows it immediately (rule 5).
FOLLOWS_S = 0.005
# The cap on an address's overlap count. The overlaps outweigh the rows that occur by
# chance at a busy shared address.
MAX_OVERLAPS = 8
# How long a row, a series and an overlap are remembered.
REMEMBERED_S = 300.0
# A replica is nearly idle with fewer proofs than this in the last second.
BUSY_PROOFS = 8
# With more addresses, the oldest one is forgotten, and then counts as a new client.
MAX_ADDRESSES = 65_536


class Pace(msgspec.Struct, gc=False):
    """The timing of the proofs from one address or one connection."""

    unanswered: int = 0
    answered_s: float | None = None
    last_pause_s: float = inf
    quick_pauses: int = 0
    short_pauses: int = 0
    overlaps: int = 0
    # The id in the last proof, and whether that proof immediately followed a response.
    service_id: str = ""
    has_followed: bool = False
    in_row_until_s: float = -inf
    in_series_until_s: float = -inf
    shared_until_s: float = -inf
    # Until this time, the connection's proofs get IN_A_ROW as their sender.
    busy_until_s: float = -inf

    def arrived(self, now_s: float, long_pause_s: float) -> float:
        """Record a proof, and return the client's effective pause (rule 2)."""
        self.unanswered += 1
        if self.unanswered > 1:
            self.shared_until_s = now_s + REMEMBERED_S
            self.overlaps = min(self.overlaps + 1, MAX_OVERLAPS)
            self.last_pause_s, self.quick_pauses, self.short_pauses = 0.0, 0, 0
            return 0.0
        if self.answered_s is None:
            return 0.0
        before_s = self.last_pause_s
        self.last_pause_s = pause_s = now_s - self.answered_s
        self.short_pauses = self.short_pauses + 1 if pause_s < long_pause_s else 0
        if self.short_pauses >= SERIES:
            self.in_series_until_s = now_s + REMEMBERED_S
        if pause_s >= QUICK_S:
            self.quick_pauses = 0
            return 0.0 if now_s < self.in_row_until_s else min(pause_s, before_s)
        self.quick_pauses += 1
        if self.quick_pauses >= ROW:
            self.in_row_until_s = self.in_series_until_s = now_s + REMEMBERED_S
            self.overlaps = max(self.overlaps - 1, 0)
            if not self.overlaps:
                self.shared_until_s = -inf
        return 0.0


class Sender(msgspec.Struct, gc=False):
    """The client of one proof."""

    address: str
    # The connection's pace, or a fresh one if the connection does not identify the
    # client.
    connection: Pace
    # The address's pace, set when the proof arrives. While it is None, ``answered``
    # does nothing.
    at_address: Pace | None = None
    # How long the proof was held, if it had more than the short wait.
    waited_s: float = 0.0
    # True if its client sends one proof right after another.
    is_in_row: bool = False

    def answered(self, now_s: float) -> None:
        """Record the response, or the failure, of a proof that has ``arrived``."""
        if (at_address := self.at_address) is not None:
            connection = self.connection
            at_address.unanswered -= 1
            connection.unanswered -= 1
            at_address.answered_s = connection.answered_s = now_s


# A shared sender for any connection that is currently sending proofs back to back. Its
# proofs get the short wait without further bookkeeping, which would cost a saturated
# replica a few percent of its CPU.
IN_A_ROW = Sender("", Pace(in_row_until_s=inf), is_in_row=True)


class BatchDelay:
    """Tracks the pace of each client of this replica, and derives its wait."""

    def __init__(self) -> None:
        self.replicas = 3
        self._addresses: OrderedDict[str, Pace] = OrderedDict()
        self._arrivals_s = deque([-inf], maxlen=BUSY_PROOFS)

    def arrived(self, sender: Sender, service_id: str, now_s: float) -> float:
        """Note a proof. Return AT_ONCE, or a wait from SHORT_WAIT_S to LONG_WAIT_S."""
        sender.is_in_row = is_in_row = now_s < sender.connection.in_row_until_s
        pause_s = 0.0 if is_in_row else self._pause_s(sender, service_id, now_s)
        arrivals_s = self._arrivals_s
        arrivals_s.append(now_s)
        if now_s - arrivals_s[0] > 1.0:
            return AT_ONCE
        if is_in_row:
            sender.connection.busy_until_s = now_s + QUICK_S
        return max(SHORT_WAIT_S, min(pause_s * PAUSE_SHARE, LONG_WAIT_S))

    def _pause_s(self, sender: Sender, service_id: str, now_s: float) -> float:
        """Return the client's pause if it is long, and otherwise 0."""
        addresses, connection = self._addresses, sender.connection
        if (at_address := addresses.get(sender.address)) is None:
            at_address = addresses[sender.address] = Pace()
            if len(addresses) > MAX_ADDRESSES:
                addresses.popitem(last=False)
        sender.at_address = at_address
        long_pause_s, answered_s = self.replicas * LONG_PAUSE_S, at_address.answered_s
        pause_s = at_address.arrived(now_s, long_pause_s)
        own_pause_s = connection.arrived(now_s, long_pause_s)
        is_script = at_address.shared_until_s <= now_s < at_address.in_series_until_s
        sender.is_in_row = is_script and at_address.quick_pauses >= ROW
        client = at_address
        if not is_script and connection.answered_s is not None:
            client, pause_s = connection, own_pause_s
        has_one_instance = client.service_id == service_id
        at_address.service_id = connection.service_id = service_id
        had_followed = connection.has_followed
        connection.has_followed = (
            answered_s is not None and now_s - answered_s < FOLLOWS_S
        )
        if pause_s < long_pause_s or (had_followed and connection.has_followed):
            return 0.0
        return pause_s if has_one_instance else pause_s / self.replicas
