"""A platform's clients: each has its own address and connection, and mostly waits.

The registry treats a client that pauses differently from one that sends requests in a
row, so a few busy connections cannot stand in for them. A fleet is a process that keeps
its connections between turns, and each group goes on where its last turn ended.

It is an open loop: a latency counts from when the request was due. The fleet sleeps
between requests to leave its core to others, so it sends up to a millisecond late.
"""

import gc
import math
import resource
import select
import subprocess
import sys
import time
from array import array
from collections import defaultdict, deque
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

import msgspec

from bench.load.answers import lacks_leader
from bench.load.connections import Connection, Connections
from bench.load.cores import pin_self
from bench.load.histogram import percentiles
from bench.load.open import LINGER_S
from bench.load.spec import Result
from bench.load.tally import Tally

# Open files that a fleet needs for other things than its clients.
SPARE_FILES = 100
# How often a turn looks whether it is told to stop.
LOOK_S = 0.05
# A turn that is not stopped ends after this time.
LONGEST_S = 3_600.0


class Group(msgspec.Struct, frozen=True):
    """Requests that are sent in turn. Request n always comes from the same client."""

    requests: tuple[bytes, ...]
    clients: int


class _Setup(msgspec.Struct, frozen=True):
    urls: tuple[str, ...]
    groups: tuple[Group, ...]
    core: int | None


class _Turn(msgspec.Struct, frozen=True):
    # One for each group.
    rates_per_s: tuple[float, ...]
    seconds: float


def allow_all_files() -> int:
    """Raise the limit of open files, which child processes inherit; return it."""
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    return most


def group(requests: Sequence[bytes], most_clients: int) -> Group:
    """Give each request its own client, or else each client equally many requests."""
    each = math.ceil(len(requests) / most_clients)
    return Group(tuple(requests), math.ceil(len(requests) / each))


class Fleet:
    """The handle of a fleet's process. Its methods raise RuntimeError if it fails."""

    def __init__(self, process: subprocess.Popen[bytes], setup: _Setup) -> None:
        self.groups = setup.groups
        self.pid = process.pid
        self._process = process
        self._is_sending = False
        self._tell(setup)
        self._hear()

    def grow(self, *groups: Group) -> None:
        """Replace the groups by no smaller ones. Only the added clients connect."""
        self.groups = groups
        self._tell("grow")
        self._tell(groups)
        self._hear()

    def start(self, *rates_per_s: float, seconds: float = LONGEST_S) -> None:
        """Begin a turn, with a rate for each group."""
        self._tell(_Turn(rates_per_s, seconds))
        self._is_sending = True

    def wait(self) -> None:
        """Wait for the end of the turn. Its results take a moment longer."""
        if self._is_sending:
            self._hear()
            self._is_sending = False

    def results(self) -> list[Result]:
        """Wait for the end of the turn; return a result for each group."""
        self.wait()
        return msgspec.json.decode(self._hear(), type=list[Result])

    def stop(self) -> list[Result]:
        """End the turn early."""
        self._tell(None)
        return self.results()

    def _tell(self, message: object) -> None:
        assert self._process.stdin is not None
        self._process.stdin.write(msgspec.json.encode(message) + b"\n")
        self._process.stdin.flush()

    def _hear(self) -> bytes:
        assert self._process.stdout is not None
        if line := self._process.stdout.readline():
            return line
        raise RuntimeError(f"the fleet ended with code {self._process.wait()}")


@contextmanager
def fleet(
    urls: Sequence[str], *groups: Group, core: int | None = None
) -> Iterator[Fleet]:
    """Connect all clients, spread over the servers."""
    with subprocess.Popen(
        [sys.executable, "-m", "bench.load.fleet"],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    ) as process:
        try:
            yield Fleet(process, _Setup(tuple(urls), groups, core))
        finally:
            process.kill()


# -- in the fleet's process


