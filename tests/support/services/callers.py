"""Clients that pick an instance at a replica, call it, and report the outcome.

Each is a thread with a replica and an address of its own: a reporter is believed by
where it asks from, and all of 127.0.0.0/8 is ours.
"""

import http.client
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass

import orjson

from bench.launchers.http import Reply
from bench.launchers.waiting import wait_until
from tests.support.processes.background import Background

# A caller's patience with a service: it waits as well when this machine is busy.
CALL_S = 1.0
ASK_S = 2.0
EVERY_S = 0.02


@dataclass(frozen=True, slots=True)
class Call:
    """One call, from its pick to the report of it. Times are monotonic."""

    picked_s: float
    address: str
    is_trial: bool
    outcome: str
    # What the report was answered; empty: it was not, or not sent.
    told: dict[str, object]
    told_s: float


class Link:
    """A kept connection to one replica, from an address of our own."""

    def __init__(self, url: str, source: str) -> None:
        self.url = url
        host, _, port = url.removeprefix("http://").partition(":")
        self._connection = http.client.HTTPConnection(
            host, int(port), timeout=ASK_S, source_address=(source, 0)
        )

    def ask(self, path: str, *, body: object = None) -> Reply | None:
        """GET, or POST a body; None when there is no answer."""
        method = "GET" if body is None else "POST"
        data = None if body is None else orjson.dumps(body)
        try:
            self._connection.request(method, path, body=data)
            with self._connection.getresponse() as answer:
                return Reply(answer.status, answer.read())
        except OSError, http.client.HTTPException:
            self._connection.close()
            return None

    def close(self) -> None:
        """Close it."""
        self._connection.close()


class Caller(Background):
    """Calls a service all the while; picks at the first url, reports at ``report_to``.

    A caller without an answer from its replica goes on with the next url.
    """

    def __init__(
        self,
        urls: list[str],
        service: str,
        *,
        source: str,
        report_to: str = "",
        lease_ms: int = 2_000,
    ) -> None:
        super().__init__(f"caller {source}")
        self.calls: list[Call] = []
        # Answers to picks and reports that were neither 200 nor 202.
        self.refused: list[Reply] = []
        # That have ended, with or without a pick.
        self.rounds = 0
        self._path = f"/route/{service}?lease=1&lease_ms={lease_ms}"
        self._links = [Link(url, source) for url in urls]
        self._report_to = Link(report_to, source) if report_to else None

    def run(self) -> None:
        """See Background."""
        while not self.is_over:
            self._round()
            self.rounds += 1
            self.pause(EVERY_S)
        for link in (*self._links, self._report_to):
            if link is not None:
                link.close()

    def to(self, address: str) -> list[Call]:
        """Return the calls to one address, the first one first."""
        return [call for call in list(self.calls) if call.address == address]

    def _round(self) -> None:
        picked_s = time.monotonic()
        picked = self._links[0].ask(self._path)
        if picked is None:
            self._links.append(self._links.pop(0))
            return
        if picked.status != 200:
            self.refused.append(picked)
            return
        instance, is_trial = picked["instance"], "trial" in picked.json
        assert isinstance(instance, dict)
        host, port = instance["host"], instance["port"]
        report: dict[str, object] = {"pick": picked["pick"], **call(host, port)}
        told = (self._report_to or self._links[0]).ask("/report", body=report)
        if told is not None and told.status != 202:
            self.refused.append(told)
        self.calls.append(
            Call(
                picked_s,
                f"{host}:{port}",
                is_trial,
                str(report["outcome"]),
                told.json if told is not None else {},
                time.monotonic(),
            )
        )


def call(host: str, port: int) -> dict[str, object]:
    """Call a service on a new connection; return how it went, as a report has it."""
    began_s = time.monotonic()
    connection = http.client.HTTPConnection(host, port, timeout=CALL_S)
    told: dict[str, object] = {}
    try:
        connection.request("GET", "/work")
        with connection.getresponse() as answer:
            status = answer.status
        told = {"outcome": "success" if status < 500 else "error", "status": status}
    except ConnectionRefusedError:
        told = {"outcome": "connect_error"}
    except TimeoutError:
        told = {"outcome": "timeout"}
    except OSError, http.client.HTTPException:
        told = {"outcome": "reset"}
    finally:
        connection.close()
    return {**told, "latency_ms": round(1_000 * (time.monotonic() - began_s), 3)}


class Callers:
    """Some that run."""

    def __init__(self, running: list[Caller]) -> None:
        self.running = running

    def __iter__(self) -> Iterator[Caller]:
        return iter(self.running)

    def to(self, address: str) -> list[Call]:
        """Return all calls to one address, in the order in which they were told of."""
        calls = [call for caller in self for call in caller.to(address)]
        return sorted(calls, key=lambda call: call.told_s)

    def trials(self, address: str) -> int:
        """Return how many trial calls to it have been reported."""
        return sum(call.is_trial for call in self.to(address))

    def wait_rounds(self, rounds: int = 2) -> None:
        """Wait until each has ended so many that began from now on, and one before."""
        ended = [caller.rounds for caller in self]
        wait_until(
            lambda: all(
                caller.rounds > before + rounds
                for caller, before in zip(self, ended, strict=True)
            ),
            "more calls of each caller",
        )

    def wait_picking(self, address: str) -> None:
        """Wait until the replica of each picks an address as it does any other."""
        seen = [len(caller.to(address)) for caller in self]
        wait_until(
            lambda: all(
                any(not call.is_trial for call in caller.to(address)[before:])
                for caller, before in zip(self, seen, strict=True)
            ),
            f"picks of {address} everywhere",
        )


@contextmanager
def callers(urls: list[str], service: str) -> Iterator[Callers]:
    """Run one for each replica, each with a source address of its own."""
    with ExitStack() as stack:
        yield Callers(
            [
                stack.enter_context(
                    Caller(
                        [*urls[at:], *urls[:at]], service, source=f"127.0.0.{at + 2}"
                    )
                )
                for at in range(len(urls))
            ]
        )
