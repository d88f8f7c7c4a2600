"""Chooses the replica for each request, normally the last one that responded.

    in use --fails--> paused (twice as long each time) --pause over--> in use again
       |                                                                    |
       +----------------- responds: the backoff is reset -------------------+

A client stays with one replica, because an open connection is cheap, and because the
data from a single replica never goes back in time. Each client starts at a random
replica, called its home. After a failover, `homing.py` brings the client back there.
The pauses have jitter, so that clients that lost a replica at the same time do not
return at the same time.

Each request has a kind, such as ``services``, ``events`` or ``heartbeat``. An
overloaded replica rejects the most expensive kind first. The client backs off only from
the rejected kind. If it also held back its heartbeats because lookups are rejected, it
would soon lose its registrations.

Each replica that hangs delays a request by a whole timeout, and three replicas of seven
may hang at once. So replicas that have timed out are tried last, and while a request is
slow, the next replicas are probed in advance.

This module does no I/O.
"""

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from registry.support.backoff import Backoff

FIRST_PAUSE_S = 0.1
# The longest backoff from a replica that has failed. It is short, because heartbeats
# must get through soon after the replica is back.
LONGEST_PAUSE_S = 1.0
# The longest pause before the client retries a replica that resets new connections
# during the handshake. Such a replica may be short of CPU for TLS handshakes. If the
# client keeps a registration with a short lease, it uses a lower limit
# (``Replicas.longest_dropped_s``).
LONGEST_DROPPED_S = 4.0
# The first and the longest pause before the client retries an overloaded replica. These
# pauses are long, because more requests would only add to the replica's load.
FIRST_BUSY_S = 1.0
LONGEST_BUSY_S = 15.0
# After a replica has timed out or reported no leader, the client prefers the other
# replicas for this long.
STALE_S = 30.0
LOOK_AHEAD_EVERY_S = 1.0
# The client normally uses its preferred (home) replica. But it makes another replica
# its home for AVOIDED_S seconds if the preferred replica reports that it is busy. It
# does the same if it has moved back to the preferred replica, and must fail over again
# within SETTLING_S seconds.
AVOIDED_S, SETTLING_S = 600.0, 10.0
# When the client switches replica without a failure (see ``moved_s``), the new replica
# may be behind the former one. So for this long, reads ask it to first reach the newest
# Raft index that the client has seen. That is long enough: a replica that lags by more
# is not ready, and gets no clients.
MOVED_S = 10.0


@dataclass(slots=True)
class _Pause:
    """The backoff state for a replica that has failed."""

    backoff: Backoff
    until_s: float


