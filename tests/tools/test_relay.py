"""The relays of the process bed carry only the links that they stand for."""

import socket

import pytest

from bench.launchers.ports import LOOPBACK
from cluster.transport.framing import framed
from cluster.transport.wire import Mode, Offer
from tests.programs.chaos.beds.relay import Relays


@pytest.mark.parametrize(("initiator", "arrives"), [("a", True), ("c", False)])
def test_a_replica_cannot_use_the_relay_of_another(initiator, arrives):
    offer = framed(Offer(Mode.NONE, initiator, "b").encode())
    with (
        socket.create_server((LOOPBACK, 0)) as b,
        Relays({"a": 1, "b": b.getsockname()[1], "c": 1}) as relays,
        socket.create_connection((LOOPBACK, relays.port("a", "b")), 10.0) as dialled,
    ):
        dialled.sendall(offer)
        b.settimeout(10.0)
        with b.accept()[0] as accepted:
            accepted.settimeout(10.0)
            assert accepted.recv(1024) == (offer if arrives else b"")
