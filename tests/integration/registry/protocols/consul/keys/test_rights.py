"""Who may do what with keys and sessions, and what the others are told."""

import asyncio
import time
from base64 import b64encode
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import orjson
import pytest
from aiohttp import ClientSession, UnixConnector
from structlog.testing import capture_logs

from bench.launchers import issuer
from bench.launchers.issuer import CLUSTER, Signer, trusting
from bench.launchers.releases import SCHEMAS
from registry.errors import UnknownToken
from registry.http.access import token_file
from registry.http.access.gate import END_EARLY_S, Gate
from registry.http.access.grants import STRANGER, Permission
from registry.http.request import ConnectionPeer
from tests.support.api.consul import running_consul
from tests.support.api.harness import Answer, Harness
from tests.support.api.key_tokens import (
    BACKUP,
    FABIO,
    FILE,
    OPS,
    PAY,
    SHOP,
    TWIN,
    VIEWER,
    WITHOUT_BACKUP,
    entry,
    gate_with,
)
from tests.support.api.tokens import bearer
from tests.support.until import until

pytestmark = pytest.mark.usefixtures("token_kind")

Headers = dict[str, str]

SECRET = b'{"name": "hunter2"}'
KEYS = ("common", "pay/card", "shop/a", "shop/b/c", "shopping")
ACCOUNTS = (
    FILE
    + issuer.entry('service_account = "shop/*"', 'write_keys = "shop/*"')
    + issuer.entry('service_account = "edge/*"', 'discover = "*"')
)
FOREIGN_PAGE = {"Origin": "https://other.invalid", "Sec-Fetch-Site": "cross-site"}
# All that tells a browser's read by http from a program's.
REBOUND_PAGE = {"Host": "other.invalid:8100", "Accept-Language": "en"}


@asynccontextmanager
async def filled(gate: Gate | None, **options: Any) -> AsyncIterator[Harness]:
    async with running_consul(gate=gate, **options) as api:
        for key in KEYS:
            assert (await put(api, f"kv/{key}", OPS, SECRET)).body == b"true"
        yield api


async def put(api: Harness, path: str, by: Headers, body: bytes = b"") -> Answer:
    return await api.request("PUT", f"/v1/{path}", raw=body, headers=by)


async def txn(api: Harness, by: Headers, *steps: tuple[str, str]) -> Answer:
    value = b64encode(SECRET).decode()
    body = [{"KV": {"Verb": verb, "Key": key, "Value": value}} for verb, key in steps]
    return await api.request("PUT", "/v1/txn", body=body, headers=by)


async def names(api: Harness, by: Headers, query: str = "?keys") -> Any:
    return orjson.loads((await api.get(f"/v1/kv/{query}", by)).body)


async def session(api: Harness, by: Headers) -> str:
    return str((await put(api, "session/create", by)).json["ID"])


def refusal(answer: Answer) -> tuple[int, str]:
    return answer.status, answer.headers.get("X-Registry-Code", "")


DENIED, NOT_FOUND = (403, "not_permitted"), (404, "not_found")


@pytest.mark.parametrize("plain", [False, True])
async def test_each_key_needs_its_right(plain: bool) -> None:
    async with filled(gate_with(), plain=plain) as api:
        for by, key, statuses in (
            (OPS, "shop/a", [200, 200, 200]),
            (SHOP, "shop/b/c", [200, 200, 200]),
            (SHOP, "common", [200, 403, 403]),
            (SHOP, "commons", [403, 403, 403]),
            (SHOP, "shopping", [403, 403, 403]),
            (SHOP, "pay/absent", [403, 403, 403]),
            (VIEWER, "shop/absent", [404, 403, 403]),
        ):
            answers = [
                await api.request(method, f"/v1/kv/{key}", headers=by)
                for method in ("GET", "PUT", "DELETE")
            ]
            assert (key, [answer.status for answer in answers]) == (key, statuses)


async def test_a_client_is_told_its_rights_for_keys() -> None:
    async with running_consul(gate=gate_with()) as api:
        told = [(await api.get("/access", by)).json for by in (SHOP, FABIO, OPS)]

    assert [(one["read_keys"], one["write_keys"]) for one in told] == [
        (["common", "shop/*"], ["shop/*"]),
        ([], []),
        (["*"], ["*"]),
    ]


