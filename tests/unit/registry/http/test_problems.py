"""Error classes and their codes."""

import re
from collections.abc import Iterator

import orjson
from aiohttp import web

from registry import errors
from registry.errors import InvalidField, LockHeld, RegistryError
from registry.http.problems import from_http, problem_document, problem_response
from registry.wire.problems import Problem


def _leaves(kind: type[RegistryError]) -> Iterator[type[RegistryError]]:
    children = kind.__subclasses__()
    if not children:
        yield kind
    for child in children:
        yield from _leaves(child)


def test_codes_are_unique() -> None:
    codes = [leaf.code for leaf in _leaves(RegistryError)]

    assert len(codes) == len(set(codes))


def test_the_openapi_document_names_the_fields_of_a_held_lock() -> None:
    document = problem_document(LockHeld("held", holder="web", fence=512))

    assert {"holder", "fence"} <= document.keys() <= set(Problem.__struct_fields__)


def test_the_docstring_shows_the_class_tree() -> None:
    drawn = str(errors.__doc__)

    for leaf in _leaves(RegistryError):
        assert re.search(rf"\+- {leaf.__name__}\b", drawn), leaf.__name__


def test_only_errors_that_allow_a_retry_have_retry_after() -> None:
    for leaf in _leaves(RegistryError):
        assert leaf.retry_safe or leaf.retry_after_s is None


def test_a_problem_document_has_the_members_of_rfc_9457() -> None:
    response = problem_response(InvalidField("port is missing", field="port"))

    assert response.content_type == "application/problem+json"
    assert isinstance(response.body, bytes)
    assert orjson.loads(response.body) == {
        "type": "urn:service-registry:problem:invalid_field",
        "title": "A field is not valid",
        "status": 400,
        "detail": "port is missing",
        "code": "invalid_field",
        "retry_safe": False,
        "field": "port",
    }


def test_errors_of_aiohttp_keep_their_status() -> None:
    error = from_http(web.HTTPExpectationFailed())

    assert (error.status, error.code) == (417, "bad_request")