class Replicas:
    """The replicas of one registry, by address.

    Invariant: ``_at`` is the position in ``urls`` of the replica that is used next,
    even if the client is backing off from that replica.
    """

    def __init__(self, urls: Sequence[str], random: Callable[[], float]) -> None:
        """Start at a random one of ``urls``, which must not be empty.

        ``random()`` must return a uniformly distributed number in [0, 1).
        """
        self.given = tuple(dict.fromkeys(urls))
        # The replica addresses in use. Normally these are the ones that the user
        # configured. While those fail, they are the ones learned from the cluster
        # (`learning.py`).
        self.urls = self.given
        self.on_all_failed: Callable[[], None] = lambda: None
        # ``on_away`` is called when the client may have left its preferred (home)
        # replica. ``on_settled`` is called with that replica's URL when the client has
        # moved back to it.
        self.on_away: Callable[[], None] = lambda: None
        self.on_settled: Callable[[str], None] = lambda _: None
        self.longest_dropped_s = LONGEST_DROPPED_S
        self._random = random
        # A random number, fixed for this client, that selects its home replica from any
        # list of addresses.
        self._lot = random()
        self._at = int(self._lot * len(self.urls))
        # The URL of the client's preferred (home) replica, while the client sends all
        # its requests and streams there. After a failover this is empty, until the
        # client has moved back to its home replica.
        self.settled = self.urls[self._at]
        self._settled_s = -math.inf
        # When the client last changed replica for a reason other than a failure.
        self.moved_s = -math.inf
        self._avoided: dict[str, float] = {}
        # The backoffs, by address and kind of request. An empty kind means all
        # requests.
        self._pauses: dict[tuple[str, str], _Pause] = {}
        self._stale: dict[str, float] = {}
        self._silent: dict[str, float] = {}
        self._next_look_s = 0.0

    def __len__(self) -> int:
        return len(self.urls)

    def choose(self, now_s: float, kind: str = "") -> tuple[str, float]:
        """Return the replica for the next request, and the seconds to wait first."""
        turn = [*self.urls[self._at :], *self.urls[: self._at]]
        if self._silent:
            turn.sort(key=lambda url: self._silent.get(url, 0.0) > now_s)
        first = min(turn, key=lambda url: self._rank(url, now_s, kind))
        if first != self.urls[self._at]:
            if now_s < self._settled_s + SETTLING_S:
                self.avoid(self.settled, now_s)
            self._at, self.settled = self.urls.index(first), ""
            self.on_away()
        return first, max(0.0, self._until_s(first, kind) - now_s)

    def use(self, urls: Sequence[str]) -> None:
        """From now on, choose the replica for each request among ``urls``."""
        present, self.urls = self.urls[self._at], tuple(urls)
        if present not in self.urls:
            present, self.settled = self.urls[int(self._lot * len(self.urls))], ""
        self._at = self.urls.index(present)
        self.on_away()
        kept = {*self.given, *self.urls}
        self._avoided = {url: v for url, v in self._avoided.items() if url in kept}
        self._pauses = {key: v for key, v in self._pauses.items() if key[0] in kept}
        self._stale = {url: v for url, v in self._stale.items() if url in kept}
        self._silent = {url: v for url, v in self._silent.items() if url in kept}

    def home(self, now_s: float) -> str:
        """Return the preferred (home) replica; "" if all are avoided as busy."""
        place, second_lot = divmod(self._lot * len(self.urls), 1)
        free = [url for url in self.urls if self._avoided.get(url, 0.0) <= now_s]
        if self.urls[int(place)] in free:
            return self.urls[int(place)]
        return free[int(second_lot * len(free))] if free else ""

    def is_settled(self, now_s: float) -> bool:
        """True if the client is at the replica that is its first choice.

        That replica is called its home. While the client avoids its first choice for
        being busy, another replica serves as a temporary home. The result is False
        during that time, even if the client is at the temporary home.
        """
        return self.settled == self.home(now_s) == self.home(math.inf)

    def settle(self, url: str, now_s: float) -> None:
        """Move to a replica that has just passed a probe."""
        if url in self.urls:
            self._at, self.settled = self.urls.index(url), url
            self.moved_s = self._settled_s = now_s
            self._stale.pop(url, None)
            self.worked(url)
            self.on_settled(url)

    def avoid(self, url: str, now_s: float) -> None:
        """Prefer a replica other than ``url`` for the next AVOIDED_S.

        The client keeps using ``url`` until that other replica has passed a probe.
        """
        if url in self.urls and len(self.urls) > 1:
            self._avoided[url] = now_s + AVOIDED_S
            self.on_away()

    def worked(self, url: str, kind: str = "") -> None:
        """Record that a replica answered."""
        self._pauses.pop((url, ""), None)
        self._pauses.pop((url, kind), None)
        self.heard(url)

    def heard(self, url: str) -> None:
        """Record that a replica does not hang: it has responded, with any status."""
        self._silent.pop(url, None)

    def mark_silent(self, url: str, now_s: float) -> None:
        """Record a timeout: try this replica last for a while, or until it responds."""
        if url in self.urls:
            self._silent[url] = now_s + STALE_S

    def next_to_test(self, url: str, now_s: float) -> tuple[str, ...]:
        """Return the replicas to probe when the replica at ``url`` is slow.

        These are the next replicas after ``url`` in the list. Their number is half the
        length of the list, rounded down, minus one for ``url`` itself. So one other
        replica is probed if there are five, and two if there are seven. There is no
        need to probe more: if more than half of the replicas hang, the cluster has lost
        its majority anyway.
        """
        if url not in self.urls or now_s < self._next_look_s:
            return ()
        self._next_look_s = now_s + LOOK_AHEAD_EVERY_S
        at = self.urls.index(url)
        return (self.urls * 2)[at + 1 : at + len(self.urls) // 2]

    def failed(
        self, url: str, now_s: float, *, busy_with: str = "", is_dropped: bool = False
    ) -> None:
        """Record a failed request, and back off from the replica at ``url``.

        If the replica has rejected the request because it is overloaded, ``busy_with``
        is the kind of that request, and the client backs off from that kind only.
        ``is_dropped`` is True if the replica aborted the connection's handshake.

        Concurrent requests fail together, and count as one failure. An address that is
        not in use is ignored.
        """
        if url not in self.urls:
            return
        backoff = Backoff(FIRST_PAUSE_S, LONGEST_PAUSE_S, self._random)
        if busy_with:
            backoff = Backoff(FIRST_BUSY_S, LONGEST_BUSY_S, self._random)
        pause = self._pauses.setdefault((url, busy_with), _Pause(backoff, now_s))
        self._tell_if_all_failed(now_s)
        if now_s >= pause.until_s:
            times = self.longest_dropped_s / LONGEST_PAUSE_S if is_dropped else 1
            pause.until_s = now_s + times * pause.backoff.next_s()

    def mark_stale(self, url: str, now_s: float) -> bool:
        """Record that the replica at ``url`` has no contact with a leader.

        Returns True if another replica is worth trying now: the client is not backing
        off from it, and has not recently found it without a leader.
        """
        self._stale[url] = now_s + STALE_S
        self._tell_if_all_failed(now_s)
        return any(self._rank(other, now_s) == (now_s, False) for other in self.urls)

    def _tell_if_all_failed(self, now_s: float) -> None:
        """Call ``on_all_failed`` if every replica in use has failed.

        That callback can make the client switch to other members of the cluster. So an
        overloaded replica does not count as failed. It rejects requests on purpose
        (load shedding), and clients must not get around that.
        """
        if all(
            (url, "") in self._pauses
            or max(self._stale.get(url, 0.0), self._silent.get(url, 0.0)) > now_s
            for url in self.urls
        ):
            self.on_all_failed()

    def _until_s(self, url: str, kind: str) -> float:
        pauses = (self._pauses.get((url, "")), self._pauses.get((url, kind)))
        return max([0.0 if pause is None else pause.until_s for pause in pauses])

    def _rank(self, url: str, now_s: float, kind: str = "") -> tuple[float, bool]:
        is_stale = self._stale.get(url, 0.0) > now_s
        return max(now_s, self._until_s(url, kind)), is_stale


class RetryBudget:
    """Limits the retries of a client, not counting the first try of each call.

    This is a token bucket, like Finagle's. Whatever goes wrong, retries add at most
    ``PER_S`` requests per second to a client's usual rate.
    """

    MAX_RETRIES = 10.0
    PER_S = 4.0

    def __init__(self) -> None:
        self._left = self.MAX_RETRIES
        self._at_s = 0.0

    def spend(self, now_s: float, *, within_s: float) -> float | None:
        """Take one retry from the budget; return the seconds to wait before retrying.

        Return None, and take nothing, if the wait would be longer than ``within_s``.
        """
        earned = max(0.0, now_s - self._at_s) * self.PER_S
        self._left = min(self.MAX_RETRIES, self._left + earned)
        self._at_s = now_s
        wait_s = max(0.0, (1.0 - self._left) / self.PER_S)
        if wait_s > within_s:
            return None
        self._left -= 1.0
        return wait_s


class OwnWrites:
    """Tracks the Raft index that a replica must reach to serve this client's reads.

    ``min_index`` is the index of the client's latest write. Reads ask for that index,
    so that they include the client's own writes.

    ``min_index`` normally only grows: if write B begins after write A has ended, B gets
    the larger index. If B gets a smaller index, that proves that the cluster has lost
    its data and restarted with an empty log.
    """

    def __init__(self) -> None:
        self.min_index = 0
        # The highest index that recent reads have returned, and when it was first
        # returned.
        self._seen = 0, -math.inf

    def read(self, index: int, now_s: float) -> None:
        """Record the index of a read's response."""
        if index > self.seen_index(now_s):
            self._seen = index, now_s

    def seen_index(self, now_s: float) -> int:
        """Return the highest Raft index that a recent read has returned, or 0.

        Recent means within the last MOVED_S seconds. Older reads do not matter: a
        replica that has still not reached their index lags too much to be ready.
        """
        return self._seen[0] if now_s < self._seen[1] + MOVED_S else 0

    def wrote(self, index: int, *, before: int) -> None:
        """Record that a write was acknowledged with the Raft index ``index``.

        ``before`` is the value that ``min_index`` had when the write was sent. A lower
        ``index`` means that the cluster has lost its data, so ``min_index`` is lowered
        too.
        """
        if index:
            self.min_index = max(index, self.min_index) if index >= before else index

    def renewed(self, index: int, *, before: int) -> None:
        """Lower ``min_index`` if a heartbeat's response has an index below ``before``.

        ``before`` is the value that ``min_index`` had when the heartbeat was sent. A
        lower index means that the cluster has lost its data and restarted with an empty
        log.
        """
        if 0 < index < before:
            self.min_index = index

    def forget(self) -> None:
        """Reset the indexes, because the cluster has lost its data."""
        self.min_index, self._seen = 0, (0, -math.inf)