async def test_lists_leave_out_what_is_not_permitted() -> None:
    async with filled(gate_with()) as api:
        assert await names(api, SHOP) == ["common", "shop/a", "shop/b/c"]
        assert await names(api, SHOP, "?keys&separator=/") == ["common", "shop/"]
        pairs = await names(api, SHOP, "shop?recurse")
        assert [pair["Key"] for pair in pairs] == ["shop/a", "shop/b/c"]
        present, absent = [
            await api.get(f"/v1/kv/pay/{start}?recurse", SHOP) for start in "cx"
        ]

    assert present.status == absent.status == 404
    for answer in (present, absent):
        assert "may read no key with" in answer.headers["X-Registry-Warning"]
    assert present.headers["X-Consul-Index"] == absent.headers["X-Consul-Index"]


async def test_a_cached_value_goes_only_to_tokens_that_may_still_read_it() -> None:
    gate, path = gate_with(), "/v1/kv/shop/a?stale"
    async with filled(gate) as api:
        for _ in range(3):
            assert (await api.get(path, SHOP)).status == 200
        assert [(await api.get(path, by)).status for by in (PAY, {})] == [403, 404]
        gate.renew(token_file.read(entry("shop", read_keys=["common"])))
        assert (await api.get(path, SHOP)).status == 403


async def test_deleting_a_tree_needs_a_pattern_for_all_of_it() -> None:
    async with filled(gate_with()) as api:
        wide = await api.request("DELETE", "/v1/kv/shop?recurse", headers=SHOP)
        assert b'write_keys = ["shop/*", "shop*"]' in wide.body
        assert (await txn(api, SHOP, ("delete-tree", ""))).status == 409
        assert await names(api, OPS) == [*KEYS]
        await api.request("DELETE", "/v1/kv/shop/?recurse", headers=SHOP)
        assert await names(api, OPS) == ["common", "pay/card", "shopping"]


async def test_a_transaction_reveals_no_other_key() -> None:
    verbs = ("get", "get-or-empty", "check-index", "check-session", "check-not-exists")
    async with filled(gate_with()) as api:
        for verb in (*verbs, "set", "cas", "lock", "unlock", "delete", "delete-cas"):
            present, absent = [
                await txn(api, SHOP, ("set", "shop/new"), (verb, key))
                for key in ("pay/card", "pay/none")
            ]
            assert b'{"OpIndex":1,"What":"Permission denied' in present.body
            assert present.body.replace(b"card", b"none") == absent.body
        assert await names(api, OPS) == [*KEYS]
        for first in (("get", "common"), ("set", "shop/a")):
            tree = await txn(api, SHOP, first, ("get-tree", ""))
            found = {one["KV"]["Key"] for one in orjson.loads(tree.body)["Results"]}
            assert found == {"common", "shop/a", "shop/b/c"}


async def test_a_session_belongs_to_the_name_of_its_token() -> None:
    renewed = entry("second").replace('"second"', '"shop"') + 'write_keys = "shop/*"'
    async with filled(gate_with(FILE + renewed)) as api:
        assert refusal(await put(api, "session/create", VIEWER)) == DENIED
        own = await session(api, SHOP)
        assert own.encode() in (await api.get("/v1/session/list", VIEWER)).body
        for path in (
            f"session/renew/{own}",
            f"kv/shop/a?acquire={own}",
            f"kv/shop/a?release={own}",
        ):
            assert refusal(await put(api, path, TWIN)) == DENIED
            assert (await put(api, path, bearer("second"))).status == 200
        assert (await put(api, f"session/renew/{own}", OPS)).status == 200


async def test_another_token_ends_a_session_only_if_it_may_write_its_keys() -> None:
    async with filled(gate_with()) as api:
        own, idle = await session(api, SHOP), await session(api, SHOP)
        await put(api, f"kv/shop/a?acquire={own}", SHOP)
        for session_id, by, status in (
            (idle, TWIN, 403),
            (own, PAY, 403),
            (own, VIEWER, 403),
            (own, TWIN, 200),
            (idle, OPS, 200),
        ):
            answer = await put(api, f"session/destroy/{session_id}", by)
            assert answer.status == status
        assert (await api.get("/v1/session/list", OPS)).body == b"[]"


