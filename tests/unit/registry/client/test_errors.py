"""Errors of the library behave like other exceptions of Python."""

import pickle

import pytest

from registry.client import InvalidRequest, RegistryError
from registry.client.asking.queries import route_path, service_path
from registry.client.errors import refusal


def test_errors_take_any_arguments() -> None:
    class Mine(RegistryError):
        """An error of a program, for example in its tests."""

    assert Mine().args == ()
    assert Mine("billing", 7).args == ("billing", 7)  # type: ignore[arg-type]


def test_errors_can_be_sent_to_other_processes() -> None:
    error = InvalidRequest(
        "port is odd", code="invalid_field", status=400, field="port"
    )
    copy = pickle.loads(pickle.dumps(error))

    assert (str(copy), copy.field, copy.status) == (str(error), "port", 400)


@pytest.mark.parametrize("path", [service_path, route_path])
def test_empty_name_of_a_service_is_an_error(path: object) -> None:
    """As of a setting that is missing; the request would be for all services."""
    with pytest.raises(InvalidRequest, match="name of the service is empty") as raised:
        path("")  # type: ignore[operator]

    assert (raised.value.code, raised.value.field) == ("invalid_field", "name")


@pytest.mark.parametrize(
    ("body", "url", "said"),
    [
        (
            b'{"detail": "Not Found"}',
            "http://shop:80",
            "http://shop:80 answered 404: Not",
        ),
        (b"<html>", "http://shop", "http://shop answered 404; is a service"),
        (
            b'{"code": "not_found"}',
            "http://a/services",
            "registry's address, http://a/serv",
        ),
    ],
)
def test_address_of_something_else_is_named(body: bytes, url: str, said: str) -> None:
    assert said in str(refusal(404, body, url))
