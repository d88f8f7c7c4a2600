"""Permissions over HTTP: tokens, the rules of all paths, the fast path."""

import asyncio
import os
from dataclasses import replace
from pathlib import Path

import pytest
from aiohttp import ClientSession, UnixConnector, web
from aiohttp.test_utils import make_mocked_request
from msgspec.structs import asdict

from registry.http.access.rules import OPEN
from registry.http.guard import caller_of
from registry.http.request import ConnectionPeer
from registry.protocols.native.api import ENDPOINTS
from registry.wire.cluster import PartlyReachable
from tests.support.api.harness import Answer, Harness, running
from tests.support.api.routes import paths
from tests.support.api.tokens import BILLING, SHOP, by, gate_of


async def test_only_probes_and_the_page_answer_without_a_token() -> None:
    async with running(gate=gate_of("ops")) as harness:
        for method, path in await paths():
            concrete = path.replace("{", "").replace("}", "")
            answer = await harness.request(method, concrete)
            is_open = ENDPOINTS[f"{method} {path}"].rule is OPEN
            assert (answer.status != 401) == is_open, (method, path)
            if not is_open:
                assert answer.code == "token_required"
                assert answer.headers["WWW-Authenticate"].startswith("Basic realm=")


async def test_each_way_to_authenticate_has_a_header_of_its_own() -> None:
    """Chromium shows no login for two in one header."""
    async with (
        running(gate=gate_of("ops")) as harness,
        ClientSession() as session,
        session.get(f"{harness.url}/cluster") as answer,
    ):
        offered = answer.headers.getall("WWW-Authenticate")

    assert offered == ['Basic realm="service-registry"', "Bearer"]


@pytest.mark.parametrize("path", ["/events", "/services/shop", "/access", "/register"])
async def test_the_page_asks_for_the_token_instead_of_the_browser(path: str) -> None:
    method = "POST" if path == "/register" else "GET"
    async with running(gate=gate_of("ops")) as harness, ClientSession() as session:
        await harness.request("POST", "/register", body=SHOP, headers=by("ops"))
        await harness.get("/services/shop", by("ops"))
        for token in ({}, {"Authorization": "Bearer wrong"}):
            page = {"X-Registry-Page": "1"} | token
            async with session.request(
                method, harness.url + path, headers=page
            ) as answer:
                assert answer.status == 401
                assert answer.headers.getall("WWW-Authenticate") == ["Bearer"]


LISTS = (
    "register",
    "discover",
    "report",
    "policy",
    "lock",
    "link",
    "read_keys",
    "write_keys",
)
ANYONE = {"tokens": False, "client": "", "page_writes": ""}


async def test_a_client_can_ask_what_it_may_do(socket_path: Path) -> None:
    gate = gate_of("ops", "shop", "policy")
    everything = {right: ["*"] for right in LISTS} | {"admin": True, "backup": True}
    known = {"tokens": True, "page_writes": "", "read_keys": [], "write_keys": []}
    known |= {"lock": [], "link": []}
    async with running(gate=gate, admin_socket=socket_path) as harness:
        told = [
            (await harness.get("/access", by(name))).json
            for name in ("ops", "shop", "policy")
        ]
        async with (
            ClientSession(connector=UnixConnector(str(socket_path))) as session,
            session.get("http://localhost/access") as answer,
        ):
            by_socket = await answer.json()

    assert told == [
        known | everything | {"client": "ops"},
        known
        | {"client": "shop", "admin": False, "register": ["shop", "shop-*"]}
        | {"discover": ["*"], "report": ["*"], "policy": [], "backup": True},
        known
        | {"client": "policy", "admin": False, "register": []}
        | {
            "discover": ["cafe"],
            "report": ["cafe"],
            "policy": ["shop"],
            "backup": False,
        },
    ]
    assert by_socket == known | everything | {"client": "this machine"}


async def test_without_tokens_only_this_machine_may_do_everything() -> None:
    everything = {right: ["*"] for right in LISTS} | {"admin": True, "backup": True}
    async with running() as harness:
        local = await harness.get("/access")
        remote = await harness.get("/access", {"X-Forwarded-For": "10.0.0.7"})
        named = await harness.get("/access", {"Host": "registry.example:8100"})

    assert local.json == ANYONE | everything
    assert remote.json == ANYONE | everything | {"admin": False, "policy": []}
    assert "http://localhost:8100 " in str(named.json["page_writes"])


async def test_metrics_can_be_left_open() -> None:
    async with running(gate=gate_of("ops"), has_open_metrics=True) as harness:
        assert (await harness.get("/metrics")).status == 200
        assert (await harness.get("/cluster")).status == 401


