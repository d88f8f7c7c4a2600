"""A reserved port is open to the test's own server, and to no other test."""

import socket
from contextlib import closing

from bench.launchers.ports import LOOPBACK, ReservedPorts


def test_a_port_with_udp_takes_a_server_and_no_second_claim():
    with closing(ReservedPorts()) as ours, closing(ReservedPorts()) as theirs:
        port = ours.take_with_udp()
        for _ in range(2):
            assert not theirs.claim(port)
            with (
                socket.create_server((LOOPBACK, port)),
                socket.socket(type=socket.SOCK_DGRAM) as udp,
            ):
                udp.bind((LOOPBACK, port))
