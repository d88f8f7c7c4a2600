"""Errors for unknown paths and methods name the right request."""

import pytest
from aiohttp import web

from registry.errors import MethodNotAllowed
from registry.protocols.native.hints.wrong_paths import refusal

FIND, REGISTER = "GET /services/{service_name}", "POST /register"
DEREGISTER = "DELETE /deregister/{service_id}"


@pytest.mark.parametrize(
    ("sent", "meant"),
    [
        ("GET /Services/shop", FIND),
        ("GET /SERVICES", "GET /services"),
        ("GET /service/shop", FIND),
        ("GET /servces/shop", FIND),
        ("HEAD /api/services/shop", FIND),
        ("GET /v1/health/service/shop", FIND),  # Consul
        ("GET //services//shop", FIND),
        ("PUT /v1/agent/service/register", REGISTER),
        ("POST /registry/register", REGISTER),
        ("POST /heartbeat", "POST /heartbeat/{service_id}"),
        ("DELETE /deregister", DEREGISTER),
        ("DELETE /register/shop-1", DEREGISTER),
        ("GET /services/shop/instances", FIND),
        ("GET /discover/shop", FIND),
        ("GET /status", "GET /cluster"),
        ("DELETE /unregister/shop-1", DEREGISTER),
        ("GET /services/shop/Policy", "GET /services/{service_name}/policy"),
    ],
)
def test_an_unknown_path_names_what_was_probably_meant(sent: str, meant: str) -> None:
    method, path = sent.split()

    error = refusal(web.HTTPNotFound(), method, path)

    assert f"did you mean {meant}?" in error.detail
    assert ("(//)" in error.detail) == ("//" in path)


def test_a_whole_url_in_the_path_is_named() -> None:
    path = "/http://localhost:8100/services/shop"

    assert "whole URL" in refusal(web.HTTPNotFound(), "GET", path).detail


@pytest.mark.parametrize("path", ["/favicon.ico", "/a/b/c/d/e/f/g/h/i", "/x" * 999])
def test_a_strange_path_gets_no_guess(path: str) -> None:
    detail = refusal(web.HTTPNotFound(), "GET", path).detail

    assert detail == "GET /docs lists the paths of this API"


@pytest.mark.parametrize(
    ("sent", "allowed", "use"),
    [
        ("PUT /register", {"POST"}, REGISTER),
        ("POST /deregister/shop-1", {"DELETE"}, DEREGISTER),
        ("POST /services", {"GET", "HEAD"}, REGISTER),
        ("DELETE /services/shop", {"GET", "HEAD"}, DEREGISTER),
        ("POST /ready", {"GET", "HEAD"}, "GET /ready"),
        ("GET /route", {"POST"}, "GET /route/{service_name}"),
        (
            "POST /services/shop/policy",
            {"GET", "HEAD", "PUT", "DELETE"},
            "DELETE or GET or HEAD or PUT",
        ),
    ],
)
def test_a_wrong_method_names_the_right_request(
    sent: str, allowed: set[str], use: str
) -> None:
    method, path = sent.split()

    error = refusal(web.HTTPMethodNotAllowed(method, allowed), method, path)

    assert isinstance(error, MethodNotAllowed)
    assert error.allow == tuple(sorted(allowed))
    assert error.detail == f"{method} is not allowed here: use {use}"
