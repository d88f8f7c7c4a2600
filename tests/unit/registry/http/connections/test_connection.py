"""Stuck connections, and the limit on open ones."""

import asyncio
import socket
import sys

import pytest

from registry.http.connections.connection import (
    ConnectionSettings,
)
from registry.http.connections.limits import (
    Connections,
    PendingConnection,
    RefusedConnection,
)
from registry.http.fast.fast_path import FastPath
from registry.http.fast.protocol import FastProtocol
from registry.limits.overload import Overload
from tests.support.api.surface import context_of
from tests.support.api.use_cases import UseCases
from tests.support.until import STEP_DEADLINE_S

LOOKS = 3


class FakeTransport(asyncio.Transport):
    """Holds as many unsent bytes as it is told to."""

    def __init__(self) -> None:
        super().__init__()
        self.unsent_bytes = 0
        self.socket: socket.socket | None = None
        self.aborts = 0
        self.closed = False

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        """Note it."""
        self.protocol = protocol

    def get_write_buffer_size(self) -> int:
        """As told."""
        return self.unsent_bytes

    def get_extra_info(self, name: str, default: object = None) -> object:
        """Only that one thing."""
        return self.socket if name == "socket" else default

    def abort(self) -> None:
        """Note it."""
        self.aborts += 1

    def close(self) -> None:
        """Note it; a real one waits for its unsent bytes."""
        self.closed = True

    def is_closing(self) -> bool:
        return self.closed


class Stage:
    """Connections without sockets."""

    def __init__(self, *, most: int = 10) -> None:
        context = context_of(UseCases())
        self.counts = context.metrics.counts
        self.overload = Overload()
        self.connections = Connections(
            overload=self.overload,
            max_connections=most,
            stuck_s=30.0,
            counters=context.metrics,
        )
        settings = ConnectionSettings(
            node_id="a",
            manager=None,
            loop=asyncio.get_running_loop(),
            observer=context.metrics,
            body_follows_s=0.0,
            keep_alive_s=75.0,
            on_closed=self.connections.remove,
            now_s=asyncio.get_running_loop().time,
            has_leader=lambda: True,
        )
        self._make = lambda: FastProtocol(settings, FastPath(context, (), None))

    def admit(self) -> PendingConnection | RefusedConnection:
        """Let a client connect."""
        return self.connections.admit(self._make)

    def connect(self) -> tuple[FastProtocol, FakeTransport]:
        """Let a client connect that must get a place."""
        arriving = self.admit()
        assert isinstance(arriving, PendingConnection)
        transport = FakeTransport()
        arriving.connection_made(transport)
        assert isinstance(transport.protocol, FastProtocol)
        return transport.protocol, transport


async def test_a_client_that_reads_nothing_is_cut_off() -> None:
    stage = Stage()
    connection, transport = stage.connect()
    transport.unsent_bytes = 100

    for _ in range(LOOKS):
        stage.connections.watch()
    assert transport.aborts == 0
    stage.connections.watch()

    assert transport.aborts == 1
    connection.connection_lost(None)


async def test_a_slow_client_is_not_cut_off() -> None:
    stage = Stage()
    connection, transport = stage.connect()

    for unsent_bytes in (100, 100, 100, 99, 99, 99, 0, 99, 99, 99, 0, 0, 0, 0):
        transport.unsent_bytes = unsent_bytes
        stage.connections.watch()

    assert transport.aborts == 0
    connection.connection_lost(None)


@pytest.mark.skipif(sys.platform != "linux", reason="needs TCP_INFO of Linux")
async def test_a_client_that_reads_is_not_cut_off_while_more_is_sent() -> None:
    stage = Stage()
    connection, transport = stage.connect()
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        socket.create_connection(listener.getsockname()) as client,
    ):
        client.settimeout(STEP_DEADLINE_S)
        ours, _ = listener.accept()
        with ours:
            transport.socket, transport.unsent_bytes = ours, 100
            for _ in range(3 * LOOKS):
                ours.sendall(b"x")
                client.sendall(client.recv(1))  # with it, that this has arrived
                ours.recv(1)
                stage.connections.watch()
            assert transport.aborts == 0
            for _ in range(LOOKS):
                stage.connections.watch()

    assert transport.aborts == 1
    connection.connection_lost(None)


async def test_a_closing_connection_is_checked_too() -> None:
    stage = Stage()
    connection, transport = stage.connect()
    transport.unsent_bytes = 100
    connection.close()
    assert transport.closed

    for _ in range(LOOKS + 1):
        stage.connections.watch()

    assert transport.aborts == 1
    connection.connection_lost(None)


async def test_a_connection_counts_from_its_start_to_its_end() -> None:
    stage = Stage(most=2)
    first, _ = stage.connect()
    second = stage.admit()

    refused = stage.admit()
    first.connection_lost(None)

    assert isinstance(refused, RefusedConnection)
    assert stage.counts["registry_connections_refused_total"][()] == 1
    assert isinstance(stage.admit(), PendingConnection)
    assert second is not None


async def test_a_failed_handshake_does_not_count() -> None:
    stage = Stage(most=1)
    arriving = stage.admit()
    assert isinstance(arriving, PendingConnection)
    del arriving

    assert isinstance(stage.admit(), PendingConnection)


async def test_a_connection_beyond_the_limit_is_closed() -> None:
    transport = FakeTransport()

    RefusedConnection().connection_made(transport)

    assert transport.aborts == 1


async def test_the_stop_waits_for_the_last_connection() -> None:
    stage = Stage()
    connection, _ = stage.connect()
    waiting = asyncio.create_task(stage.connections.all_closed())
    await asyncio.sleep(0)
    assert not waiting.done()

    connection.connection_lost(None)

    await waiting


async def test_a_handshake_that_ends_during_the_stop_is_refused() -> None:
    stage, transport = Stage(), FakeTransport()
    arriving = stage.admit()
    assert isinstance(arriving, PendingConnection)
    stage.connections.begin_stop(stuck_s=1.0)

    arriving.connection_made(transport)

    assert transport.aborts == 1
    await stage.connections.all_closed()
    stage.connections.close()
