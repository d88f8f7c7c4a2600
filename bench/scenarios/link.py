"""10,000 instances from another datacenter, 100 ms away: `link`."""

import asyncio
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from urllib.parse import urlsplit

from bench.launchers.http import ask
from bench.launchers.ports import LOOPBACK
from bench.launchers.sync import sync_process
from bench.launchers.waiting import wait_until
from bench.load.meter import cpu_s, peak_rss_mb
from bench.peers.ours import starting
from bench.runs.results import Figure, Outcome, cost, figure
from bench.scenarios import filling
from bench.scenarios.stage import Stage
from registry.state.catalog.syncs.syncs import REPORT_EACH_S

NAME = "link"
WORKLOAD = (
    "Three replicas have 10,000 instances of 2,000 services. A link copies them to "
    "three other replicas, over a round trip of 100 ms. Then it rests, and then single "
    "instances register."
)
ONE_WAY_S = 0.05
FIRST_COPY_S, CHANGE_MS = 10.0, 1000.0
DEADLINE_S = 120.0
# So that each change finds the link at rest.
BETWEEN_S = 0.3


def run(stage: Stage) -> Outcome:
    """Fill the source, start the link, and time its copies."""
    count, changes, intervals = (300, 3, 0) if stage.quick else (10_000, 50, 3)
    with starting(stage.folder / "e") as east, starting(stage.folder / "w") as west:
        east.wait_ready()
        west.wait_ready()
        stage.tell(f"registering {count:,} instances")
        filling.fill(west.urls, 0, count)
        here, there = (one.others(one.leader())[0].url for one in (east, west))
        with _far_away(there) as source:
            words = ("datacenter", "west", "--from", source, "--failover")
            stage.tell("copying")
            began_s = time.monotonic()
            log = stage.folder / "link.log"
            with sync_process(*words, "--url", here, log=log) as link:
                wait_until(
                    lambda: _copies(here) == count, "all copies", deadline_s=DEADLINE_S
                )
                first_s = time.monotonic() - began_s
                name = f"first copy of {count:,} instances, from the link's start"
                figures = [cost(name, first_s, "s", FIRST_COPY_S)]
                figures += _at_rest(here, intervals)
                numbers, pid = range(count, count + changes), link.process.pid
                figures += _changes(here, there, numbers, pid)
                peak_mb = peak_rss_mb(pid)
    figures.append(cost("peak memory of the link", peak_mb, "MB"))
    return Outcome(NAME, WORKLOAD, figures=tuple(figures))


def _copies(url: str) -> int:
    return sum(one["copies"] for one in ask(url, "/syncs")["syncs"])


def _at_rest(url: str, intervals: int) -> list[Figure]:
    if not intervals:
        return []
    time.sleep(REPORT_EACH_S)
    before = ask(url, "/syncs").index
    time.sleep(intervals * REPORT_EACH_S)
    entries = ask(url, "/syncs").index - before
    return [cost("log entries at rest, for each interval", entries / intervals, "")]


def _changes(here: str, there: str, numbers: range, pid: int) -> list[Figure]:
    taken_ms, before_s = [], cpu_s([pid])
    for number in numbers:
        time.sleep(BETWEEN_S)
        path = f"/services/{filling.service(0)}@west"
        index = ask(here, path).index
        began_s = time.monotonic()
        body = filling.body(number) | {"name": filling.service(0)}
        ask(there, "/register", method="POST", body=body)
        reply = ask(here, f"{path}?index={index}")
        taken_ms.append((time.monotonic() - began_s) * 1e3)
        if len(reply["instances"]) != filling.PER_SERVICE + len(taken_ms):
            raise RuntimeError("the list of the copies is wrong")
    name = "from a registration there to the list here"
    cpu_ms = (cpu_s([pid]) - before_s) * 1e3 / len(numbers)
    return [
        figure(name, taken_ms, "ms", floor=CHANGE_MS, better="lower"),
        cost("CPU of the link for each change", cpu_ms, "ms"),
    ]


@contextmanager
def _far_away(url: str) -> Iterator[str]:
    """Yield the URL of a relay that delays all bytes to a replica and from it."""
    loop = asyncio.new_event_loop()

    async def pass_on(reader: asyncio.StreamReader, to: asyncio.StreamWriter) -> None:
        with suppress(OSError):
            while data := await reader.read(2**20):
                loop.call_later(ONE_WAY_S, to.write, data)
        await asyncio.sleep(ONE_WAY_S)
        to.close()

    async def relay(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await asyncio.sleep(2 * ONE_WAY_S)  # The handshake.
        back, forth = await asyncio.open_connection(LOOPBACK, urlsplit(url).port)
        await asyncio.gather(pass_on(reader, forth), pass_on(back, writer))

    server = loop.run_until_complete(asyncio.start_server(relay, LOOPBACK, 0))
    thread = threading.Thread(target=loop.run_forever)
    thread.start()
    try:
        yield f"http://{LOOPBACK}:{server.sockets[0].getsockname()[1]}"
    finally:
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        server.close()
        if tasks := asyncio.all_tasks(loop):  # They end, as the link has gone.
            loop.run_until_complete(asyncio.wait(tasks, timeout=DEADLINE_S))
        loop.close()
