"""Peers that come and go while the links are up, and one that has moved."""

import asyncio
import contextlib
import socket
from collections.abc import AsyncIterator, Iterator
from dataclasses import replace

import pytest

from bench.launchers.ports import reserved_port
from cluster.status import Trouble
from cluster.transport import race
from cluster.transport.addresses import Resolved, Resolver, literal
from cluster.transport.settings import Address, NoSecurity
from tests.integration.cluster.transport.replicas import (
    LIMITS,
    NOWHERE,
    Replica,
    Run,
    meshed,
    replicas,
    until,
)

OPEN = NoSecurity()
# So patient that a test fails if it waits for a look-up or a connection to end.
PATIENT = replace(LIMITS, connect_s=600.0, resolve_s=600.0)


def test_a_peer_that_is_added_is_dialled_and_one_that_is_forgotten_is_not(
    run: Run,
) -> None:
    async def scenario() -> None:
        async with replicas("ab") as (a, b):
            await meshed([a, b])
            new = Replica("c", {"a": ("127.0.0.1", a.links.port)}, OPEN, LIMITS)
            await new.links.start(new)
            a.links.reach("c", f"127.0.0.1:{new.links.port}")
            await until(lambda: a.connected == {"b", "c"} and new.connected == {"a"})
            a.links.forget("c")
            await until(lambda: a.connected == {"b"} and new.breaks == 1)
            dials = a.links.stats().dials
            # It still dials us, and whether it is let in is for the judge of hellos.
            await until(lambda: new.connected == {"a"})
            assert a.links.stats().dials == dials
            assert a.connected == {"b"}
            assert (a.breaks, b.breaks) == (1, 0)
            await new.links.close()

    run(scenario())


def test_a_peer_is_found_at_its_new_or_its_configured_address(
    run: Run,
) -> None:
    async def scenario() -> None:
        async with replicas("ab") as (a, b):
            await meshed([a, b])
            a.links.reach("b", f"127.0.0.1:{NOWHERE[1]}")
            a.links.drop("b")
            await until(lambda: a.breaks == 1)
            await meshed([a, b])
            real, a.peers["b"] = a.peers["b"], NOWHERE
            a.links.reach("b", f"{real[0]}:{real[1]}")
            a.links.drop("b")
            await until(lambda: a.breaks == 2)
            await meshed([a, b])

    run(scenario())


@contextlib.contextmanager
def silent_port(host: str, port: int) -> Iterator[None]:
    """Answer no connection there, as at an address that nobody has any more."""
    with socket.socket() as hole, socket.socket() as filler:
        hole.bind((host, port))
        hole.listen(0)
        filler.setblocking(False)
        filler.connect_ex((host, port))
        yield


async def never_resolved(_: Resolver, address: Address) -> list[Resolved]:
    """Be a resolver that does not answer for names."""
    known = literal(*address)
    if known is None:
        await asyncio.Event().wait()
    return [] if known is None else [known]


@pytest.mark.parametrize("name_hangs", [False, True], ids=["connect", "look-up"])
def test_moved_peer_is_dialled_where_it_connected_from_while_its_name_hangs(
    run: Run, monkeypatch: pytest.MonkeyPatch, *, name_hangs: bool
) -> None:
    if name_hangs:
        monkeypatch.setattr(Resolver, "resolve", never_resolved)

    async def scenario() -> None:
        port = reserved_port()
        with silent_port("127.0.0.9", port):
            where = "gone.example" if name_hangs else "127.0.0.9"
            a = Replica("a", {"b": (where, port)}, OPEN, PATIENT)
            await a.links.start(a)
            await asyncio.sleep(0.05)
            peers = {"a": ("127.0.0.1", a.links.port)}
            b = Replica("b", peers, OPEN, PATIENT, ("127.0.0.1", port))
            await b.links.start(b)
            await meshed([a, b])
            assert a.links.peer_addresses() == {"b": f"127.0.0.1:{port}"}
            assert a.problems == []
            await a.links.close()
            await b.links.close()

    run(scenario())


def test_replicas_that_both_moved_find_each_other_where_a_third_one_reaches_them(
    run: Run,
) -> None:
    async def scenario() -> None:
        async with replicas("ab") as (a, b):
            await meshed([a, b])
            c = Replica("c", {"b": NOWHERE}, OPEN, LIMITS)
            await c.links.start(c)
            c.links.hint("b", "nonsense")
            c.links.hint("b", a.links.peer_addresses()["b"])
            await until(lambda: c.connected == {"b"})
            await c.links.close()

    run(scenario())


