"""The patterns accept common names, and nothing that changes a path or a URL."""

import re

import pytest

from registry.state.catalog import limits


@pytest.mark.parametrize(
    "name",
    ["my-service", "service-registry", "API_v2", "a", "orders.eu:blue~1", "x" * 255],
)
def test_common_service_names_are_valid(name: str) -> None:
    assert re.fullmatch(limits.NAME_PATTERN, name)


@pytest.mark.parametrize(
    "name", ["", ".", "..", "a/b", "a b", "a\n", "-a", "x" * 256, "ä", "a%2Fb"]
)
def test_names_that_would_change_a_path_are_invalid(name: str) -> None:
    assert not re.fullmatch(limits.NAME_PATTERN, name)


@pytest.mark.parametrize(
    "host", ["my-service", "10.0.0.1", "a_b.c", "fe80::1%eth0", "[::1]", "x" * 253]
)
def test_common_hosts_are_valid(host: str) -> None:
    assert re.fullmatch(limits.HOST_PATTERN, host)


@pytest.mark.parametrize(
    "host", ["", "a b", "a/b", "user@host", "a?b", "a#b", "a\\b", "x" * 254, "a\n"]
)
def test_hosts_that_would_change_a_url_are_invalid(host: str) -> None:
    assert not re.fullmatch(limits.HOST_PATTERN, host)


@pytest.mark.parametrize("service_id", ["", ".", "..", "a/b", "x" * 129, "a\n"])
def test_ids_that_would_change_a_path_are_invalid(service_id: str) -> None:
    assert not re.fullmatch(limits.SERVICE_ID_PATTERN, service_id)
