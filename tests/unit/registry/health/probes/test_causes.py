"""Causes of failures are short, and the same on every platform."""

import errno

import pytest

from registry.health.probes import KINDS
from registry.health.probes.causes import (
    MAX_CAUSE_CHARS,
    NotReached,
    connect_failed,
    failed,
    failure_of,
    most_telling,
    timed_out,
)
from registry.health.probes.prober import available, tls_context
from registry.node.health_checks import kept_connections


@pytest.mark.parametrize(
    ("error", "cause", "is_unreachable"),
    [
        (OSError(errno.ECONNREFUSED, "x"), "connect refused", True),
        (OSError(errno.EHOSTUNREACH, "x"), "no route to host", True),
        (OSError(errno.ECONNRESET, "x"), "connection reset", True),
        (OSError(errno.ETIMEDOUT, "x"), "no answer to connect", False),
        (TimeoutError(), "no answer to connect", False),
        (OSError(errno.EMFILE, "x"), "no descriptor left in the registry", False),
        (NotReached("name not found"), "name not found", False),
        (OSError("odd"), "OSError", False),
        (ConnectionResetError("Connection lost"), "connection reset", True),
        (BrokenPipeError(), "connection reset", True),
        (NotReached(most_telling(["no route to host", "connect refused"])),
         "connect refused", True),
    ],
)  # fmt: skip
def test_failed_connection_has_the_same_cause_on_every_platform(
    error: OSError, cause: str, is_unreachable: bool
) -> None:
    result = connect_failed(error)

    assert (result.passed, result.cause) == (False, cause)
    assert result.is_unreachable is is_unreachable


@pytest.mark.parametrize(
    "number", [errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM]
)
def test_lack_of_resources_does_not_count_against_the_target(number: int) -> None:
    several = most_telling(["connect refused", failure_of(OSError(number, "x")).cause])

    for result in (
        connect_failed(OSError(number, "x")),
        connect_failed(NotReached(several)),
        failure_of(OSError(number, "x")),
    ):
        assert result.is_inconclusive
        assert not result.is_unreachable
        assert result.cause.endswith("left in the registry")


def test_other_failures_count_against_the_target() -> None:
    assert not failed("name server does not answer").is_inconclusive
    assert not timed_out(5.0).is_inconclusive
    assert not connect_failed(
        ConnectionRefusedError(errno.ECONNREFUSED, "")
    ).is_inconclusive


def test_causes_are_short_and_printable_and_never_empty() -> None:
    assert len(failed("x" * 5000).cause) == MAX_CAUSE_CHARS
    assert failed("\x1b[2J").cause.isprintable()
    assert failed("").cause
    assert failure_of(KeyError("secret")).cause == "KeyError"
    assert not failure_of(ConnectionResetError(errno.ECONNRESET, "")).is_unreachable
    assert timed_out(5.0).cause == "timed out after 5 s"


def test_available_kinds_of_checks() -> None:
    assert KINDS == ("http", "tcp", "grpc")
    assert available("http")
    assert available("tcp")
    assert not available("smtp")


def test_file_descriptors_limit_the_kept_connections() -> None:
    assert [kept_connections(n) for n in (1024, 20_000, 2)] == [96, 2000, 1]


def test_unreadable_ca_file_is_named_in_the_error() -> None:
    with pytest.raises(ValueError, match=r"health_check\.tls_ca_file: /no/such"):
        tls_context(verify=True, ca_file="/no/such")
