"""`registry/support/parsing/spelling.py`: which known name another spelling means."""

import pytest

from registry.support.parsing.spelling import MAX_COMPARED_CHARS, Names

NAMES = Names(
    ("name", "port", "health_endpoint", "ttl_seconds", "metadata"),
    also={"healthCheckPath": "health_endpoint"},
)


@pytest.mark.parametrize(
    "spelling",
    [
        "health_endpoint",
        "healthEndpoint",
        "HealthEndpoint",
        "health-endpoint",
        "HEALTH_ENDPOINT",
        " health_endpoint ",
        "health_check_path",
    ],
)
def test_other_spelling_means_the_known_name(spelling: str) -> None:
    assert NAMES.meant(spelling) == "health_endpoint"


@pytest.mark.parametrize(
    "other", ["", "_", "healthEndpont", "health endpoint", "names"]
)
def test_other_letters_are_another_name(other: str) -> None:
    assert NAMES.meant(other) is None


@pytest.mark.parametrize(
    ("mistyped", "meant"),
    [
        ("healthEndpont", "health_endpoint"),
        ("endpoint", "health_endpoint"),
        ("TTL_SECOND", "ttl_seconds"),
        ("ttl", "ttl_seconds"),
        ("meta", "metadata"),
        ("health_check_pth", "health_endpoint"),
        ("colour", None),
        ("p", None),
        ("", None),
    ],
)
def test_nearest_suggests_what_was_probably_meant(
    mistyped: str, meant: str | None
) -> None:
    assert NAMES.nearest(mistyped) == meant


def test_long_names_are_cut_before_they_are_compared() -> None:
    assert NAMES.meant("name" + "_" * MAX_COMPARED_CHARS) is None
    assert NAMES.nearest("x" * 1_000_000) is None
    assert NAMES.nearest("health_endpoin" + "_" * 1_000_000) == "health_endpoint"


def test_known_name_wins_over_another_word_for_a_name() -> None:
    assert Names(("name", "id"), also={"Name": "id"}).meant("NAME") == "name"