async def test_two_accounts_of_one_entry_are_different_clients() -> None:
    async with filled(trusting(ACCOUNTS)) as api:
        own = await session(api, bearer(CLUSTER.token("shop/web")))
        for account, status in (("shop/web", 200), ("shop/job", 403)):
            by = bearer(CLUSTER.token(account))
            assert (await put(api, f"session/renew/{own}", by)).status == status


@pytest.mark.parametrize("plain", [False, True])
async def test_a_session_outlives_the_switch_to_tokens(plain: bool) -> None:
    gate = Gate()
    async with running_consul(gate=gate, plain=plain) as api:
        own = await session(api, {})
        gate.renew(token_file.read(FILE))
        assert (await put(api, f"session/renew/{own}", SHOP)).status == 200
        assert (await put(api, f"kv/shop/a?acquire={own}", SHOP)).body == b"true"


async def test_the_admin_socket_has_all_keys(socket_path: Path) -> None:
    async with (
        filled(gate_with(), admin_socket=socket_path),
        ClientSession(connector=UnixConnector(str(socket_path))) as own,
        own.get("http://localhost/v1/kv/pay/card?raw") as answer,
    ):
        assert await answer.read() == SECRET


def test_a_certificate_has_rights_for_keys_but_hides_no_expired_token() -> None:
    gate = trusting(
        ACCOUNTS
        + issuer.entry('certificate = "db.invalid"', 'write_keys = "db/*"')
        + issuer.entry('certificate = "proxy.invalid"', 'discover = "*"')
    )

    def admit(name: str, token: str | None = None) -> Any:
        caller = ConnectionPeer("192.0.2.1", names=(name,))
        return gate.admit_optional(caller, token, Permission.READ_KEYS)

    assert admit("db.invalid").allows(Permission.WRITE_KEYS, "db/leader")
    assert admit("proxy.invalid") is STRANGER
    with pytest.raises(UnknownToken, match="claim exp"):
        admit("proxy.invalid", f"Bearer {CLUSTER.token(exp=1)}")


async def test_no_key_is_written_until_an_entry_has_backup() -> None:
    gate = gate_with()
    async with filled(gate) as api:
        gate.renew(token_file.read(WITHOUT_BACKUP))
        for answer in (
            await put(api, "kv/shop/a", SHOP),
            await put(api, "kv/shop/a", OPS),
            await txn(api, SHOP, ("set", "shop/a")),
        ):
            assert b"--name backup --backup" in answer.body
            assert b"admin does not count" in answer.body
        assert (await api.get("/v1/kv/shop/a?raw", SHOP)).body == SECRET
        assert (
            await api.request("DELETE", "/v1/kv/shop/a", headers=SHOP)
        ).status == 200


async def test_requests_for_keys_count_for_the_rate_limit() -> None:
    gate = gate_with(FILE + entry("slow", read_keys=["*"], per_second=0.001))
    async with filled(gate) as api:
        answers = [await api.get("/v1/kv/common", bearer("slow")) for _ in range(2)]

    assert [answer.status for answer in answers] == [200, 500]
    assert answers[1].headers["X-Registry-Code"] == "too_many_requests"


@pytest.mark.parametrize("plain", [False, True])
async def test_the_audit_log_names_keys_but_no_value(plain: bool) -> None:
    async with filled(gate_with(), plain=plain) as api:
        with capture_logs() as lines:
            await put(api, "kv/shop/a", SHOP, SECRET)
            await put(api, "kv/pay/card", SHOP, SECRET)
            await api.get("/v1/kv/pay/card", SHOP)
            await txn(api, SHOP, ("get", "common"), ("set", "shop/b"))
            await put(api, f"session/renew/{await session(api, SHOP)}", SHOP)
            await put(api, "txn", SHOP, SECRET)
        refusals = (await api.get("/refusals", FABIO)).body

    audit = [line for line in lines if line["event"] == "Audit"]
    assert [(line["who"], line.get("of_key"), line["result"]) for line in audit] == [
        ("shop", "shop/a", "200"),
        ("shop", "pay/card", "not_permitted"),
        ("shop", "pay/card", "not_permitted"),
        ("shop", "shop/b", "200"),
        ("shop", None, "200"),
        ("shop", None, "invalid_json"),
    ]
    assert "hunter2" not in f"{lines} {refusals!r}"
    assert b"pay/card" not in refusals


