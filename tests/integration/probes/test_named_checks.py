"""The options that only named checks have: the request, warnings, redirects, TLS."""

import asyncio
import re
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import grpc
import pytest

from registry.health.probes.causes import ONLY_READS_AT_LOOPBACK
from registry.health.probes.grpc import CANNOT_SKIP
from registry.model import FROM_ELSEWHERE, NamedCheck
from registry.ports import ProbeResult, ProbeTarget
from tests.integration.links.certificates import Authority
from tests.integration.probes import servers
from tests.integration.probes.grpc_server import grpc_serving
from tests.integration.probes.servers import OK, Reader, Serving, Writer
from tests.support.processes.ports import refusing_port

SECRET = (("Authorization", "Bearer s3cret"), ("host", "shop.example"))


def named(
    port: int, kind: str = "http", path: str = "", timeout_s: float = 5, **options: Any
) -> ProbeTarget:
    check = NamedCheck(id="web", kind=kind, **options)
    changes = {"path": path} if path else {}
    return servers.target(port, kind, check=check, timeout_s=timeout_s, **changes)


def status(code: int, location: str = "") -> bytes:
    head = f"HTTP/1.1 {code} X\r\nLocation: {location}\r\nContent-Length: 0\r\n\r\n"
    return head.encode()


@asynccontextmanager
async def recording(*answers: bytes, **options: object) -> AsyncIterator[Serving]:
    """Record requests with their bodies. An empty answer closes the connection."""
    left = list(answers)

    async def handle(reader: Reader, writer: Writer) -> None:
        while True:
            request = await reader.readuntil(b"\r\n\r\n")
            if length := re.search(rb"Content-Length: (\d+)", request):
                request += await reader.readexactly(int(length[1]))
            running.requests.append(request)
            if not (answer := left.pop(0) if len(left) > 1 else left[0]):
                return
            writer.write(answer)

    async with servers.serving(handle, **options) as running:
        yield running


async def probed(target: ProbeTarget, **settings: Any) -> ProbeResult:
    async with servers.prober(**settings) as prober:
        return await prober.probe(target)


async def test_request_has_the_method_headers_and_body_of_the_check() -> None:
    headers = (*SECRET, ("X", "1"), ("X", "2"), ("user-agent", "mine"))
    headers += (("Content-Length", "1"),)
    async with recording(OK) as web:
        result = await probed(named(web.port, method="POST", headers=headers, body="ä"))

    head, body = web.requests[0].decode().split("\r\n\r\n")
    lines = head.lower().split("\r\n")
    assert result.passed
    assert (lines[0], body) == ("post /health http/1.1", "ä")
    assert {"authorization: bearer s3cret", "x: 1", "x: 2"} <= set(lines)
    assert [line for line in lines if line.startswith(("host", "user", "content"))] == [
        "host: shop.example",
        "user-agent: mine",
        "content-length: 2",
    ]


async def test_unusable_header_is_neither_sent_nor_quoted() -> None:
    async with recording(OK) as web:
        result = await probed(named(web.port, headers=(("X", "s3cret\r\nY: 1"),)))

    assert (result.cause, web.requests) == ("not a usable request", [])


@pytest.mark.parametrize(
    ("code", "passed", "is_warning"),
    [(200, True, False), (429, True, True), (503, False, False)],
)
async def test_warning_status_passes_with_a_warning(
    code: int, passed: bool, is_warning: bool
) -> None:
    async with recording(status(code)) as web:
        result = await probed(named(web.port, warning_status=429))

    assert result == ProbeResult(passed, str(code), is_warning=is_warning)


@pytest.mark.parametrize(
    "rest",
    [
        b"Content-Length: 100000\r\n\r\n" + b"x" * 100_000,
        b"Content-Length: 3000000\r\n\r\n" + b"x" * 3_000_000,
        b"Content-Length: 9\r\n\r\nhalf",
        b"Content-Length: 0\r\nX: " + b"x" * 20_000 + b"\r\n\r\n",
    ],
    ids=["long", "huge", "unfinished", "long header"],
)
async def test_only_the_status_counts(rest: bytes) -> None:
    async with recording(b"HTTP/1.1 200 OK\r\n" + rest) as web:
        result = await probed(named(web.port, timeout_s=1))

    assert result.passed, result


@pytest.mark.parametrize("method", ["POST", "PUT"])
async def test_request_that_may_change_something_is_sent_once(method: str) -> None:
    async with recording(OK, b"") as web, servers.prober() as prober:
        await prober.probe(named(web.port))
        result = await prober.probe(named(web.port, method=method))

    assert (result.cause, len(web.requests)) == ("closed without an answer", 2)


