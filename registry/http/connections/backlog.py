"""The kernel's queue of connections that the replica has not accepted yet.

The queue is FIFO. If it is long, each accepted connection belongs to a client that has
already given up. So an overloaded replica shortens the queue to the number of
connections that it can accept in half a second. The kernel then drops further
connection attempts at no cost to the replica, and those clients retry.
"""

import socket
from collections.abc import Callable
from contextlib import suppress

from registry.http.connections.sockets import unaccepted
from registry.limits.overload import LONG_WAIT_S, Overload

USUAL_LENGTH, LEAST_LENGTH = 1024, 64
# The rate at which we accept connections is measured over at least this time.
MEASURED_S = 1.0


class Backlog:
    """The accept queue of one port.

    The server fills ``listeners``, and increments ``accepted`` for each connection.
    """

    def __init__(self, overload: Overload, now_s: Callable[[], float]) -> None:
        self.listeners: list[socket.socket] = []
        self.accepted = 0
        self._overload = overload
        self._now_s = now_s
        self._since_s = now_s()
        self._per_s = float(USUAL_LENGTH)
        self._length = USUAL_LENGTH
        overload.queues.append(self._look)

    def _look(self) -> float:
        """Resize the queue, and estimate how long its oldest connection has waited."""
        now_s = self._now_s()
        if now_s - self._since_s >= MEASURED_S:
            self._per_s = self.accepted / (now_s - self._since_s)
            self.accepted, self._since_s = 0, now_s
        waiting = max(map(unaccepted, self.listeners), default=0)
        self._overload.has_refused |= waiting >= self._length
        fitting = max(LEAST_LENGTH, min(USUAL_LENGTH, int(self._per_s * LONG_WAIT_S)))
        self._resize(fitting if self._overload.is_present else USUAL_LENGTH)
        return waiting / max(self._per_s, LEAST_LENGTH / LONG_WAIT_S)

    def _resize(self, length: int) -> None:
        if length != self._length:
            self._length = length
            for listener in self.listeners:
                with suppress(OSError):
                    listener.listen(length)
