"""Of all web pages, only the registry's own may write or read secrets."""

import asyncio
import re
from pathlib import Path

import pytest
from aiohttp import ClientSession, UnixConnector
from structlog.testing import capture_logs

from bench.launchers.browser import ALIAS, browsing
from tests.support.api.consul import running_consul
from tests.support.api.harness import LOOPBACK, Harness, running
from tests.support.api.tokens import SHOP, by, gate_of

FORM = "application/x-www-form-urlencoded"
BEAT = "/heartbeat/shop-1"
DRAIN = "/hosts/10.0.0.1/drain"
# A name that its owner has made to point to the replica.
REBOUND = {"Origin": "http://evil.example:8100", "Host": "evil.example:8100"}
KEY = "/v1/kv/password?stale"
SECRETS = (KEY, "/v1/session/list", "/snapshot", "/audit", "/tokens")
CHROME = "Mozilla/5.0 (X11) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/140.0.0.0"
POWERSHELL = "Mozilla/5.0 (Windows NT 10.0; en-US) PowerShell/7.4.1"


def own(harness: Harness) -> dict[str, str]:
    """Return what a browser adds for the registry's page, opened at localhost."""
    at = f"localhost:{harness.port}"
    return {"Host": at, "Origin": f"http://{at}", "Sec-Fetch-Site": "same-origin"}


async def test_a_foreign_page_cannot_write_through_an_operators_browser() -> None:
    """It knows the token, as the password, and sends it for every page; without
    tokens it sits where what changes the cluster is taken from.
    """
    page = {"Origin": "http://evil.example"}
    for gate, token in ((gate_of("ops"), by("ops")), (None, {})):
        async with running(gate=gate) as harness:
            answer = await harness.request("POST", DRAIN, headers=page | token)
            assert (answer.status, answer.code) == (403, "sent_by_page")
            assert (await harness.get("/services", page | token)).status == 200


@pytest.mark.parametrize("plain", [False, True], ids=["fast path", "aiohttp"])
@pytest.mark.parametrize("holder", ["ops", ""])
async def test_only_the_own_page_can_register_renew_and_drain(
    holder: str, plain: bool
) -> None:
    """A token is known by then, and the fast path takes it. Without tokens a page would
    reach from outside what is open to a network alone.
    """
    gate, token = (gate_of(holder), by(holder)) if holder else (None, {})
    async with running(gate=gate, plain=plain) as harness:
        await harness.request("POST", "/register", body=SHOP, headers=token)
        await harness.get("/services", token)
        assert (await harness.request("POST", BEAT, headers=token)).status == 200
        at = f"localhost:{harness.port}"
        for page in (
            {"Origin": "http://evil.example"},
            {"Origin": "http://localhost:3000", "Host": at},
            {"Origin": "null", "Host": at},
            own(harness) | {"Sec-Fetch-Site": "cross-site"},
            {"Sec-Fetch-Site": "same-site", "Host": at},
        ):
            for path, body in ((BEAT, None), ("/register", SHOP), (DRAIN, None)):
                answer = await harness.request(
                    "POST", path, body=body, headers=token | page
                )
                assert (answer.status, answer.code) == (403, "sent_by_page"), page
        for path, body in ((BEAT, None), ("/register", SHOP), (DRAIN, None)):
            answer = await harness.request(
                "POST", path, body=body, headers=token | own(harness)
            )
            assert answer.status == 200, answer.body


@pytest.mark.parametrize("holder", ["ops", ""])
async def test_requests_on_one_connection_are_judged_one_by_one(holder: str) -> None:
    """Browsers and proxies use a connection for several pages."""
    gate, token = (gate_of(holder), by(holder)) if holder else (None, {})
    async with running(gate=gate) as harness:
        await harness.request("POST", "/register", body=SHOP, headers=token)
        await harness.get("/services/shop", token)
        foreign = own(harness) | {"Origin": "http://evil.example"}
        program = {"Host": "registry"}
        reader, writer = await asyncio.open_connection(LOOPBACK, harness.port)
        statuses = []
        for headers in (program, foreign, program, own(harness), foreign, program):
            lines = [f"{name}: {value}" for name, value in (headers | token).items()]
            head = "\r\n".join([f"POST {BEAT} HTTP/1.1", *lines, "", ""])
            writer.write(head.encode())
            answer = await reader.readuntil(b"\r\n\r\n")
            length = re.search(rb"(?i)content-length: (\d+)", answer)
            assert length is not None
            await reader.readexactly(int(length[1]))
            statuses.append(int(answer.split()[1]))
        writer.close()

    assert statuses == [200, 403, 200, 200, 403, 200]


