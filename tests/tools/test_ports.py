"""A reserved port is open to the test's own server, and to no other test."""

import socket
from contextlib import closing

import pytest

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


def test_a_port_refuses_connections_before_and_after_its_server():
    with closing(ReservedPorts()) as ours, closing(ReservedPorts()) as theirs:
        address = LOOPBACK, ours.take()
        for _ in range(2):
            assert not theirs.claim(address[1])
            with pytest.raises(ConnectionRefusedError):
                socket.create_connection(address)
            with socket.create_server(address):
                socket.create_connection(address).close()
