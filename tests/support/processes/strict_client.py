"""A client that keeps its connections and repeats nothing.

Most clients and proxies retry, which hides what goes wrong when a replica stops. Here
each request is sent once, and a failure is kept with its time, replica and reason.
"""

import http.client
import threading
import time
from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import partial
from itertools import count
from types import TracebackType
from typing import Self

import orjson

from bench.launchers.http import connection_to, login_of
from tests.support.processes.duties import register, wait_listed

# Seconds between the starts of two requests, one connection for each. The registry asks
# for a use every 5 s; the rest is room for a busy machine.
SLOWEST_S = 4.8
READ_EACH_S = (0.01, 0.05, 0.2, 1.0, 2.0, SLOWEST_S, SLOWEST_S)
WRITE_EACH_S = (0.02, 0.1, 0.5, 1.0, 2.0, SLOWEST_S)
HEARTBEAT_EACH_S = (0.1, 1.0, SLOWEST_S)
ANSWER_S = 20.0
# Instances that are listed all the while, beside those that send heartbeats.
STEADY = 5
TTL_S = 15
# Each writer removes an instance with every third write.
REMOVE_EACH = 3
SHOWN = 12
# Each client has names and addresses of its own.
_numbers = count(1)

# Returns the name and the URL of a replica for a new connection.
Pick = Callable[[], tuple[str, str]]


@dataclass(frozen=True, slots=True)
class Failure:
    """A request without the right answer."""

    at_s: float
    replica: str
    request: str
    reason: str
    # How many answers the connection had brought, and how long ago the last one came.
    answers: int
    idle_s: float

    def __str__(self) -> str:
        return (
            f"{self.at_s:.2f} {self.replica}: {self.request}: {self.reason} (answer"
            f" {self.answers + 1} on this connection, after {self.idle_s:.2f} s)"
        )


class KeptConnection:
    """One connection at a time, kept until the replica says ``Connection: close``."""

    def __init__(self, pick: Pick) -> None:
        self.failures: list[Failure] = []
        self.asked = 0
        self._pick = pick
        self._http: http.client.HTTPConnection | None = None
        self._replica = self._url = ""
        self._answers = 0
        self._answered_s = 0.0

    def ask(self, method: str, path: str, body: object = None) -> dict[str, object]:
        """Send a request once. Without a 200 it returns nothing and keeps a failure."""
        self.asked += 1
        began_s = time.monotonic()
        try:
            status, text = self._exchange(method, path, body)
        except (OSError, http.client.HTTPException) as error:
            self.close()
            self.fail(began_s, f"{method} {path}", f"{type(error).__name__} {error}")
            return {}
        if status != 200:
            self.fail(began_s, f"{method} {path}", f"{status} {text.decode()}")
            return {}
        self._answers += 1
        self._answered_s = time.monotonic()
        document: dict[str, object] = orjson.loads(text)
        return document

    def fail(self, at_s: float, request: str, reason: str) -> None:
        """Keep a failure of this connection."""
        idle_s = at_s - self._answered_s if self._answers else 0.0
        self.failures.append(
            Failure(at_s, self._replica, request, reason, self._answers, idle_s)
        )

    def close(self) -> None:
        """Let the next request have a new connection, maybe to another replica."""
        if self._http is not None:
            self._http.close()
            self._http = None

    def _exchange(self, method: str, path: str, body: object) -> tuple[int, bytes]:
        if self._http is None:
            self._answers = 0
            self._replica, self._url = self._pick()
            self._http = connection_to(self._url, ANSWER_S)
            self._http.connect()
            # From now on http.client must not connect by itself.
            self._http.auto_open = 0
        data = None if body is None else orjson.dumps(body)
        self._http.request(method, path, body=data, headers=login_of(self._url))
        with self._http.getresponse() as answer:  # a last one has the socket
            text = answer.read()
        if answer.will_close:
            self.close()
        return answer.status, text