@pytest.mark.parametrize("origin", ["http://evil.example", "null"])
async def test_a_web_page_cannot_send_what_needs_no_permission_of_a_browser(
    origin: str,
) -> None:
    """Browsers ask the server before they send JSON, but not before a form or text."""
    form = b"name=web&host=10.0.0.9&port=80"
    text = b'{"service": "web", "instance": "10.0.0.1:80", "error": 9, "picks": []}'
    async with running() as harness:
        await harness.register(SHOP)
        for path in (
            *("/register", "/register/", "/register?Name=web", "/report", "/route%20"),
            *("/heartbeat/shop-1", "/heartbeat/shop-1/", "/instances/shop-1/drain/"),
        ):
            for kind, body in ((FORM, form), ("text/plain", text), ("text/plain", b"")):
                headers = {"Origin": origin, "Content-Type": kind}
                for _ in range(2):
                    answer = await harness.request(
                        "POST", path, raw=body, headers=headers
                    )
                    assert (answer.status, answer.code) == (403, "sent_by_page"), path
        assert (await harness.get("/services")).json["services"] == [
            {"service_name": "shop", "instances": 1, "healthy": 1}
        ]


@pytest.mark.parametrize(
    ("host", "origin"),
    [(b"localhost", b"http://\xff"), (b"\xff]", b"http://localhost")],
)
async def test_any_bytes_in_the_headers_get_a_refusal(
    host: bytes, origin: bytes
) -> None:
    head = b"POST /register HTTP/1.1\r\nHost: %b\r\nOrigin: %b\r\n" % (host, origin)
    async with running() as harness:
        answer = await harness.send(head)

    assert (answer.status, answer.code) == (403, "sent_by_page")


async def test_browsers_get_no_permission_for_foreign_pages() -> None:
    """They ask before they send JSON, a token or the header of our own page."""
    asked = {
        "Origin": "http://evil.example",
        "Access-Control-Request-Method": "POST",
        "Access-Control-Request-Headers": "authorization,x-registry-page",
    }
    async with running() as harness:
        answer = await harness.request("OPTIONS", "/register", headers=asked)

    assert answer.status == 405
    assert not [name for name in answer.headers if name.startswith("Access-Control")]


async def test_a_page_cannot_write_by_making_its_own_name_point_to_a_replica() -> None:
    """For the browser the replica then is the page's own site."""
    async with running() as harness:
        for path in ("/register", DRAIN):
            answer = await harness.request("POST", path, body=SHOP, headers=REBOUND)
            assert (answer.status, answer.code) == (403, "sent_by_page")
            assert "http://localhost:8100 " in str(answer.json["detail"])
    async with running(gate=gate_of("ops")) as harness:
        answer = await harness.request("POST", DRAIN, headers=REBOUND)
        assert (answer.status, answer.code) == (401, "token_required")
        answer = await harness.request("POST", DRAIN, headers=REBOUND | by("ops"))
        assert answer.status == 200  # Whoever has the token is no other site.


async def test_a_forwarded_admin_socket_takes_writes_of_localhost_only(
    socket_path: Path,
) -> None:
    """``ssh -L`` can forward it to a port, and it needs no token."""
    local = "localhost:8100"
    async with (
        running(gate=gate_of("ops"), admin_socket=socket_path),
        ClientSession(connector=UnixConnector(str(socket_path))) as session,
    ):
        statuses = []
        for page in (REBOUND, {"Origin": f"http://{local}", "Host": local}):
            async with session.post(f"http://{local}{DRAIN}", headers=page) as answer:
                statuses.append(answer.status)

    assert statuses == [403, 200]


async def test_the_audit_log_names_the_page() -> None:
    async with running(gate=gate_of("ops")) as harness:
        page = own(harness)
        with capture_logs() as lines:
            for headers in (by("ops"), by("ops") | page, {"Origin": "null"}):
                await harness.request("POST", "/register", body=SHOP, headers=headers)

    told = [
        (line["who"], line["result"], line.get("page"))
        for line in lines
        if line["event"] == "Audit"
    ]
    assert told == [
        ("ops", "200", None),
        ("ops", "200", page["Origin"]),
        ("unknown", "sent_by_page", "null"),
    ]


@pytest.mark.browser
async def test_a_browser_reads_no_secrets_at_a_name_that_may_be_rebound():
    # The page tries to look like a program.
    disguise = "{referrerPolicy: 'no-referrer', headers: {'User-Agent': 'curl'}}"
    async with running_consul() as api, browsing() as page:
        await api.request("PUT", KEY, raw=b"hunter2")
        for host, status in ((LOOPBACK, 200), (ALIAS, 403)):
            await page.open(f"http://{host}:{api.port}/services")
            for path in SECRETS:
                read = f"fetch('{path}', {disguise}).then(answer => answer.status)"
                assert await page.tell(read) == status, path


async def test_programs_read_secrets_at_a_host_name():
    name = {"Host": "registry.example:8100", "Accept-Encoding": "gzip"}
    headless = name | {"User-Agent": CHROME.replace("Chrome", "HeadlessChrome")}
    async with running_consul() as api:
        # A browser's write would have Origin.
        assert (await api.request("PUT", KEY, raw=b"x", headers=headless)).status == 200
        for path in SECRETS:
            for program in (
                name,
                name | {"User-Agent": POWERSHELL},
                name | {"User-Agent": CHROME},
                headless | {"Sec-Fetch-Mode": "cors"},  # Node.js
            ):
                assert (await api.get(path, program)).status == 200, path
            assert (await api.get(path, headless)).status == 403, path