@pytest.mark.parametrize(
    ("code", "location", "cause", "then"),
    [
        (303, "/next", "200", [(b"GET", False)]),
        (307, "/next", "200", [(b"POST", True)]),
        (307, "/health", "307 to the same address", []),
        (307, "http://localhost:{port}/", "redirect to another host", []),
    ],
)
async def test_redirect_of_a_post(
    code: int, location: str, cause: str, then: list[tuple[bytes, bool]]
) -> None:
    async with (
        recording(OK) as other,
        recording(status(code, location.format(port=other.port)), OK) as web,
    ):
        check = named(web.port, method="POST", body="ping", headers=SECRET)
        result = await probed(check)

    assert (result.cause, other.connections) == (cause, 0)
    assert [(r.split()[0], r.endswith(b"ping")) for r in web.requests[1:]] == then
    assert all(b"s3cret" in request for request in web.requests)


async def test_redirect_to_another_place_is_followed_without_the_headers() -> None:
    async with recording(*[status(302, "/on")] * 5, OK) as other:
        there = status(302, f"http://127.0.0.1:{other.port}/")
        async with recording(there) as web:
            result = await probed(named(web.port, headers=SECRET))

    assert result.passed
    assert not re.search(rb"s3cret|shop\.example", b"".join(other.requests))


@pytest.mark.parametrize(
    ("host", "cause"),
    [
        ("127.0.0.2", "address denied: 127.0.0.2/32"),
        ("[::ffff:127.0.0.2]", "address denied: 127.0.0.2/32"),
        ("127.2", "302 with a bad Location"),
        ("2130706434", "302 with a bad Location"),
    ],
)
async def test_network_rules_apply_to_redirects(host: str, cause: str) -> None:
    there = status(302, f"http://{host}:{refusing_port()}/")
    async with recording(there) as web:
        result = await probed(named(web.port), deny=["127.0.0.2"])

    assert result.cause == cause


class Certified:
    """A certificate for shop.example, from an authority that nobody knows."""

    def __init__(self, folder: Path) -> None:
        authority = Authority(folder)
        files = authority.issue("server", dns=("shop.example",))
        self.ca_file = authority.ca_file
        self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.context.load_cert_chain(files.cert_file, files.key_file)
        pair = Path(files.key_file).read_bytes(), Path(files.cert_file).read_bytes()
        self.credentials = grpc.ssl_server_credentials([pair])


@pytest.fixture
def certified(tmp_path: Path) -> Certified:
    return Certified(tmp_path)


@pytest.mark.parametrize("kind", ["http", "tcp", "grpc"])
async def test_certificate_is_verified_as_each_check_says(
    kind: str, certified: Certified
) -> None:
    async with (
        recording(OK, ssl=certified.context) as web,
        grpc_serving(certified.credentials) as grpc_port,
        servers.prober(ca_file=certified.ca_file) as trusting,
        servers.prober() as doubting,
    ):
        port = grpc_port if kind == "grpc" else web.port
        path = "https://ignored/health" if kind == "http" else ""

        def check(**options: Any) -> ProbeTarget:
            return named(port, kind, path, uses_tls=True, **options)

        by_name = await trusting.probe(check(server_name="shop.example"))
        skipped = await trusting.probe(check(skips_verification=True))
        # No connection of those two may serve this one.
        wrong_name = await trusting.probe(check())
        unknown = await doubting.probe(check(server_name="shop.example"))
        any_issuer = await doubting.probe(
            check(server_name="shop.example", skips_verification=True)
        )

    assert by_name.passed, by_name
    assert any_issuer.passed, any_issuer
    assert skipped.cause == {"http": "200", "tcp": "connected"}.get(kind, CANNOT_SKIP)
    assert wrong_name.cause.startswith("bad certificate: IP address mismatch")
    assert unknown.cause.startswith("bad certificate: ")


@pytest.mark.parametrize("kind", ["tcp", "grpc"])
async def test_tls_check_of_a_server_without_tls_fails(kind: str) -> None:
    is_closed = asyncio.Event()

    async def refuse(reader: Reader, writer: Writer) -> None:
        await reader.read(16)
        writer.write(status(400))

    async def hang(reader: Reader, writer: Writer) -> None:
        await reader.read()
        is_closed.set()

    async with servers.serving(refuse) as plain, servers.serving(hang) as silent:
        refused = await probed(named(plain.port, kind, uses_tls=True))
        late = await probed(named(silent.port, kind, timeout_s=0.2, uses_tls=True))
        await is_closed.wait()

    assert refused.cause == "TLS handshake failed"
    assert late.cause == "timed out after 0.2 s"


@pytest.mark.parametrize("host", ["127.0.0.1", "localhost", "0.0.0.0", "::ffff:7f00:1"])
async def test_a_check_from_elsewhere_does_not_write_to_loopback(host: str) -> None:
    async with recording(OK) as server:
        target = named(server.port, method="POST", headers=(FROM_ELSEWHERE,))
        result = await probed(replace(target, host=host))

    assert (result.passed, result.cause) == (False, ONLY_READS_AT_LOOPBACK)
    assert server.requests == []
