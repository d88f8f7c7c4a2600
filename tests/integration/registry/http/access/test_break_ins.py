"""Attempts to get around the permissions of a token."""

import asyncio
import gzip
import os
import re
import socket
import time
from collections.abc import AsyncIterator
from pathlib import Path

import orjson
import pytest
from structlog.testing import capture_logs

from registry.discovery.registration.registrar import RegistrationDefaults
from registry.http.access import token_file
from registry.http.access.grants import Permission
from registry.telemetry.log_format import LineRenderer
from tests.support.api.harness import LOOPBACK, Answer, Harness, running
from tests.support.api.tokens import BILLING, ENTRIES, SHOP, TOKENS, by, gate_of


async def ask(
    harness: Harness, client: str, method: str, path: str, body: object = None
) -> Answer:
    """Send a request with the token of a client."""
    return await harness.request(method, path, body=body, headers=by(client))


async def statuses(harness: Harness, service: str) -> list[object]:
    """Return those of all instances of a service."""
    answer = await ask(harness, "ops", "GET", f"/services/{service}?status=all")
    listed = answer.json["instances"]
    assert isinstance(listed, list)
    return [instance["status"] for instance in listed]


class Held:
    """A body that is sent when the time has come."""

    def __init__(self, content: bytes) -> None:
        self._content = content
        self.is_asked_for = asyncio.Event()
        self.may_go = asyncio.Event()

    async def pieces(self) -> AsyncIterator[bytes]:
        """Return it, in two pieces."""
        yield self._content[:1]
        self.is_asked_for.set()
        await self.may_go.wait()
        yield self._content[1:]


@pytest.mark.parametrize(
    ("path", "body"),
    [
        ("/instances/billing-1/drain", b'{"reason": "mine"}'),
        ("/heartbeat/billing-1", b'{"status": "unhealthy"}'),
    ],
)
async def test_former_owner_cannot_change_the_new_registration(
    path: str, body: bytes
) -> None:
    async with running(gate=gate_of("shop", "ops")) as harness:
        held = Held(body)
        await ask(
            harness, "shop", "POST", "/register", SHOP | {"service_id": "billing-1"}
        )
        late = asyncio.create_task(
            harness.request("POST", path, raw=held.pieces(), headers=by("shop"))
        )
        await held.is_asked_for.wait()
        await harness.get("/health")  # The head has arrived before this one.
        await ask(harness, "shop", "DELETE", "/deregister/billing-1")
        await ask(harness, "ops", "POST", "/register", BILLING)
        held.may_go.set()
        answer = await late

        assert answer.code == "unknown_service_id"
        assert await statuses(harness, "billing") == ["healthy"]


@pytest.mark.slow
async def test_an_unknown_id_is_refused_before_its_body() -> None:
    async with running(gate=gate_of("shop")) as harness:
        held = Held(b"{}")
        answer = await harness.request(
            "POST",
            "/instances/billing-1/drain",
            raw=held.pieces(),
            headers=by("shop"),
        )

        assert answer.code == "unknown_service_id"


async def test_an_exclusive_registration_ends_only_permitted_services() -> None:
    settings = RegistrationDefaults(ttl_seconds=300.0, exclusive=True)
    async with running(gate=gate_of("shop", "ops"), settings=settings) as harness:
        await ask(harness, "ops", "POST", "/register", BILLING)
        there = SHOP | {"host": BILLING["host"], "port": BILLING["port"]}

        assert (await ask(harness, "shop", "POST", "/register", there)).status == 200
        assert await statuses(harness, "billing") == ["healthy"]
        assert (await ask(harness, "ops", "POST", "/register", there)).status == 200
        assert await statuses(harness, "billing") == []


async def test_a_policy_cannot_reveal_services_by_failover() -> None:
    async with running(gate=gate_of("policy", "ops")) as harness:
        path = "/services/shop/policy"
        for other, status in (("billing", 403), ("cafe", 200)):
            answer = await ask(harness, "policy", "PUT", path, {"failover": [other]})
            assert answer.status == status, answer.body


async def test_guessed_tokens_do_not_push_out_other_refusals() -> None:
    async with running(gate=gate_of("ops")) as harness:
        await ask(harness, "ops", "POST", "/register", {"name": "shop"})
        for number in range(30):
            await harness.request("DELETE", f"/deregister/{number}")
        kept = (await ask(harness, "ops", "GET", "/refusals")).json["refusals"]

    assert isinstance(kept, list)
    assert [refusal["code"] for refusal in kept] == ["token_required", "invalid_field"]


async def test_heartbeats_and_reports_are_not_in_the_audit_log() -> None:
    async with running(gate=gate_of("shop", "guest")) as harness:
        with capture_logs() as lines:
            await ask(harness, "shop", "POST", "/register", SHOP)
            await ask(harness, "shop", "POST", "/heartbeat/shop-1")
            report = {"service": "shop", "instance": "shop-1", "outcome": "success"}
            assert (await ask(harness, "shop", "POST", "/report", report)).status == 202
            picks = {"picks": [{"service": "shop"}]}
            assert (await ask(harness, "shop", "POST", "/route", picks)).status == 200
            await ask(harness, "guest", "POST", "/heartbeat/shop-1")

    told = [line["request"] for line in lines if line["event"] == "Audit"]
    assert told == ["POST /register", "POST /heartbeat/{service_id}"]