class _Sender:
    """One group: its place in the requests, and what the current turn has found."""

    def __init__(self, group: Group, connections: Sequence[Connection]) -> None:
        self.connections = connections
        self._requests = group.requests
        self._place = 0
        self.begin(0.0, 0.0, 0.0)

    def begin(self, now_s: float, rate_per_s: float, seconds: float) -> None:
        self._began_s = now_s
        self._rate_per_s = rate_per_s
        self._sent, self._wanted = 0, round(rate_per_s * seconds)
        self.next_s = now_s if self._wanted else math.inf
        self._took_s, self._late_s = array("d"), array("d")
        self._tally = Tally(now_s, seconds)
        self._wrong = 0
        # What is due while its client still waits for an answer.
        self._queues = defaultdict[Connection, deque[tuple[bytes, float]]](deque)

    @property
    def is_over(self) -> bool:
        return self.next_s == math.inf and len(self._took_s) == self._sent

    def send_due(self, now_s: float) -> None:
        while self.next_s <= now_s:
            connection = self.connections[self._place % len(self.connections)]
            request, due_s = self._requests[self._place], self.next_s
            self._place = (self._place + 1) % len(self._requests)
            self._sent += 1
            self._late_s.append(now_s - due_s)
            if connection.sock is None or connection.sent_at_s:
                self._queues[connection].append((request, due_s))
            else:
                Connections.send(connection, request, due_s)
            self.next_s = self._began_s + self._sent / self._rate_per_s
            if self._sent == self._wanted:
                self.next_s = math.inf

    def count(self, connection: Connection, *, is_success: bool) -> None:
        now_s = time.perf_counter()
        # An answer that missed its own turn was counted there, as an error.
        if connection.sent_at_s >= self._began_s:
            self._took_s.append(now_s - connection.sent_at_s)
            self._tally.count(is_success=is_success, now_s=now_s)
            self._wrong += not (is_success or lacks_leader(connection.refusal))
        connection.sent_at_s = 0.0

    def send_queued(self, connection: Connection) -> None:
        if queue := self._queues.get(connection):
            Connections.send(connection, *queue.popleft())

    def result(self, seconds: float) -> Result:
        now_s = time.perf_counter()
        due_s = [one.sent_at_s for one in self.connections]
        due_s += [at_s for queue in self._queues.values() for _, at_s in queue]
        unanswered = [now_s - at_s for at_s in due_s if at_s >= self._began_s]
        return Result(
            requests=self._tally.requests,
            errors=self._tally.errors + len(unanswered),
            seconds=seconds,
            latency_us=percentiles([*self._took_s, *unanswered]),
            rate_by_second=self._tally.rate_by_second(seconds)[: math.ceil(seconds)],
            generator="ours",
            late_us=percentiles(self._late_s),
            wrong=self._wrong,
        )


class _Clients:
    """All groups, on one poll."""

    def __init__(self, setup: _Setup) -> None:
        self._connections = Connections(setup.urls, 0, has_own_addresses=True)
        self.grow(setup.groups)

    def grow(self, groups: Sequence[Group]) -> None:
        self._connections.grow(sum(one.clients for one in groups))
        left = iter(self._connections.all)
        self._senders = [
            _Sender(one, [next(left) for _ in range(one.clients)]) for one in groups
        ]
        self._sender_of = {c: one for one in self._senders for c in one.connections}
        self._connect()

    def take(self, turn: _Turn) -> list[Result]:
        senders, clock = self._senders, time.perf_counter
        # Servers may have closed connections since the last turn.
        while self._receive(0.0):
            pass
        self._connect()
        began_s = now_s = look_s = clock()
        seconds = turn.seconds
        for sender, rate_per_s in zip(senders, turn.rates_per_s, strict=True):
            sender.begin(now_s, rate_per_s, seconds)
        while now_s < began_s + seconds + LINGER_S:
            next_s = look_s
            for sender in senders:
                sender.send_due(now_s)
                next_s = min(next_s, sender.next_s)
            self._receive(max(0.0, next_s - clock()))
            now_s = clock()
            if now_s >= look_s:
                look_s = now_s + LOOK_S
                self._connect()
                if select.select([sys.stdin], [], [], 0)[0]:
                    seconds = min(seconds, now_s - began_s)
                    for sender in senders:
                        sender.next_s = math.inf
                if all(sender.is_over for sender in senders):
                    break
        print("over", flush=True)
        return [sender.result(seconds) for sender in senders]

    def _connect(self) -> None:
        for connection in self._connections.connect(time.perf_counter()):
            self._sender_of[connection].send_queued(connection)

    def _receive(self, timeout_s: float) -> bool:
        has_any = False
        for connection, is_success, is_open in self._connections.answered(timeout_s):
            has_any = True
            sender = self._sender_of[connection]
            if connection.sent_at_s:
                sender.count(connection, is_success=is_success)
            if is_open:
                sender.send_queued(connection)
        return has_any


def _main() -> None:
    lines = sys.stdin.buffer
    setup = msgspec.json.decode(lines.readline(), type=_Setup)
    allow_all_files()
    pin_self(setup.core)
    percentiles([])  # Imports its library before the first turn.
    gc.disable()
    clients = _Clients(setup)
    print("ready", flush=True)
    # Unbuffered from here on, so that `select` sees a stop that follows its start.
    for line in open(lines.fileno(), "rb", buffering=0, closefd=False):  # noqa: SIM115
        turn = msgspec.json.decode(line, type=_Turn | str | None)
        if turn == "grow":
            # The groups are too long to read unbuffered, and nothing follows them.
            clients.grow(msgspec.json.decode(lines.readline(), type=list[Group]))
            print("ready", flush=True)
        elif turn:
            print(msgspec.json.encode(clients.take(turn)).decode(), flush=True)


if __name__ == "__main__":
    _main()
