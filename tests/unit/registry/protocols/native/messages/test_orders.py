"""The bodies of orders to drain: why, and how long."""

import orjson
import pytest

from registry.discovery.registration.drains import DrainRequest
from registry.errors import InvalidField
from registry.protocols.native.messages import orders


def test_a_drain_needs_neither_body_nor_reason() -> None:
    assert orders.drain(b" ") == DrainRequest()
    assert orders.drain(b"\xef\xbb\xbf\r\n") == DrainRequest()
    assert orders.drain(b"{}") == DrainRequest()
    body = b'{"reason": "rack", "seconds": 60}'
    assert orders.drain(body) == DrainRequest("rack", 60.0)


@pytest.mark.parametrize(
    ("body", "limit_s"),
    [
        (b'{"limit_seconds": 60}', 60.0),
        (b'{"Seconds": "10m"}', 600.0),
        (b"seconds=60", 60.0),
        (b'{"seconds": null}', 0.0),
    ],
)
def test_the_time_limit_of_a_drain_has_several_forms(
    body: bytes, limit_s: float
) -> None:
    assert orders.drain(body) == DrainRequest("", limit_s)


@pytest.mark.parametrize("name", ["minutes", "duration", "ttlSeconds"])
def test_an_unknown_time_limit_gets_a_warning(name: str) -> None:
    noted: list[str] = []
    orders.drain(orjson.dumps({name: 5}), noted.append)

    assert noted == [f"{name} is unknown: did you mean seconds?"]


@pytest.mark.parametrize("limit", [b"1e12", b"0", b'"soon"'])
def test_a_wrong_time_limit_is_never_for_ever(limit: bytes) -> None:
    with pytest.raises(InvalidField):
        orders.drain(b'{"limit_seconds": %b}' % limit)