async def held_query(api: Harness, by: Headers, path: str) -> asyncio.Task[Answer]:
    index = (await api.get(path, by)).headers["X-Consul-Index"]
    query = asyncio.create_task(api.get(f"{path}&index={index}", by))
    await until(lambda: api.context.watchers.count == 1)
    return query


@pytest.mark.parametrize("plain", [False, True])
@pytest.mark.parametrize(
    ("left", "path"),
    [
        ("", "shop/?recurse"),
        (entry("viewer", discover=["*"]), "shop/?recurse"),
        (entry("viewer", read_keys=["common"]), "shop/a?raw"),
    ],
    ids=["withdrawn", "no keys", "other keys"],
)
async def test_a_held_query_that_has_lost_its_right_fails(
    plain: bool, left: str, path: str
) -> None:
    gate = gate_with()
    async with filled(gate, plain=plain) as api:
        query = await held_query(api, VIEWER, f"/v1/kv/{path}")
        gate.renew(token_file.read(entry("ops", admin=True, backup=True) + left))
        await put(api, "kv/shop/a", OPS, b"new")
        assert (await query).status == 403


async def test_a_removed_token_is_refused_instead_of_finding_no_keys() -> None:
    gate = gate_with()
    async with filled(gate) as api:
        for _ in range(2):
            gate.renew(token_file.read("# There are no tokens."))
            assert refusal(await api.get("/v1/kv/shop/a", VIEWER))[0] == 403
        assert (await api.get("/v1/kv/shop/a", bearer("other"))).status == 404

        gate.renew(token_file.read(FILE))
        assert (await api.get("/v1/kv/shop/a", VIEWER)).status == 200


@pytest.mark.parametrize("plain", [False, True])
async def test_an_unknown_token_that_was_made_for_keys_is_refused(plain: bool) -> None:
    by = bearer(token_file.mint(for_keys=True)[0])
    async with filled(gate_with(), plain=plain) as api:
        for answer in (
            await api.get("/v1/kv/shop/a", by),
            await api.get("/v1/session/list", by),
            await put(api, "kv/shop/a", by),
        ):
            assert refusal(answer) == (403, "unknown_token")
            assert answer.body.startswith(b"ACL not found")
        await assert_answers_of_0_3_0(api, bearer(token_file.mint()[0]))
    async with filled(None, plain=plain) as api:
        assert (await api.get("/v1/kv/shop/a", by)).status == 200


async def test_a_client_without_keys_is_told_the_cause_first() -> None:
    async with filled(gate_with()) as api:
        for by, cause in (
            ({}, "No token"),
            (bearer("other"), "The token is unknown"),
            (FABIO, "The token has no rights"),
        ):
            text = (await put(api, "kv/a", by)).body.decode()
            assert (text.startswith(cause), len(text) < 80) == (True, True)
            assert (await api.get("/v1/kv/a", by)).headers["X-Registry-Warning"] == text


async def test_a_held_query_ends_with_its_token() -> None:
    gate, expires_s = trusting(ACCOUNTS), int(time.time()) + 86_400
    by, path = bearer(CLUSTER.token(exp=expires_s)), "/v1/kv/shop/a?raw"
    async with filled(gate) as api:
        query = await held_query(api, by, path)
        gate.wall_s = lambda: expires_s
        await put(api, "kv/shop/a", OPS, b"new")
        assert refusal(await query) == (403, "unknown_token")

        gate.wall_s = lambda: expires_s - END_EARLY_S - 0.05
        index = (await api.get(path, by)).headers["X-Consul-Index"]
        assert (await api.get(f"{path}&index={index}", by)).body == b"new"