async def test_only_its_service_may_change_a_registration() -> None:
    async with running(gate=gate_of("shop", "ops")) as harness:

        async def ask(
            method: str, path: str, client: str, body: object = None
        ) -> object:
            answer = await harness.request(method, path, body=body, headers=by(client))
            return answer.status if answer.status < 400 else answer.code

        assert await ask("POST", "/register", "shop", SHOP) == 200
        assert await ask("POST", "/register", "ops", BILLING) == 200
        for method, path, body in (
            ("POST", "/register", BILLING),
            ("POST", "/register", SHOP | {"service_id": "billing-1"}),
            ("POST", "/heartbeat/billing-1", None),
            ("DELETE", "/deregister/billing-1", None),
            ("POST", "/instances/billing-1/drain", None),
            ("PUT", "/services/shop/policy", {}),
            ("POST", "/hosts/10.0.0.1/drain", None),
        ):
            assert await ask(method, path, "shop", body) == "not_permitted", path
        assert await ask("POST", "/heartbeat/shop-1", "shop") == 200
        assert await ask("POST", "/heartbeat/unknown", "shop") == "unknown_service_id"
        assert await ask("DELETE", "/deregister/shop-1", "shop") == 200
        assert await ask("DELETE", "/deregister/billing-1", "ops") == 200
        taken = SHOP | {"service_id": "billing-1"}
        assert await ask("POST", "/register", "shop", taken) == 200  # It is free now.
        assert await ask("DELETE", "/deregister/billing-1", "shop") == 200
        assert await ask("POST", "/register", "ops", BILLING) == 200
        assert await ask("POST", "/register", "shop", SHOP) == 200
        listed = (await harness.get("/services/billing", by("shop"))).json["instances"]
        assert isinstance(listed, list)
        assert len(listed) == 1


async def test_a_client_may_only_read_the_services_of_its_token() -> None:
    async with running(gate=gate_of("guest")) as harness:
        denied = (
            "/services",
            "/services/shop",
            "/services/shop/history",
            "/services/shop/policy",
            "/route/shop",
            "/events",
            "/events?service=cafe&service=shop",
            "/why?q=shop",
            "/refusals",
            "/history",
            "/history?service=cafe&service=shop",
            "/breakers",
            "/metrics",
        )
        for path in denied:
            answer = await harness.get(path, by("guest"))
            assert (answer.status, answer.code) == (403, "not_permitted"), path
        assert (await harness.get("/services/cafe", by("guest"))).status == 200
        for path in ("/breakers?service=cafe", "/history?service=cafe"):
            assert (await harness.get(path, by("guest"))).status == 200
        picks = {"picks": [{"service": "cafe"}, {"service": "shop"}]}
        answer = await harness.request(
            "POST", "/route", body=picks, headers=by("guest")
        )
        made = answer.json["picks"]
        assert isinstance(made, list)
        assert [p["problem"]["code"] for p in made] == [
            "unknown_service",
            "not_permitted",
        ]


async def test_reports_need_permission_for_their_services() -> None:
    async with running(gate=gate_of("guest")) as harness:
        codes = []
        for report in (
            {"service": "cafe", "instance": "10.0.0.1:80", "error": 9},
            {"service": "shop", "instance": "10.0.0.1:80", "error": 9},
        ):
            answer = await harness.request(
                "POST", "/report", body=report, headers=by("guest")
            )
            codes.append(answer.status)

    assert codes == [202, 403]


async def test_a_pick_can_be_reported_to_another_replica() -> None:
    """Its id names the service, except for picks of the released version."""
    async with running(gate=gate_of("guest")) as harness:

        async def report(*picks: str) -> Answer:
            body = [{"pick": pick, "outcome": "error"} for pick in picks]
            return await harness.request(
                "POST", "/report", body=body, headers=by("guest")
            )

        taken = await report("b.7:cafe.1", "b.7.2", "no pick", "b.7:x y.1")
        partly = await report("b.7:cafe.1", "b.7:shop.1")
        refused = await report("b.7:shop.1")

    counts = [taken.json[name] for name in ("forwarded", "ignored", "unknown")]
    assert (taken.status, counts) == (202, [2, 1, 1])
    assert (partly.json["forwarded"], partly.json["ignored"]) == (1, 1)
    assert b"some reports were ignored: the client 'guest' may not" in partly.body
    assert (refused.status, refused.code) == (403, "not_permitted")


async def test_permission_to_discover_includes_reports() -> None:
    """By the id of the pick: the replica that issued it knows the service.

    Else a trial call would never be told of, and the instance never come back.
    """
    async with running(gate=gate_of("guest", "ops")) as harness:
        picked = {}
        for name in ("cafe", "shop"):
            body = {"name": name, "host": "10.0.0.1", "port": 80}
            await harness.request("POST", "/register", body=body, headers=by("ops"))
            answer = await harness.get(f"/route/{name}?lease=1", by("ops"))
            picked[name] = answer.json["pick"]
        told = []
        for name in ("cafe", "cafe", "shop"):
            report = {"pick": picked[name], "outcome": "success"}
            answer = await harness.request(
                "POST", "/report", body=report, headers=by("guest")
            )
            told.append((answer.status, answer.json.get("accepted")))

    assert told == [(202, 1), (202, 0), (403, None)]


