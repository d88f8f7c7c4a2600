"""Where a server takes connections is known without a connection."""

import socket
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from bench.launchers.ports import until_exit
from registry.client.presence.listeners import is_reached_at, listening_hosts

pytestmark = pytest.mark.skipif("sys.platform != 'linux'", reason="needs netlink")


@contextmanager
def listening(host: str, *, takes_both: bool = False) -> Iterator[int]:
    """Listen at a free port."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    with socket.create_server(
        (host, until_exit.take(host)), family=family, dualstack_ipv6=takes_both
    ) as server:
        yield server.getsockname()[1]


# Another program can have the same port at other addresses, so these are ignored.


@pytest.mark.parametrize(
    "host",
    [
        "127.0.0.1",
        "0.0.0.0",
        *(pytest.param(host, marks=pytest.mark.ipv6) for host in ("::1", "::")),
    ],
)
def test_addresses_of_a_server_are_known(host: str) -> None:
    with listening(host) as port:
        assert host in listening_hosts(port)
    assert host not in listening_hosts(port)


@pytest.mark.parametrize(
    ("listening_at", "reached_at"),
    [
        ("127.0.0.1", {"127.0.0.1"}),
        ("::1", {"::1"}),
        ("10.0.0.7", {"10.0.0.7"}),
        ("0.0.0.0", {"127.0.0.1", "10.0.0.7"}),
        ("::", {"::1", "fd00::7"}),
    ],
)
def test_server_is_reached_where_it_listens(
    listening_at: str, reached_at: set[str]
) -> None:
    hosts = ("127.0.0.1", "::1", "10.0.0.7", "fd00::7")
    assert {one for one in hosts if is_reached_at(one, {listening_at})} == reached_at


def test_server_can_take_ipv4_at_an_ipv6_address() -> None:
    with listening("::", takes_both=True) as port:
        assert is_reached_at("10.0.0.7", listening_hosts(port))
