"""Errors of HTTP libraries are recognized without importing these libraries."""

import asyncio
import errno
import socket
import ssl
import urllib.error
from collections.abc import Callable
from functools import partial

import aiohttp
import httpx
import pytest
import requests
import urllib3
from urllib3.exceptions import MaxRetryError

from bench.launchers.ports import LOOPBACK, refusing_port
from registry.client.picking.outcomes import outcome_of

REQUEST = httpx.Request("GET", "http://a/")
KEY = aiohttp.client_reqrep.ConnectionKey("a", 80, False, True, None, None, None)


def answered(status: int) -> httpx.HTTPStatusError:
    """Return what ``raise_for_status`` raises."""
    response = httpx.Response(status, request=REQUEST)
    return httpx.HTTPStatusError("", request=REQUEST, response=response)


@pytest.mark.parametrize(
    ("error", "outcome"),
    [
        (aiohttp.ClientConnectorError(KEY, OSError()), "connect_error"),
        (aiohttp.ServerDisconnectedError(), "reset"),
        (aiohttp.ServerTimeoutError(), "timeout"),
        (aiohttp.ClientPayloadError(), "error"),
        (httpx.ConnectError(""), "connect_error"),
        (httpx.ConnectTimeout(""), "connect_error"),
        (httpx.ReadTimeout(""), "timeout"),
        (httpx.ReadError(""), "reset"),
        (answered(503), "success"),  # The policy judges the status.
        (answered(404), "success"),
        (requests.ConnectTimeout(), "connect_error"),
        (requests.ReadTimeout(), "timeout"),
        (requests.ConnectionError(), "reset"),
        (TimeoutError(), "timeout"),
        (ConnectionResetError(), "reset"),
        (socket.gaierror(), "connect_error"),
        (urllib.error.URLError(ConnectionRefusedError()), "connect_error"),
        (httpx.PoolTimeout("ours is full"), "cancelled"),
        (httpx.ProxyError("ours is down"), "cancelled"),
        (httpx.LocalProtocolError("an invalid header"), "cancelled"),
        (httpx.UnsupportedProtocol("ftp"), "cancelled"),
        (httpx.WriteError(""), "reset"),
        (aiohttp.ClientProxyConnectionError(KEY, OSError()), "cancelled"),
        (aiohttp.InvalidURL("http://"), "cancelled"),
        (aiohttp.ClientOSError(), "reset"),
        (requests.exceptions.ProxyError(), "cancelled"),
        (requests.exceptions.ChunkedEncodingError(), "reset"),
        (OSError(errno.EHOSTUNREACH, "no route to host"), "connect_error"),
        (asyncio.CancelledError(), "cancelled"),
        (KeyboardInterrupt(), "cancelled"),
        (ssl.SSLCertVerificationError(), "connect_error"),
        (ValueError("mine"), "cancelled"),
        (FileNotFoundError(), "cancelled"),
    ],
    ids=lambda value: type(value).__name__ if isinstance(value, BaseException) else "",
)
def test_exceptions_are_mapped_to_outcomes(error: BaseException, outcome: str) -> None:
    assert outcome_of(error) == outcome


@pytest.mark.parametrize("get", [requests.get, partial(urllib3.request, "GET")])
def test_error_of_the_last_try_counts_where_a_library_wraps_it(
    get: Callable[[str], object],
) -> None:
    with pytest.raises((requests.ConnectionError, MaxRetryError)) as raised:
        get(f"http://{LOOPBACK}:{refusing_port()}/")

    assert outcome_of(raised.value) == "connect_error"
