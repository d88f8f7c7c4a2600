"""What metrics, `GET /refusals` and the doctor tell of keys and sessions."""

import json
import re
from typing import Any

import pytest

from registry.http.access.token_file import mint
from registry.state.keys.limits import MAX_KEY_BYTES, MAX_OPERATIONS, MAX_VALUE_BYTES
from tests.support.api.crowds import read, run, serving
from tests.support.api.harness import Harness
from tests.support.api.key_store import gate_with, limit, put, session
from tests.support.api.tokens import TOKENS, bearer, by, gate_of

ENDED = "00000000-0000-0000-0000-000000000000"
GET_TREE = {"KV": {"Verb": "get-tree", "Key": ""}}


async def metric(api: Harness, pattern: str) -> float:
    """Return the sum of the series that begin with a pattern."""
    text = (await api.get("/metrics")).body.decode()
    # Only the filler of a nearly full limit is named, and only by its folders.
    assert "private" not in text.replace('filler="private/*"', "")
    return sum(map(float, re.findall(rf"^registry_{pattern}\S* (\S+)$", text, re.M)))


async def doctor(api: Harness, client: str = "") -> dict[str, list[Any]]:
    token = TOKENS[client][0] if client else ""
    result = await run(api, "doctor", "--output", "json", token=token)
    found: dict[str, list[Any]] = {}
    for one in json.loads(result.stdout)["findings"]:
        found.setdefault(one["code"], []).append(one)
    found.pop("raft_key_left", None)  # It is about the fake cluster.
    return found


@pytest.mark.parametrize(
    ("limits", "path", "body", "status", "code"),
    [
        ({}, "kv/" + "k" * (MAX_KEY_BYTES + 1), b"", 400, "invalid_field"),
        ({}, "kv/private", bytes(MAX_VALUE_BYTES + 1), 413, "body_too_large"),
        ({}, "txn", [GET_TREE] * (MAX_OPERATIONS + 1), 413, "body_too_large"),
        ({"touched_keys": 1}, "txn", [GET_TREE], 413, "body_too_large"),
        ({"keys": 2}, "kv/private", b"", 507, "too_many_keys"),
        ({"size_bytes": 40}, "kv/private", bytes(9), 507, "too_many_key_bytes"),
        ({"sessions": 1}, "session/create", b"", 507, "too_many_sessions"),
        ({"keys_per_session": 2}, "kv/c?acquire=ID", b"", 507, "too_many_held_keys"),
    ],
    ids=["key", "value", "operations", "trees", "keys", "bytes", "sessions", "held"],
)
async def test_each_bound_has_its_refusal_and_its_count(
    limits: dict[str, int], path: str, body: Any, status: int, code: str
) -> None:
    async with serving() as api:
        holder = await session(api, "private/a", "private/b")
        limit(api, **limits)
        if code in ("too_many_keys", "too_many_key_bytes"):
            await api.request("PUT", "/v1/kv/reserve", raw=body)
        if code == "too_many_sessions":
            await session(api)  # It takes the reserve.
        raw = body if isinstance(body, bytes) else json.dumps(body).encode()

        answer = await api.request("PUT", f"/v1/{path.replace('ID', holder)}", raw=raw)

        assert (answer.status, answer.headers["X-Registry-Code"]) == (status, code)
        assert await metric(api, f'refusals_total{{code="{code}"}}') == 1


async def test_gauges_show_what_can_fill_up_beside_its_limit() -> None:
    async with serving() as api:
        limit(api, keys=10, size_bytes=1_000, sessions=5)
        await session(api, "private", Name="private")
        await session(api, TTL="10s")

        expected = {
            "keys": 1, "keys_limit": 10, "keys_bytes": 14, "keys_limit_bytes": 1_000,
            "sessions": 2, "sessions_limit": 5, "sessions_endless": 1,
        }  # fmt: skip
        assert {name: await metric(api, rf"{name}\b") for name in expected} == expected


@pytest.mark.parametrize("plain", [False, True])
async def test_what_is_normal_for_a_client_is_no_failure_here(plain: bool) -> None:
    async with serving(plain=plain) as api:
        answers = [
            await api.get("/v1/kv/absent"),
            await api.request("PUT", "/v1/kv/private?cas=7", raw=b"x"),
            await api.request("PUT", f"/v1/kv/private?acquire={ENDED}", raw=b"x"),
            await api.request("PUT", f"/v1/session/renew/{ENDED}"),
            await api.request("PUT", "/v1/session/create", body={"TTL": "48h"}),
        ]

        assert [answer.status for answer in answers] == [404, 200, 500, 404, 500]
        assert await metric(api, r'requests_total\S*status="5xx"') == 0
        assert await metric(api, r'requests_total\S*status="4xx"') == 4
        assert (await read(api, "/refusals"))["refusals"] == []
        assert await doctor(api) == {}