async def test_heartbeats_with_a_token_take_the_fast_path() -> None:
    async with running(gate=gate_of("shop")) as harness:
        await ask(harness, "shop", "POST", "/register", SHOP)
        await ask(harness, "shop", "POST", "/heartbeat/shop-1")
        before = harness.cases.fast_answers
        await ask(harness, "shop", "POST", "/heartbeat/shop-1")

        assert harness.cases.fast_answers == before + 1


async def test_only_the_owner_may_use_the_admin_socket(
    socket_path: Path,
    tmp_path: Path,
) -> None:
    with socket.socket(socket.AF_UNIX) as left:
        left.bind(str(socket_path))
    mask = os.umask(0o022)
    made: list[Path] = []

    async def make_others() -> None:
        while True:
            made.append(tmp_path / str(len(made)))
            made[-1].mkdir()
            await asyncio.sleep(0)

    others = asyncio.create_task(make_others())
    try:
        async with running(admin_socket=socket_path):
            others.cancel()
            _, writer = await asyncio.open_unix_connection(str(socket_path))
            writer.close()
            assert os.stat(socket_path).st_mode & 0o777 == 0o600
    finally:
        os.umask(mask)

    assert {other.stat().st_mode & 0o777 for other in made} == {0o755}


async def test_a_token_has_a_rate_limit() -> None:
    rights = {Permission.REGISTER: ["*"]}
    entry = token_file.entry("busy", rights, admin=False, per_second=0.01)
    token, digest = token_file.mint()
    gate = gate_of("ops")
    gate.tokens = token_file.read(entry % digest + ENTRIES["ops"] % TOKENS["ops"][1])
    async with running(gate=gate) as harness:
        busy = {"Authorization": f"Bearer {token}"}
        began_s = time.monotonic()
        first = await harness.request("POST", "/register", body=SHOP, headers=busy)
        second = await harness.request("POST", "/heartbeat/shop-1", headers=busy)
        others = await ask(harness, "ops", "GET", "/services")

    assert first.status == others.status == 200
    assert (second.status, second.code) == (429, "too_many_requests")
    retry_after_s = int(second.headers["Retry-After"])
    assert retry_after_s <= 100 <= retry_after_s + time.monotonic() - began_s


@pytest.mark.parametrize("header", ["X-Forwarded-For", "Forwarded", "x-real-ip"])
async def test_requests_through_a_local_proxy_are_not_local(
    header: str,
) -> None:
    async with running() as harness:
        path = "/hosts/10.0.0.1/drain"
        assert (await harness.request("POST", path)).status == 200
        answer = await harness.request("POST", path, headers={header: "127.0.0.1"})

    assert (answer.status, answer.code) == (403, "local_only")


async def test_compressed_bodies_are_not_unpacked() -> None:
    async with running() as harness:
        answer = await harness.request(
            "POST",
            "/register",
            raw=gzip.compress(orjson.dumps(SHOP)),
            headers={"Content-Encoding": "gzip"},
        )

    assert (answer.status, answer.code) == (415, "encoded_body")


async def test_a_client_cannot_inject_headers_or_log_lines() -> None:
    evil = 'x\r\nSet-Cookie: a=b\r\n\x1b[2J"} {"level": "error'
    async with running(gate=gate_of("ops")) as harness:
        with capture_logs() as events:
            answer = await ask(harness, "ops", "POST", "/register", {"name": evil})

    assert (answer.status, answer.code) == (400, "invalid_field")
    assert "Set-Cookie" not in answer.headers
    assert events[0]["of_name"] == evil
    for is_console in (False, True):
        line = LineRenderer(console=is_console).render(events[0])
        assert line.isprintable(), line


async def test_a_token_in_its_own_header_counts_before_authorization() -> None:
    """Authorization may be the login of a proxy, or a token that is known by now."""
    async with running(gate=gate_of("shop", "guest")) as harness:
        await ask(harness, "shop", "POST", "/register", SHOP)
        for _ in range(2):
            await ask(harness, "shop", "GET", "/services/shop")
        own = {"X-Registry-Token": TOKENS["shop"][0]}
        proxy = {"Authorization": "Basic bWU6c2VjcmV0"}
        guest = {"X-Registry-Token": TOKENS["guest"][0]}
        statuses = [
            (await harness.get("/services/shop", headers)).status
            for headers in (own, own | proxy, proxy, guest | by("shop"))
        ]
        told = (await harness.get("/access", own | by("guest"))).json

    assert statuses == [200, 200, 401, 403]
    assert told["client"] == "shop"


async def test_pipelined_requests_are_each_judged_by_their_own_token() -> None:
    async with running(gate=gate_of("shop", "guest")) as harness:
        await ask(harness, "shop", "POST", "/register", SHOP)
        for _ in range(2):
            await ask(harness, "shop", "GET", "/services/shop")
        reader, writer = await asyncio.open_connection(LOOPBACK, harness.port)
        chunk = b""
        for client in ("shop", "guest", "shop", ""):
            lines = ["GET /services/shop HTTP/1.1", "Host: x"]
            if client:
                lines.append(f"Authorization: {by(client)['Authorization']}")
            chunk += "\r\n".join([*lines, "", ""]).encode()
        writer.write(
            chunk + b"GET /health HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"
        )
        answers = await reader.read()
        writer.close()

    assert re.findall(rb"HTTP/1.1 (\d+)", answers) == [
        b"200",
        b"403",
        b"200",
        b"401",
        b"200",
    ]
