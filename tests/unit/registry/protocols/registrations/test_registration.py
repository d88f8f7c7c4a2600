"""Random bodies of ``POST /register``: refused with an error, or safe in the log."""

from contextlib import suppress

import hypothesis
import msgspec
import pytest
from hypothesis import given

from registry.errors import InvalidField, InvalidJson
from registry.model import Status, description_of
from registry.protocols.registrations import registration
from registry.state.catalog.commands import Register
from tests.support.api.random_registrations import NUMBERS, bodies, damaged
from tests.support.examples import examples

bounded = hypothesis.settings(max_examples=examples(500))


def _check_log_keeps(body: bytes) -> None:
    request = registration.parse(body)
    command = Register(
        *description_of(request),
        service_id=request.service_id or "chosen",
        at_ms=0,
        ttl_seconds=request.ttl_seconds or 0.0,
        initial_status=request.initial_status or Status.HEALTHY,
    )

    decoded = msgspec.msgpack.decode(msgspec.msgpack.encode(command), type=Register)

    # 1, 1.0 and True are equal, but their texts are not.
    assert repr(decoded) == repr(command)


@bounded
@given(bodies())
@pytest.mark.slow
def test_log_keeps_every_accepted_registration(body: bytes) -> None:
    with suppress(InvalidJson, InvalidField):
        _check_log_keeps(body)


@bounded
@given(damaged())
@pytest.mark.slow
def test_damaged_body_is_refused_or_kept_as_read(body: bytes) -> None:
    with suppress(InvalidJson, InvalidField):
        _check_log_keeps(body)


@pytest.mark.parametrize("field", ["port", "ttl_seconds", "weight", "m", "failures"])
@pytest.mark.parametrize("number", NUMBERS)
def test_every_spelling_of_a_number_is_refused_or_kept(field: str, number: str) -> None:
    place = {"m": '"metadata": {"m": %s}', "failures": '"check": {"failures": %s}'}
    text = place.get(field, f'"{field}": %s') % number

    with suppress(InvalidJson, InvalidField):
        _check_log_keeps(b'{"name": "web", "host": "h", "port": 1, %s}' % text.encode())