class StrictClient:
    """Reads, registrations, deregistrations and heartbeats at many intervals.

    They run as long as the ``with`` block. Afterwards `check` judges.
    """

    def __init__(
        self, pick: Pick, urls: Iterable[str], *, number: int | None = None
    ) -> None:
        """``urls``: all replicas, which have the lists before the first read.

        ``number``: must differ from that of clients in other processes.
        """
        self.acknowledged_s: list[float] = []
        self._pick = pick
        self._urls = list(urls)
        number = next(_numbers) if number is None else number
        self._name = f"strict{number}"
        self._network = f"10.{100 + number}"
        self._steady: set[str] = set()
        # By service, what its writer has registered and not removed.
        self._registered: dict[str, deque[str]] = {}
        self._readers: list[KeptConnection] = []
        self._writers: list[KeptConnection] = []
        self._over = threading.Event()
        self._threads: list[threading.Thread] = []

    def __enter__(self) -> Self:
        beating = [self._add(n, TTL_S) for n in range(len(HEARTBEAT_EACH_S))]
        lasting = [self._add(100 + n, 0) for n in range(STEADY)]
        self._steady = {*beating, *lasting}
        wait_listed(self._urls, self._name, self._steady)
        for each_s in READ_EACH_S:
            self._run(self._readers, each_s, self._read)
        for each_s, service_id in zip(HEARTBEAT_EACH_S, beating, strict=True):
            beat = f"/heartbeat/{service_id}"
            self._run(self._writers, each_s, partial(self._post, path=beat))
        for number, each_s in enumerate(WRITE_EACH_S):
            self._run(self._writers, each_s, self._writer(number))
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self._over.set()
        for thread in self._threads:
            thread.join(2 * ANSWER_S)
            assert not thread.is_alive(), "a request does not end"

    def wait_used(self) -> None:
        """Wait until every connection was used again."""
        self._over.wait(SLOWEST_S + 0.2)

    def check(self, urls: Iterable[str]) -> str:
        """No request failed, and nothing acknowledged is lost. Return the counts."""
        counts = f"{self._failures(self._readers, 'reads')}, "
        counts += self._failures(self._writers, "writes")
        for url in urls:
            for name, ids in self._registered.items():
                wait_listed([url], name, set(ids))
        return counts

    def _failures(self, connections: list[KeptConnection], what: str) -> str:
        failures = [failure for c in connections for failure in c.failures]
        asked = sum(connection.asked for connection in connections)
        counts = f"{len(failures)} of {asked} {what} failed"
        first = sorted(failures, key=lambda failure: failure.at_s)[:SHOWN]
        assert not first, "\n".join([counts, *map(str, first)])
        assert all(connection.asked > 1 for connection in connections)
        return counts

    # -- the threads

    def _run(
        self,
        connections: list[KeptConnection],
        each_s: float,
        act: Callable[[KeptConnection], object],
    ) -> None:
        connection = KeptConnection(self._pick)
        connections.append(connection)

        def run() -> None:
            due_s = time.monotonic()
            while not self._over.wait(max(due_s - time.monotonic(), 0.0)):
                # What was missed while waiting is not made up for.
                due_s = time.monotonic() + each_s
                act(connection)
            connection.close()

        self._threads.append(threading.Thread(target=run, name="strict client"))

    def _read(self, connection: KeptConnection) -> None:
        began_s, path = time.monotonic(), f"/services/{self._name}"
        found = connection.ask("GET", path).get("instances")
        if isinstance(found, list):
            ids = {str(instance["service_id"]) for instance in found}
            if ids != self._steady:
                wrong = f"{len(ids)} of {len(self._steady)} instances are listed"
                connection.fail(began_s, f"GET {path}", wrong)

    def _post(
        self, connection: KeptConnection, path: str, body: object = None
    ) -> dict[str, object]:
        answer = connection.ask("POST", path, body)
        if answer:
            self.acknowledged_s.append(time.monotonic())
        return answer

    def _writer(self, number: int) -> Callable[[KeptConnection], None]:
        name = f"{self._name}-{number}"
        mine = self._registered.setdefault(name, deque())
        turns = count(1)

        def write(connection: KeptConnection) -> None:
            turn = next(turns)
            if turn % REMOVE_EACH == 0 and mine:
                if connection.ask("DELETE", f"/deregister/{mine[0]}"):
                    mine.popleft()
                    self.acknowledged_s.append(time.monotonic())
                return
            host = f"{self._network}.{turn >> 8}.{turn & 255}"
            body = {"name": name, "host": host, "port": 80 + number, "ttl_seconds": 0}
            answer = self._post(connection, "/register", body)
            if answer:
                mine.append(str(answer["service_id"]))

        return write

    def _add(self, number: int, ttl_seconds: int) -> str:
        host = f"{self._network}.0.{number}"
        url = self._urls[0]
        return register(url, self._name, host, 9000, ttl_seconds=ttl_seconds)