async def _is_fast(
    harness: Harness, path: str, client: str, method: str = "GET"
) -> bool:
    """Ask twice; return whether the second answer was given without aiohttp."""
    for _ in range(2):
        before = harness.cases.fast_answers
        answer = await harness.request(method, path, headers=by(client))
        assert answer.status == 200, answer.body
    return harness.cases.fast_answers > before


async def test_permitted_requests_take_the_fast_path() -> None:
    gate = gate_of("shop", "guest", "ops")
    async with running(gate=gate) as harness:
        headers = by("shop")
        await harness.request("POST", "/register", body=SHOP, headers=headers)
        assert await _is_fast(harness, "/services/shop", "shop")
        assert await _is_fast(harness, "/route/shop", "shop")
        assert (await harness.get("/services/shop", by("guest"))).status == 403
        assert (await harness.get("/services/shop")).status == 401

        gate.tokens = gate_of("guest").tokens
        assert (await harness.get("/services/shop", headers)).code == "unknown_token"
        beat = await harness.request("POST", "/heartbeat/shop-1", headers=headers)
        assert beat.code == "unknown_token"


async def test_the_socket_in_the_data_directory_needs_no_token(
    socket_path: Path,
) -> None:
    async with running(gate=gate_of("guest"), admin_socket=socket_path) as harness:
        assert os.stat(socket_path).st_mode & 0o777 == 0o600
        async with ClientSession(connector=UnixConnector(str(socket_path))) as session:
            async with session.get("http://registry/services") as answer:
                assert answer.status == 200
            async with session.put(
                "http://registry/services/shop/policy", json={}
            ) as answer:
                assert answer.status == 200
        assert (await harness.get("/services")).status == 401


class _Wire(asyncio.Transport):
    """A connection from somewhere."""

    def __init__(self, remote: str) -> None:
        super().__init__({"peername": (remote, 1)})


@pytest.mark.parametrize(
    ("remote", "is_local"),
    [
        ("127.0.0.1", True),
        ("::1", True),
        ("::ffff:127.0.0.1", True),
        ("10.0.0.1", False),
        ("::ffff:10.0.0.1", False),
    ],
)
def test_clients_on_this_machine_are_recognized(remote: str, is_local: bool) -> None:
    request: web.Request = make_mocked_request("GET", "/", transport=_Wire(remote))

    assert caller_of(request) == ConnectionPeer(remote, is_local=is_local)


async def test_addresses_behind_the_registry_are_shown_to_readers_of_all_services() -> (
    None
):
    partly = (PartlyReachable("shop", "10.0.0.1", 80, "unreachable from a only"),)
    async with running(gate=gate_of("guest", "shop")) as harness:
        vitals = replace(harness.cases.vitals, partly_reachable=partly)
        harness.cases.vitals = vitals
        guest, shop = [
            (await harness.get("/cluster", by(name))).json for name in ("guest", "shop")
        ]

    assert (guest["partly_reachable"], _ip_addresses(guest)) == ([], {""})
    assert shop["partly_reachable"] == [asdict(partly[0])]
    assert _ip_addresses(shop) == {"10.0.0.2", ""}


def _ip_addresses(cluster: dict[str, object]) -> set[object]:
    members = cluster["members"]
    assert isinstance(members, list)
    return {member["ip_address"] for member in members}


async def test_why_answers_about_permitted_services_only() -> None:
    """Two services share an address; nothing reveals the other one."""
    async with running(gate=gate_of("guest", "ops")) as harness:
        for name in ("cafe", "secret"):
            body = {"name": name, "host": "10.0.0.1", "port": 80, "service_id": name[0]}
            await harness.request("POST", "/register", body=body, headers=by("ops"))
        await harness.request("POST", "/register", body={"name": "secret"})

        async def ask(query: str, client: str = "guest") -> Answer:
            return await harness.get(f"/why?q={query}", by(client))

        for query in ("cafe", "c", "10.0.0.1", "10.0.0.1:80"):
            answer = await ask(query)
            assert answer.json["names"] == ["cafe"], query
            assert answer.json["counts"] == {"instances": 1, "healthy": 1}
            assert b"secret" not in answer.body
        for query, needed in (
            ("secret", '["cafe", "secret"]'),
            ("s", '["cafe", "s"]'),  # The id of a hidden service is like any unknown.
            ("unknown", '["cafe", "unknown"]'),
            ("10.0.0.9", '["*"]'),
            ("fd00::9", '["*"]'),
            ("10.0.0.9:80", '["*"]'),
        ):
            answer = await ask(query)
            assert (answer.status, answer.code) == (403, "not_permitted")
            assert f"discover = {needed}" in str(answer.json["detail"])
        assert (await ask("secret", "ops")).json["names"] == ["secret"]
        assert b"secret" in (await ask("cafe", "ops")).body
