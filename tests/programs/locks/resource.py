"""The resource that the lock protects. It records every request, and checks fences.

A worker sends lines of ``VERB WORKER FENCE``, and waits for the answer to each:

    (read, write) ... end [lost]

``end`` is the last thing that it does under the lock, and ``lost`` says that it has
caught LockLost. The answer to a read tells it when to end its turn.
"""

import socket
import socketserver
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from queue import Empty, SimpleQueue
from random import Random
from typing import NamedTuple

from bench.launchers.ports import LOOPBACK
from bench.launchers.waiting import MAX_WAIT_S

# The longest turn without a fault.
TURN_S = 0.3


class Event(NamedTuple):
    at_s: float
    # "write", "refused" (a write with an old fence), "end" or "lost".
    verb: str
    worker: str
    fence: int


class Resource(socketserver.ThreadingTCPServer):
    daemon_threads = True

    def __init__(self, seed: int) -> None:
        super().__init__((LOOPBACK, 0), _Connection)
        self.events: list[Event] = []
        # The highest fence of a write.
        self.fence = 0
        # From now on each worker exits after one more turn.
        self.is_closing = False
        self._random = Random(seed)
        self._mutex = threading.Lock()
        self._ends_s: dict[int, float] = {}
        self._kind = ""
        self._catch: tuple[SimpleQueue[Event], threading.Event] | None = None

    @contextmanager
    def holder(self, kind: str, *, stays_s: float) -> Iterator[Event]:
        """Keep a holder of this kind between a read and its write, for a fault to hit.

        Its turn then lasts for ``stays_s``, unless it loses the lock.
        """
        caught, go_on = SimpleQueue[Event](), threading.Event()
        self._kind, self._catch = kind, (caught, go_on)
        try:
            read = caught.get(timeout=MAX_WAIT_S)
            self._ends_s[read.fence] = time.monotonic() + stays_s
            yield read
        except Empty:
            raise AssertionError(f"no {kind} worker gets the lock") from None
        finally:
            go_on.set()

    def answer(self, verb: str, worker: str, fence: int) -> str:
        if verb == "read":
            return self._read(Event(time.monotonic(), verb, worker, fence))
        with self._mutex:
            if verb == "write" and fence < self.fence:
                verb = "refused"
            self.events.append(Event(time.monotonic(), verb, worker, fence))
            if verb == "write":
                self.fence = fence
        return "exit" if self.is_closing else "stay"

    def _read(self, read: Event) -> str:
        catch = None
        with self._mutex:
            if read.fence not in self._ends_s:
                self._ends_s[read.fence] = read.at_s + self._random.uniform(0, TURN_S)
            elif read.fence == self.fence and read.worker.startswith(self._kind):
                catch, self._catch = self._catch, None
        if catch is not None:
            caught, go_on = catch
            caught.put(read)
            go_on.wait(MAX_WAIT_S)
        is_over = self.is_closing or read.at_s > self._ends_s[read.fence]
        return "last" if is_over else "more"


class _Connection(socketserver.StreamRequestHandler):
    server: Resource

    def handle(self) -> None:
        self.connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with suppress(ConnectionError):  # The worker was killed.
            for line in self.rfile:
                verb, worker, fence = line.decode().split()
                answer = self.server.answer(verb, worker, int(fence))
                self.wfile.write(f"{answer}\n".encode())


@contextmanager
def serving(seed: int) -> Iterator[Resource]:
    with Resource(seed) as resource:
        thread = threading.Thread(target=resource.serve_forever, args=(0.05,))
        thread.start()
        try:
            yield resource
        finally:
            resource.shutdown()
            thread.join()
