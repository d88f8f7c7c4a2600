"""The kernel's queue of connections counts as overload, and is kept short then."""

import socket
import struct
import sys
from contextlib import ExitStack

import pytest

from bench.fakes.clock import FakeClock
from bench.launchers.ports import LOOPBACK
from registry.http.connections.backlog import USUAL_LENGTH, Backlog
from registry.limits.overload import LONG_WAIT_S, Overload


def allowed(listener):
    info = listener.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 32)
    return struct.unpack_from("I", info, 28)[0]


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux tells the length")
def test_a_replica_that_accepts_too_slowly_shortens_its_backlog():
    overload, clock = Overload(), FakeClock()
    backlog = Backlog(overload, clock.now_s)
    (look,) = overload.queues
    with ExitStack() as stack:
        listener = socket.create_server((LOOPBACK, 0), backlog=USUAL_LENGTH)
        backlog.listeners.append(stack.enter_context(listener))
        assert look() == 0
        for _ in range(120):
            stack.enter_context(socket.create_connection(listener.getsockname()))
        backlog.accepted = 200
        clock.advance(1)
        assert look() > LONG_WAIT_S
        assert allowed(listener) == USUAL_LENGTH

        overload.is_present = True
        look()
        assert allowed(listener) == 100
        look()
        assert overload.has_refused

        overload.is_present = False
        look()
        assert allowed(listener) == USUAL_LENGTH
