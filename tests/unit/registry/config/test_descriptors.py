"""The limit of open files: raised as far as allowed, and shared with a reserve."""

import resource

import pytest

from registry.health.scheduler import MAX_AT_ONCE
from registry.health.second_opinion import LEAST_OPEN
from registry.http.connections.open_files import (
    MAX_DESCRIPTORS,
    RESERVED_DESCRIPTORS,
    connections_allowed,
    for_checks,
    raise_limit,
)
from registry.node.leader_duties import NEW_SHARE, SILENT_SHARE
from registry.state.catalog.limits import with_reserve

ANY = resource.RLIM_INFINITY


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ((1024, 4096), (4096, 4096)),
        ((1024, ANY), (MAX_DESCRIPTORS, ANY)),
        ((1024, MAX_DESCRIPTORS * 2), (MAX_DESCRIPTORS, MAX_DESCRIPTORS * 2)),
        ((4096, 4096), None),
        ((ANY, ANY), None),
    ],
)
def test_the_soft_limit_is_raised_to_the_hard_one(
    before: tuple[int, int], after: tuple[int, int] | None
) -> None:
    written: list[tuple[int, int]] = []

    assert raise_limit(lambda: before, written.append) == ""
    assert written == ([] if after is None else [after])


def test_reason_is_returned_if_the_limit_cannot_be_raised() -> None:
    def forbidden(limit: tuple[int, int]) -> None:
        raise ValueError("not allowed")

    assert raise_limit(lambda: (1, 2), forbidden) == "not allowed"


def test_clients_get_the_descriptors_that_log_and_checks_leave() -> None:
    assert connections_allowed(1024) == 576
    assert connections_allowed(256) == 64
    assert connections_allowed(100) == 18
    assert connections_allowed(50) == 1
    assert connections_allowed(ANY) == MAX_DESCRIPTORS - 256 - 4096


@pytest.mark.parametrize("limit", [512, 1024, 4096, 20_000, 1_048_576])
def test_shares_add_up_to_the_limit(limit: int) -> None:
    shares = (connections_allowed(limit), for_checks(limit), RESERVED_DESCRIPTORS)

    assert sum(shares) == limit
    assert shares[0] == max(shares) or limit == 512


def test_all_checks_at_once_find_descriptors() -> None:
    of_ports = MAX_AT_ONCE // NEW_SHARE + MAX_AT_ONCE // SILENT_SHARE + LEAST_OPEN

    assert for_checks(20_000) >= MAX_AT_ONCE + of_ports


def test_reserve_of_checks_finds_descriptors() -> None:
    # A leader probes the copies of silent syncs; a follower gives opinions about them.
    of_ports = MAX_AT_ONCE // NEW_SHARE + max(MAX_AT_ONCE // SILENT_SHARE, LEAST_OPEN)

    assert for_checks(20_000) >= with_reserve(MAX_AT_ONCE) + of_ports