def test_address_where_another_replica_listens_is_not_dialled_again(run: Run) -> None:
    async def scenario() -> None:
        async with replicas("ab") as (a, b):
            await meshed([a, b])
            c = Replica("c", {"x": NOWHERE}, OPEN, LIMITS)
            await c.links.start(c)
            c.links.hint("x", f"127.0.0.1:{a.links.port}")
            await until(lambda: a.refused("other_node") == 1)
            dials = c.links.stats().dials
            await until(lambda: c.links.stats().dials > dials + 3)
            assert a.refused("other_node") == 1
            assert c.links.problems() == {
                "x": Trouble(f"127.0.0.1:{NOWHERE[1]}: connection refused")
            }
            await c.links.close()

    run(scenario())


class KnowsOneProcess(Replica):
    """A replica for which a second hello of a peer means that the first one's process
    has ended.
    """

    def on_hello(self, peer: str, hello: bytes) -> str | None:
        if peer in self.connected:
            self.links.drop(peer)
        return super().on_hello(peer, hello)


def test_peer_whose_former_process_vanished_is_dialled_at_once(run: Run) -> None:
    async def scenario() -> None:
        port = reserved_port()
        former = Replica("b", {}, OPEN, LIMITS, ("127.0.0.5", port))
        await former.links.start(former)
        # It would not dial by itself again within this test.
        limits = replace(PATIENT, retry_min_s=600.0, retry_max_s=600.0)
        a = KnowsOneProcess("a", {"b": ("127.0.0.5", port)}, OPEN, limits)
        await a.links.start(a)
        await until(lambda: a.connected == {"b"})
        assert former.links._listener is not None
        await former.links._listener.close()  # its connections stay, as after a cut
        peers = {"a": ("127.0.0.1", a.links.port)}
        b = Replica("b", peers, OPEN, LIMITS, ("127.0.0.1", port))
        await b.links.start(b)
        await until(lambda: a.breaks == 1 and a.connected == {"b"})
        assert a.links.peer_addresses() == {"b": f"127.0.0.1:{port}"}
        for replica in (a, b, former):
            await replica.links.close()

    run(scenario())


@contextlib.asynccontextmanager
async def slow_way(host: str, port: int, to: int) -> AsyncIterator[asyncio.Event]:
    """Lead to a port on loopback; answers from there wait for the event."""
    opened = asyncio.Event()

    async def carry(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError):
            while data := await reader.read(65_536):
                writer.write(data)
        writer.close()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        back, forth = await asyncio.open_connection("127.0.0.1", to)
        there = asyncio.create_task(carry(reader, forth))
        await opened.wait()
        await carry(back, writer)
        await there

    server = await asyncio.start_server(serve, host, port)
    try:
        yield opened
    finally:
        server.close()


def test_two_addresses_of_one_peer_make_one_connection(run: Run) -> None:
    async def scenario() -> None:
        b = Replica("b", {}, OPEN, LIMITS)
        await b.links.start(b)
        port = b.links.port
        async with slow_way("127.0.0.9", port, port) as opened:
            a = Replica("a", {"b": ("127.0.0.9", port)}, OPEN, LIMITS)
            a.links._book.hint("b", f"127.0.0.1:{port}")
            await a.links.start(a)
            await until(lambda: a.connected == {"b"})
            opened.set()
            await until(lambda: b.links.stats().unauthenticated == 0)
            assert a.links.peer_addresses() == {"b": f"127.0.0.1:{port}"}
            assert (b.links.stats().links_made, a.breaks) == (1, 0)
            await a.links.close()
            await b.links.close()

    run(scenario())


def test_host_that_a_peer_connects_from_is_not_dialled_while_its_name_works(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(race, "NEXT_ATTEMPT_S", 600.0)

    async def scenario() -> None:
        gateway = Replica("x", {}, OPEN, LIMITS)
        await gateway.links.start(gateway)
        port = gateway.links.port
        peers: dict[str, Address] = {"b": ("127.0.0.9", port)}
        a = Replica("a", peers, OPEN, LIMITS)
        await a.links.start(a)
        # It connects from 127.0.0.1, as all do here, where another replica listens.
        there = {"a": ("127.0.0.1", a.links.port)}
        b = Replica("b", there, OPEN, LIMITS, ("127.0.0.9", port))
        await b.links.start(b)
        await meshed([a, b])
        for breaks in (1, 2, 3):
            a.links.drop("b")
            await until(lambda breaks=breaks: a.breaks == breaks)  # type: ignore[misc]
            await meshed([a, b])
        assert gateway.rejected == []
        for replica in (a, b, gateway):
            await replica.links.close()

    run(scenario())