async def assert_answers_of_0_3_0(api: Harness, by: Headers) -> None:
    for path in ("kv/shop/a", "kv/?keys", "kv/shop/?recurse&dc=x", "session/list"):
        answer = await api.get(f"/v1/{path}", by)
        assert refusal(answer) == NOT_FOUND
        assert answer.headers["X-Consul-Index"] == "1"
    for path in ("kv/shop/a", "session/create", "session/renew/x", "txn", "kv"):
        assert refusal(await put(api, path, by)) == (400, "not_offered")


async def test_clients_without_rights_for_keys_get_the_answers_of_0_3_0() -> None:
    gate = trusting(ACCOUNTS + entry("slow", discover=["*"], per_second=0.001))
    tokens = (
        "unknown",
        "slow",
        "ey.damaged.token",
        CLUSTER.token("edge/fabio"),
        CLUSTER.token("edge/fabio", exp=1),
        Signer("new").token("edge/fabio"),
        CLUSTER.token("other/fabio"),
    )
    async with filled(gate) as api:
        barriers = api.consensus.barriers
        for by in ({}, FABIO, BACKUP, FABIO | FOREIGN_PAGE, *map(bearer, tokens)):
            await assert_answers_of_0_3_0(api, by)
        assert api.consensus.barriers == barriers


async def test_polling_optional_keys_is_no_trouble() -> None:
    async with filled(gate_with()) as api:
        before = (await api.get("/refusals", OPS)).json
        with capture_logs() as lines:
            for by in ({}, FABIO) * 5:
                answer = await api.get("/v1/kv/fabio/config?recurse", by)
        assert "no rights for keys" in answer.headers["X-Registry-Warning"]
        assert (await api.get("/refusals", OPS)).json == before
        assert len(lines) == 1


@pytest.mark.parametrize(
    ("token", "expected"),
    [
        (CLUSTER.token(exp=1), (403, "unknown_token")),
        (CLUSTER.token(aud="other"), (403, "unknown_token")),
        (CLUSTER.token(exp=None), (403, "unknown_token")),
        (CLUSTER.token(iss="https://mistyped.invalid"), (403, "unknown_token")),
        (Signer("new").token(exp=1e11), (500, "keys_missing")),
    ],
    ids=["expired", "audience", "of a Secret", "issuer", "new key"],
)
async def test_an_account_with_rights_for_keys_gets_no_false_404(
    token: str, expected: tuple[int, str]
) -> None:
    async with filled(trusting(ACCOUNTS)) as api:
        assert refusal(await api.get("/v1/kv/shop/a", bearer(token))) == expected


async def test_without_tokens_only_foreign_pages_are_kept_from_keys() -> None:
    path = "/v1/kv/common?stale"
    async with filled(None) as api:
        for program in (
            {"X-Forwarded-For": "192.0.2.1"},
            {"Accept-Language": "en", "Host": "192.0.2.1:8100"},
            {"Sec-Fetch-Site": "same-origin", "Host": "localhost:8100"},
            REBOUND_PAGE | {"Sec-Fetch-Mode": "cors"},  # Node.js
            *[{"Host": REBOUND_PAGE["Host"]}] * 3,  # The answer is cached then.
        ):
            assert (await api.get(path, program)).status == 200
        writing = REBOUND_PAGE | {"Origin": "http://other.invalid:8100"}
        for answer in (
            await api.get(path, REBOUND_PAGE),
            await api.get(path, FOREIGN_PAGE),
            await api.get("/v1/session/list", REBOUND_PAGE),
            await put(api, "kv/common", FOREIGN_PAGE),
            await put(api, "kv/common", writing),
            await txn(api, writing, ("get", "common")),
        ):
            assert refusal(answer) == (403, "sent_by_page")


async def test_with_tokens_a_browser_reads_under_any_name() -> None:
    async with filled(gate_with()) as api:
        assert (await api.get("/v1/kv/common", SHOP | REBOUND_PAGE)).status == 200
        assert (await put(api, "kv/shop/a", SHOP | FOREIGN_PAGE)).status == 403


async def test_pages_get_the_answers_of_0_3_0_until_the_upgrade_is_finalized() -> None:
    async with running_consul(schema=SCHEMAS["0.3.0"]) as api:
        for page in (FOREIGN_PAGE, REBOUND_PAGE):
            await assert_answers_of_0_3_0(api, page)
