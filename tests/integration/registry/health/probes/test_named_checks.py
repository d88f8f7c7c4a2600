"""The options that only named checks have: the request, warnings, redirects, TLS."""

import asyncio
import re
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import grpc
import pytest
from msgspec.structs import replace

from bench.launchers.certificates import Authority
from bench.launchers.ports import refusing_port
from registry.health.probes import aliases
from registry.health.probes.causes import (
    ONLY_READS_AT_LOOPBACK,
    ProbeFailure,
    failure_in,
)
from registry.health.probes.grpc import CANNOT_SKIP
from registry.model import FROM_ELSEWHERE, PROBE_HEADER, WRITTEN_AS, NamedCheck
from registry.ports import ProbeResult, ProbeTarget
from tests.integration.registry.health.probes import servers
from tests.integration.registry.health.probes.grpc_server import grpc_serving
from tests.integration.registry.health.probes.servers import OK, Reader, Serving, Writer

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

    assert result == ProbeResult(
        passed, str(code), is_warning=is_warning, wrong_status=0 if passed else code
    )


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


LOCALHOST = ((PROBE_HEADER, WRITTEN_AS + "localhost"),)
SHOP = ((PROBE_HEADER, WRITTEN_AS + "shop.example"),)


def hosts_in(web: Serving) -> list[str]:
    found = re.findall(r"\r\nHost: (.*)\r", b"".join(web.requests).decode())
    return [host.removesuffix(f":{web.port}") for host in found]


@pytest.mark.parametrize(
    ("method", "answers", "cause", "hosts"),
    [
        ("GET", [OK], "200", ["localhost"]),
        ("GET", [status(400), OK], "200", ["localhost", "127.0.0.1"]),
        # aiohttp itself repeats a GET whose connection breaks.
        ("GET", [b"", b"", OK], "200", ["localhost", "localhost", "127.0.0.1"]),
        ("GET", [status(503), OK], "200", ["localhost", "127.0.0.1"]),
        ("GET", [status(503), status(400)], "503", ["localhost", "127.0.0.1"]),
        ("GET", [status(400), status(503)], "503", ["localhost", "127.0.0.1"]),
        ("GET", [status(404), status(400)], "404", ["localhost", "127.0.0.1"]),
        ("POST", [OK], "200", ["127.0.0.1"]),
        ("POST", [status(400), OK], "200", ["127.0.0.1", "localhost"]),
        ("POST", [b"", OK], "closed without an answer", ["127.0.0.1"]),
        ("POST", [status(303, "/a"), status(404), OK], "404", ["127.0.0.1"] * 2),
    ],
)
async def test_check_of_localhost_is_sent_by_that_name_and_else_by_address(
    method: str, answers: list[bytes], cause: str, hosts: list[str]
) -> None:
    async with recording(*answers) as web:
        target = named(web.port, method=method, headers=LOCALHOST)
        result = await probed(target, max_kept=0)

    assert result.cause == cause
    assert hosts_in(web) == hosts
    assert all(b"X-Registry-Probe: 1\r\n" in request for request in web.requests)


async def test_server_that_wants_its_address_is_asked_by_that_first() -> None:
    answers = (status(400), OK, OK, status(400), OK)
    async with recording(*answers) as web, servers.prober() as prober:
        for _ in range(4):
            assert (await prober.probe(named(web.port, headers=LOCALHOST))).passed

    assert hosts_in(web) == ["localhost", *["127.0.0.1"] * 3, *["localhost"] * 2]


def test_only_some_servers_that_want_their_address_are_remembered_for_a_while(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(aliases, "MAX_REMEMBERED", 1)
    known = aliases.Aliases()
    old, new = (named(port, headers=LOCALHOST) for port in (1, 2))
    known.note_pass(old, "", 0)
    known.note_pass(new, "", 0)

    assert known.in_order(new, 1) == ("", "localhost")
    assert known.in_order(new, aliases.REMEMBERED_S) == ("localhost", "")
    assert known.in_order(old, 1) == ("localhost", "")


async def test_alias_is_the_name_for_tls_and_a_redirect_to_it_stays_at_the_host(
    certified: Certified,
) -> None:
    async with (
        recording(OK, ssl=certified.context) as secure,
        recording(status(301, f"https://shop.example:{secure.port}/")) as web,
        servers.prober(ca_file=certified.ca_file) as prober,
    ):
        result = await prober.probe(named(web.port, headers=SHOP))
        by_address = await prober.probe(named(secure.port, path="https://ignored/"))

    assert (result.cause, hosts_in(secure)) == ("200", ["shop.example"])
    assert by_address.cause.startswith("bad certificate")


async def test_certificate_may_be_for_the_host_and_not_its_alias(
    tmp_path: Path,
) -> None:
    authority = Authority(tmp_path)
    files = authority.issue("server", dns=("localhost",))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(files.cert_file, files.key_file)
    async with recording(OK, ssl=context) as web:
        target = named(web.port, path="https://a/", headers=SHOP)
        target = replace(target, host="localhost")
        result = await probed(target, ca_file=authority.ca_file)

    assert (result.cause, hosts_in(web)) == ("200", ["localhost"])


@pytest.mark.parametrize("is_named", [True, False])
async def test_cause_names_a_redirect_to_https(is_named: bool) -> None:
    async def redirect(reader: Reader, writer: Writer) -> None:
        await reader.read(4096)
        writer.write(status(301, f"https://127.0.0.1:{web.port}/health"))

    async with servers.serving(redirect) as web:
        result = await probed((named if is_named else servers.target)(web.port))

    place = f"https at port {web.port}"
    assert result.cause == f"redirected to {place}: TLS handshake failed"
    assert failure_in(result.cause) is ProbeFailure.AFTER_REDIRECT


async def test_cause_names_a_redirect_to_a_closed_port() -> None:
    port = refusing_port()
    async with recording(status(302, f"http://localhost:{port}/")) as web:
        result = await probed(named(web.port))

    place = f"http at port {port} of another host"
    assert result.cause == f"redirected to {place}: connect refused"


async def test_cause_names_a_redirect_to_a_silent_port(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def hang(reader: Reader, writer: Writer) -> None:
        await reader.read()

    monkeypatch.setattr("registry.health.probes.http.EARLY_S", 60)
    async with (
        servers.serving(hang) as silent,
        recording(status(301, f"https://127.0.0.1:{silent.port}/")) as web,
    ):
        result = await probed(named(web.port))

    place = f"https at port {silent.port}"
    assert result.cause == f"redirected to {place}: timed out after 5 s"
