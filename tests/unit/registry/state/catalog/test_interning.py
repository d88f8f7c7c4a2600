"""Equal values are shared, and the encoded catalog stays the same (I1)."""

import sys

import msgspec
import pytest

from registry.model import Check, MetadataValue, Registration, Transition
from registry.state.catalog.commands import SCHEMA
from registry.state.catalog.interning import (
    MAX_SHARED_BYTES,
    share,
    share_lease,
    share_transition,
    shared_check,
    shared_metadata,
    shared_tags,
)
from registry.state.catalog.records import Lease
from tests.support.catalog_driver import T0_MS, CatalogDriver

POSITION = 5_000 << 8
_encode = msgspec.msgpack.encode


def registration(number: int = 1) -> Registration:
    """Return a registration from a decoder, which shares no object."""
    fields = {
        "service_id": f"id-{number}",
        "name": "web",
        "host": "10.0.0.1",
        "port": 8080,
        "generation": POSITION,
        "registered_at_ms": T0_MS,
        "ttl_seconds": 15.5,
        "health_endpoint": "/health",
        "metadata": {"region": "eu", "weight": 3, "is_spot": True},
        "tags": ["blue", "fast"],
        "zone": "a",
        "version": "1.2.3",
        "check": {"kind": "tcp", "interval_seconds": 2.5},
    }
    return msgspec.msgpack.decode(_encode(fields), type=Registration)


def lease() -> Lease:
    """Return the lease of such a registration, also from a decoder."""
    made = Lease(registration(), POSITION, T0_MS, 300)
    return msgspec.msgpack.decode(_encode(made), type=Lease)


def test_two_registrations_share_what_is_equal() -> None:
    one, other = share(registration(1)), share(registration(2))

    for field in (
        "name",
        "host",
        "ttl_seconds",
        "health_endpoint",
        "metadata",
        "tags",
        "zone",
        "version",
        "check",
    ):
        assert getattr(one, field) is getattr(other, field), field


def test_empty_metadata_is_shared() -> None:
    one, other = (msgspec.structs.replace(registration(), metadata={}) for _ in "ab")

    assert share(one).metadata is share(other).metadata


def test_a_shared_registration_is_encoded_the_same() -> None:
    assert _encode(share(registration())) == _encode(registration())


@pytest.mark.parametrize(
    "metadata",
    [
        {"a": 1, "b": 2},
        {"b": 2, "a": 1},
        {"a": 1.0, "b": 2},
        {"a": True, "b": 2},
        {"a": "1", "b": 2},
        {"a": 0.0, "b": 2},
        {"a": -0.0, "b": 2},
        {"a": 2**64 - 1, "b": -(2**63)},
    ],
)
def test_metadata_keeps_its_types_and_its_order(
    metadata: dict[str, MetadataValue],
) -> None:
    for _ in range(2):
        assert _encode(shared_metadata(metadata)) == _encode(metadata)


def test_different_checks_stay_different() -> None:
    checks = [Check(kind="tcp"), Check(kind="tcp", failures=3), Check(path="/x")]
    shared = [
        share(msgspec.structs.replace(registration(), check=check)).check
        for check in checks
    ]

    assert shared == checks


def test_a_lease_shares_the_times_of_its_registration() -> None:
    shared = share_lease(lease())

    assert shared == lease()
    assert shared.renewed_at is shared.registration.generation
    assert shared.heartbeat_ms is shared.registration.registered_at_ms


def test_a_renewed_lease_keeps_its_own_times() -> None:
    renewed = Lease(registration(), POSITION + 256, T0_MS + 1, 300)

    assert share_lease(renewed) == Lease(registration(), POSITION + 256, T0_MS + 1, 300)


@pytest.mark.parametrize("behind", [None, share_lease(lease())])
def test_a_shared_transition_is_encoded_the_same(behind: Lease | None) -> None:
    for position, at_ms, host in (
        (POSITION, T0_MS, "10.0.0.1"),
        (POSITION + 1, T0_MS + 1, "10.0.0.2"),
    ):
        made = Transition(
            position,
            at_ms,
            registration().service_id,
            host,
            8080,
            "",
            "healthy",
            "registered",
        )
        decoded = msgspec.msgpack.decode(_encode(made), type=Transition)

        assert _encode(share_transition(decoded, behind)) == _encode(made)


def test_a_check_is_encoded_as_it_was_sent() -> None:
    sent = msgspec.msgpack.decode(_encode({"kind": "http"}), type=Check)
    default = Check()
    for check in (default, sent, default, sent):
        assert _encode(shared_check(check)) == _encode(check)


def test_large_values_are_not_shared() -> None:
    metadata: dict[str, MetadataValue] = {"a": "x" * MAX_SHARED_BYTES}
    tags = tuple("x" * 60 + str(n) for n in range(10))
    large = Check(path="/" + "x" * MAX_SHARED_BYTES)

    assert shared_tags(tags) is not shared_tags(tags)
    assert shared_check(large) is large
    assert shared_metadata(metadata) is metadata


def test_equal_strings_are_one_object() -> None:
    log = CatalogDriver()
    log.register("a", host="web-1", tags=("blue",))
    log.register("b", host="web-1", port=9, tags=("blue",))
    one, other = (i.registration for i in log.instances())

    assert one.name is other.name
    assert one.host is other.host
    assert one.tags[0] is other.tags[0]


def test_invented_names_stay_out_of_the_table_of_interned_strings() -> None:
    log = CatalogDriver()
    log.machine.agreed(SCHEMA)
    log.register("first", name="job")
    before = sys.getunicodeinternedsize()

    for number in range(300):
        log.register(f"id-{number}", name=f"job-{number}")
        (log.expire if number % 2 else log.deregister)(f"id-{number}")

    assert len(log.catalog.vacated_addresses.entries) >= 150
    assert sys.getunicodeinternedsize() - before < 30


def test_a_registration_outside_the_fast_path_shares_the_name_of_its_service() -> None:
    log = CatalogDriver()
    log.register("a")
    log.register("b", port=9, exclusive=True)
    one, other = (i.registration for i in log.instances())

    assert one.name is other.name