@pytest.mark.parametrize("plain", [False, True])
async def test_a_cluster_without_a_leader_counts_as_failing(plain: bool) -> None:
    async with serving(plain=plain, request_deadline_s=0.01) as api:
        api.consensus.silent_leader(10)

        assert (await api.get("/v1/kv/a")).status == 500
        assert (await api.request("PUT", "/v1/kv/a", raw=b"x")).status == 500
        assert await metric(api, r'requests_total\S*/v1/kv\S*status="5xx"') == 2
        assert await metric(api, 'refusals_total{code="no_leader"}') == 1
        assert (await api.get("/keys")).status == 200


async def test_refusals_name_no_key_to_a_token_for_services() -> None:
    async with serving(gate=gate_with('write_keys = ["a"]')) as api:
        answer = await api.request("PUT", "/v1/kv/private", headers=by("guest"))

        assert answer.status == 403
        assert "private" not in str(await read(api, "/refusals", by("ops")))


async def test_warnings_name_no_session_to_a_token_for_services() -> None:
    async with serving(gate=gate_with('discover = ["*"]')) as api:
        await session(api, Name="private")

        for path in ("/refusals", "/why?q=private"):
            assert b"outlives" not in (await api.get(path, by("guest"))).body


async def test_the_doctor_says_that_keys_are_open_once_there_are_some() -> None:
    async with serving() as api, serving(gate=gate_with("")) as secured:
        assert await doctor(api) == {}
        await put(api, "a")
        await put(secured, "a")

        (note,) = (await doctor(api))["keys_without_tokens"]
        assert note["severity"] == "note"
        assert await doctor(secured, "ops") == {}


@pytest.mark.slow
@pytest.mark.parametrize("plain", [False, True])
@pytest.mark.parametrize("for_keys", [False, True])
async def test_the_doctor_names_clients_that_miss_keys_with_an_unknown_token(
    plain: bool, for_keys: bool
) -> None:
    unknown = bearer(mint(for_keys=for_keys)[0])
    async with serving(gate=gate_with(""), plain=plain) as api:

        async def found_after(*clients: dict[str, str]) -> dict[str, list[Any]]:
            for client in clients * 3:
                await api.get("/v1/kv/a", client)
            return await doctor(api, "ops")

        assert await found_after(unknown) == {}
        await put(api, "a")
        assert await found_after({}, by("guest"), by("ops")) == {}
        (note,) = (await found_after(unknown))["keys_unknown_token"]

    assert note["severity"] == "note"


async def test_the_doctor_tells_of_writes_that_lack_an_entry_with_backup() -> None:
    async with serving(gate=gate_of("ops")) as api:
        await api.request("PUT", "/v1/kv/a", headers=by("ops"))

        (note,) = (await doctor(api, "ops"))["keys_need_backup"]

    assert (note["severity"], "admin does not count" in note["text"]) == ("note", True)


async def test_the_doctors_remedy_for_a_session_uses_its_own_token() -> None:
    async with serving(gate=gate_with("")) as api:
        await session(api)

        (note,) = (await doctor(api, "ops"))["endless_session"]

    assert '--header "X-Consul-Token: $SERVICE_REGISTRY_TOKEN" ' in str(note)


async def test_consuls_snapshot_command_is_pointed_to_ours() -> None:
    async with serving() as api:
        assert b"`registry snapshot save`" in (await api.get("/v1/snapshot")).body


async def test_the_doctor_names_a_session_that_can_never_end_and_its_remedy() -> None:
    async with serving() as api:
        await session(api, "other", TTL="10s")
        await session(api, "jobs/\x1b[2Jlock", Name="nightly", Node="n1")

        result = await run(api, "doctor")
        assert result.exit_code == 0
        assert "session 'nightly' of the node 'n1' can never expire" in result.output
        assert re.search(r"ago, and holds 'jobs/\\x1b\[2Jlock'\n", result.output)

        (path,) = re.findall(rf"`curl -X PUT {api.url}(\S+)`", result.output)
        await api.request("PUT", path)
        assert "endless_session" not in await doctor(api)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("rights", "told", "count"),
    [
        ("", "7 sessions can never expire", 1),
        ('read_keys = ["mine"]', "holds 'mine', and 1 more", 6),
        ('read_keys = ["other"]', "holds only keys that you may not read", 6),
    ],
)
async def test_the_doctor_shows_of_sessions_only_what_its_token_may_see(
    rights: str, told: str, count: int
) -> None:
    async with serving(gate=gate_with(f'discover = ["*"]\n{rights}')) as api:
        await session(api, "mine", "private")
        for _ in range(6):
            await session(api)

        found = (await doctor(api, "guest"))["endless_session"]

    assert (told in found[0]["text"], len(found)) == (True, count)
    assert "private" not in str(found)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("limits", "code", "severity", "told"),
    [
        ({"keys": 5}, "keys_nearly_full", "note", "4 of 5 keys"),
        ({"size_bytes": 32}, "keys_full", "problem", "MiB"),
        ({"sessions": 1}, "keys_full", "problem", "1 of 1 sessions"),
    ],
)
async def test_the_doctor_warns_of_a_store_that_fills_up(
    limits: dict[str, int], code: str, severity: str, told: str
) -> None:
    async with serving() as api:
        await session(api, *"abcd", TTL="10s")
        limit(api, **limits)

        (found,) = (await doctor(api))[code]

    assert (found["severity"], told in found["text"]) == (severity, True)
