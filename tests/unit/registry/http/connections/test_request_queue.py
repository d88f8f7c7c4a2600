"""Which requests wait, and for how long, when a replica is overloaded."""

import pytest

from registry.http.access.rules import RULES
from registry.http.connections.request_queue import (
    PRIORITIES,
    SHARES,
    Priority,
    priority_of,
)


def test_listings_are_refused_before_registrations_and_discovery_never() -> None:
    max_wait_s = {priority: share.max_wait_s for priority, share in SHARES.items()}

    assert max_wait_s[Priority.COSTLY] < max_wait_s[Priority.REGISTRATION]
    assert max_wait_s[Priority.REGISTRATION] < max_wait_s[Priority.FIRST]
    assert max_wait_s[Priority.FIRST] == float("inf")


def test_only_paths_of_the_api_have_a_priority() -> None:
    assert RULES.keys() >= PRIORITIES.keys()


@pytest.mark.parametrize(
    ("method", "path", "priority"),
    [
        ("GET", "/services/{service_name}", Priority.FIRST),
        ("POST", "/heartbeat/{service_id}", Priority.FIRST),
        ("GET", "/health", Priority.FIRST),
        ("POST", "/register", Priority.REGISTRATION),
        ("POST", "/report", Priority.BATCH),
        ("GET", "/events", Priority.WATCH),
        ("GET", "/services", Priority.COSTLY),
        ("HEAD", "/services", Priority.COSTLY),
        ("GET", None, Priority.COSTLY),
    ],
)
def test_the_priority_of_a_path(
    method: str, path: str | None, priority: Priority
) -> None:
    assert priority_of(method, path) is priority
