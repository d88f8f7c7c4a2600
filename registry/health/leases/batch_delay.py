"""Decides how long a heartbeat may be delayed, so that several share a log entry.

A delay does no harm to a client that sends one heartbeat every few seconds. But a
script that sends the heartbeats of many instances, one after another, would be slowed
by every delay. So we measure each client's *pause*: the time from our last response to
its next heartbeat. A heartbeat gets a long delay only after a long pause, and the delay
is a small fraction of that pause.

1. A client is identified by its connection if that connection has had a response
   before, and otherwise by its address. But a script may keep one connection per
   instance. So if an address has sent a series of heartbeats (rule 3), all its
   connections count as one client. That does not apply if heartbeats from the address
   overlap in time, which shows that several clients share it.
2. We use the shorter of the client's last two pauses. So when a script wakes up to send
   all its heartbeats, even its first heartbeat gets no long delay. A new client counts
   as not having paused, and so does a client that still waits for a response.
3. A *row* is a few heartbeats that each arrive right after the previous response, which
   shows that they come from one sender. For some minutes after a row, the client counts
   as not pausing. Each further heartbeat of the row also lowers the address's count of
   overlapping heartbeats (rule 1) by one. A *series* is a row, or a longer run of
   heartbeats without a long pause.
4. A client with several instances may send its heartbeats to the replicas in turn. With
   three replicas, its pauses then look three times as long to each replica. So we allow
   for the number of replicas.
5. A script can share its address with other clients. We recognize its connection by the
   timing: twice in a row, a heartbeat arrives on it right after we have sent a response
   to that address. Such a connection counts as not having paused.
6. On a nearly idle replica no heartbeat is delayed, as batching would save little.

The same rules apply to the reports of TTL checks. This module reads no clock: the
calling code passes the time.
"""

from collections import OrderedDict, deque
from math import inf

import msgspec

AT_ONCE = 0.0
# SHORT_WAIT_S is the delay of a heartbeat whose client has not paused for long before
# sending it. LONG_WAIT_S is the longest delay of any heartbeat.
SHORT_WAIT_S, LONG_WAIT_S = 0.02, 0.25
# A client's pause between heartbeats counts as long if it lasts at least LONG_PAUSE_S
# times the number of replicas (rule 4 in the module's docstring).
LONG_PAUSE_S = 0.8
# After a long pause, the heartbeat is delayed by this fraction of the pause.
PAUSE_SHARE = 1 / 12
# A client is sending back to back (a "row", rule 3) after ROW consecutive pauses that
# are each shorter than QUICK_S.
ROW, QUICK_S = 3, 0.1
# If an address sends this many heartbeats with no long pause between them (a "series",
# rule 3), we assume that one script sends them all. Independent instances on one host
# seldom reach this number, unless there are dozens of them.
SERIES = 6
# If a heartbeat arrives within this time after our last response to its address, we
# assume that its sender was waiting for that response (rule 5 in the module's
# docstring).
FOLLOWS_S = 0.005
# The maximum of the counter ``Pace.overlaps``, which tells whether several clients
# share an address. The counter rises when a heartbeat arrives while another one from
# that address is unanswered. It falls when heartbeats arrive back to back. At 0, the
# address no longer counts as shared. The maximum is high enough that a busy shared
# address does not reach 0 by chance.
MAX_OVERLAPS = 8
# How long we remember that a client sent heartbeats in quick succession (a "row" or
# "series", rule 3 in the module's docstring), or that its heartbeats overlapped.
REMEMBERED_S = 300.0
# With fewer heartbeats than this in the last second, the replica is nearly idle, and
# delays no heartbeat.
BUSY_PROOFS = 8
# The most client addresses to track. Beyond that, the oldest address is forgotten, and
# then counts as a new client.
MAX_ADDRESSES = 65_536


class Pace(msgspec.Struct, gc=False):
    """The timing of the heartbeats from one address or one connection."""

    unanswered: int = 0
    answered_s: float | None = None
    last_pause_s: float = inf
    quick_pauses: int = 0
    short_pauses: int = 0
    overlaps: int = 0
    # The service id in the last heartbeat, and whether that heartbeat immediately
    # followed a response.
    service_id: str = ""
    has_followed: bool = False
    in_row_until_s: float = -inf
    in_series_until_s: float = -inf
    shared_until_s: float = -inf
    # Until this time, we assume that the connection keeps sending back to back, and do
    # not measure its pauses. Its heartbeats use the sender IN_A_ROW meanwhile.
    busy_until_s: float = -inf

    def arrived(self, now_s: float, long_pause_s: float) -> float:
        """Record a heartbeat, and return how long the client paused before it.

        The result is the shorter of the last two pauses, or 0 if the client counts as
        not having paused (rules 2 and 3 in the module's docstring).
        """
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
    """The client that sent one heartbeat or TTL check report."""

    address: str
    # The timing of the heartbeats on this connection. A proxy's connection carries the
    # requests of many clients, so each of its requests gets a new, empty `Pace`.
    connection: Pace
    # The timing of this address's heartbeats, set when the heartbeat arrives. While it
    # is None, ``answered`` does nothing.
    at_address: Pace | None = None
    # How long the heartbeat was delayed. It is set only if a delay above SHORT_WAIT_S
    # was allowed.
    waited_s: float = 0.0
    # True if this client sends its heartbeats back to back.
    is_in_row: bool = False

    def answered(self, now_s: float) -> None:
        """Record that a heartbeat was answered or has failed.

        Call this only after ``BatchDelay.arrived``.
        """
        if (at_address := self.at_address) is not None:
            connection = self.connection
            at_address.unanswered -= 1
            connection.unanswered -= 1
            at_address.answered_s = connection.answered_s = now_s


# A shared sender for any connection that is currently sending heartbeats back to back.
# Its heartbeats are delayed by SHORT_WAIT_S without further bookkeeping, which would
# cost a saturated replica a few percent of its CPU.
IN_A_ROW = Sender("", Pace(in_row_until_s=inf), is_in_row=True)


class BatchDelay:
    """Tracks how often each client sends heartbeats, and derives their delay."""

    def __init__(self) -> None:
        self.replicas = 3
        self._addresses: OrderedDict[str, Pace] = OrderedDict()
        self._arrivals_s = deque([-inf], maxlen=BUSY_PROOFS)

    def arrived(self, sender: Sender, service_id: str, now_s: float) -> float:
        """Record a heartbeat, and return how long it may be delayed.

        The result is AT_ONCE, or between SHORT_WAIT_S and LONG_WAIT_S.
        """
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
        """Return the client's pause before this heartbeat; 0 unless it was long."""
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
