"""Ids that we choose are random UUIDs like any other."""

from itertools import islice
from uuid import RFC_4122, UUID

from registry.discovery.registration.registrar import service_ids

# More than are made at once.
MANY = 1_000


def test_each_is_a_random_uuid_as_clients_would_write_it() -> None:
    ids = list(islice(service_ids(), MANY))

    assert [str(UUID(one)) for one in ids] == ids
    assert {(UUID(one).version, UUID(one).variant) for one in ids} == {(4, RFC_4122)}


def test_no_two_are_equal() -> None:
    ids = [*islice(service_ids(), MANY), *islice(service_ids(), MANY)]

    assert len(set(ids)) == 2 * MANY


def test_every_digit_that_is_random_takes_every_value() -> None:
    seen = [set(digits) for digits in zip(*islice(service_ids(), MANY), strict=True)]

    assert [len(digits) for digits in seen] == [
        1 if place in (8, 13, 14, 18, 23) else 4 if place == 19 else 16
        for place in range(36)
    ]
