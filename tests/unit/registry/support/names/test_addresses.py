"""One address has one canonical text, however it is written."""

import ipaddress
from random import Random

import pytest

from registry.support.names.addresses import (
    canonical_host,
    host_port,
    is_loopback,
    is_wildcard,
    split_host_port,
)


@pytest.mark.parametrize(
    ("canonical", "spellings"),
    [
        (
            "fd00::a",
            "fd00::a FD00::A [fd00::a] [FD00::A] fd00:0:0::a "
            "fd00:0000:0000:0000:0000:0000:0000:000a fd00::0.0.0.10",
        ),
        (
            "10.0.0.7",
            "10.0.0.7 ::ffff:10.0.0.7 [::FFFF:10.0.0.7] ::ffff:a00:7 "
            "0:0:0:0:0:ffff:0a00:0007 ::ffff:10.0.0.7%eth0",
        ),
        ("shop-1.example.com", "shop-1.example.com Shop-1.Example.COM"),
        ("fe80::1%eth0", "fe80::1%eth0 [FE80:0::1%eth0]"),
        ("::", ":: [::] 0:0:0:0:0:0:0:0 ::0"),
    ],
)
def test_all_spellings_have_one_canonical_text(canonical: str, spellings: str) -> None:
    assert {canonical_host(each) for each in spellings.split()} == {canonical}


def test_different_addresses_stay_different() -> None:
    hosts = [
        "fe80::1%eth0", "fe80::1%ETH0", "fe80::1", "fd00::a", "fd00::a0", "10.0.0.7",
        "::10.0.0.7", "shop", "shop.", "a00:7::", "64:ff9b::10.0.0.7",
    ]  # fmt: skip

    assert len({canonical_host(each) for each in hosts}) == len(hosts)


def test_text_that_is_no_address_still_has_a_canonical_form() -> None:
    assert canonical_host("a:B:c") == "a:b:c"
    assert canonical_host("") == ""


def test_every_spelling_of_random_addresses_is_found() -> None:
    random = Random(1)
    for _ in range(2_000):
        number = random.getrandbits(128) & random.getrandbits(128)
        if random.random() < 0.5:  # Long runs of zeros.
            number &= random.getrandbits(32) << random.randrange(0, 96, 8)
        address = ipaddress.IPv6Address(number)
        groups = address.exploded.split(":")
        texts = [
            str(address),
            address.exploded.upper(),
            f"[{address}]",
            ":".join(f"{int(each, 16):X}" for each in groups),
        ]
        found = {canonical_host(text) for text in texts}
        assert len(found) == 1, texts
        (canonical,) = found
        assert canonical_host(canonical) == canonical
        parsed = ipaddress.ip_address(canonical)
        assert parsed in (address, address.ipv4_mapped)


@pytest.mark.parametrize(
    "host",
    [
        "0.0.0.0",
        "::",
        "[::]",
        "0:0:0:0:0:0:0:0",
        "::ffff:0.0.0.0",
        "0",
        "0x0",
        "000.000.000.000",
        "*",
        "+",
    ],
)
def test_wildcards(host: str) -> None:
    assert is_wildcard(host)


@pytest.mark.parametrize(
    "host", ["10.0.0.0", "::1", "0a", "0.0.0.1", "shop", "00ab", "::a"]
)
def test_addresses_of_one_machine_are_no_wildcards(host: str) -> None:
    assert not is_wildcard(host)


@pytest.mark.parametrize(
    "host",
    ["localhost", "LOCALHOST", "127.0.0.1", "127.8.0.1", "[::1]", "::ffff:127.0.0.1"],
)
def test_loopback(host: str) -> None:
    assert is_loopback(host)


@pytest.mark.parametrize(
    "host", ["127.example.com", "128.0.0.1", "::2", "my-localhost", "0.0.0.0"]
)
def test_what_may_be_another_machine_is_not_loopback(host: str) -> None:
    assert not is_loopback(host)


def test_host_and_port_are_written_as_in_a_url() -> None:
    assert host_port("fd00::a", 9000) == "[fd00::a]:9000"
    assert host_port("[fd00::a]", 9000) == "[fd00::a]:9000"
    assert host_port("10.0.0.7", 9000) == "10.0.0.7:9000"
    assert host_port("Shop", 80) == "Shop:80"


@pytest.mark.parametrize(
    ("text", "place"),
    [
        ("10.0.0.7:9000", ("10.0.0.7", 9000)),
        ("[FD00::A]:9000", ("[FD00::A]", 9000)),
        ("fd00::a:9000", ("fd00::a", 9000)),
        ("http://shop:80", ("shop", 80)),
        ("https://[fd00::a]:443/health?x=a:1", ("[fd00::a]", 443)),
    ],
)
def test_an_address_is_read_as_people_write_it(
    text: str, place: tuple[str, int]
) -> None:
    assert split_host_port(text) == place


@pytest.mark.parametrize(
    "text", ["", "shop", ":80", "shop:", "shop:http", "shop:+80", "shop:123456", "a:²"]
)
def test_what_is_no_address_with_a_port(text: str) -> None:
    assert split_host_port(text) is None
