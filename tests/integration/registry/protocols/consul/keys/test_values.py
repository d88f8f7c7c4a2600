"""Values arrive whole by every way of sending them, and only their readers see them."""

import logging
import traceback
from base64 import b64encode
from collections.abc import AsyncIterator
from functools import partial

import orjson
import pytest
from structlog.testing import capture_logs

from registry.http.access import token_file
from registry.http.access.gate import Gate
from registry.http.access.grants import Permission
from registry.state.keys.commands import decode
from registry.state.keys.limits import MAX_VALUE_BYTES
from tests.support.api.consul import running_consul
from tests.support.api.harness import Harness
from tests.support.api.tokens import bearer

both_paths = pytest.mark.parametrize("plain", [False, True], ids=["fast", "aiohttp"])
SECRET = b"swordfish"
NAMED = orjson.dumps(dict.fromkeys(("name", "host", "service_id"), SECRET.decode()))
ENCODED = b64encode(SECRET)


async def in_chunks(body: bytes) -> AsyncIterator[bytes]:
    for at in range(0, len(body), 50_000):
        yield body[at : at + 50_000]


@pytest.mark.slow
@both_paths
@pytest.mark.parametrize("way", ["whole", "chunked", "expecting"])
async def test_a_value_may_have_512_kib_however_it_is_sent(
    plain: bool, way: str
) -> None:
    async with running_consul(plain=plain) as api:
        headers = {"Expect": "100-continue"} if way == "expecting" else {}
        for size in (0, 1, 2**16 - 1, 2**16, MAX_VALUE_BYTES, MAX_VALUE_BYTES + 1):
            value = (bytes(range(256)) * 2_049)[:size]
            raw = in_chunks(value) if way == "chunked" else value
            answer = await api.request("PUT", "/v1/kv/a", raw=raw, headers=headers)
            stored = (await api.get("/v1/kv/a?raw")).body
            if size <= MAX_VALUE_BYTES:
                assert (answer.body, stored == value) == (b"true", True)

    assert (answer.status, len(stored)) == (413, MAX_VALUE_BYTES)
    assert b"too large" in answer.body


@both_paths
async def test_no_browser_takes_a_raw_value_for_a_page(plain: bool) -> None:
    async with running_consul(plain=plain) as api:
        for value in (b"<html></html>", b"", b"{}"):
            await api.request("PUT", "/v1/kv/a.html", raw=value)
            for method in ("GET", "GET", "GET", "HEAD"):
                answer = await api.request(method, "/v1/kv/a.html?raw&stale")
                assert answer.body == (value if method == "GET" else b"")
                assert answer.headers["Content-Type"] == "text/plain"
                assert answer.headers["X-Content-Type-Options"] == "nosniff"
                assert answer.headers["Content-Security-Policy"] == "sandbox"


async def test_head_is_answered_like_get() -> None:
    async with running_consul() as api:
        await api.request("PUT", "/v1/kv/a", raw=b"1")
        for path in ("kv/a", "kv/none", "kv//a", "kv/?recurse", "session/list"):
            got = await api.get(f"/v1/{path}")
            head = await api.request("HEAD", f"/v1/{path}")
            assert (head.status, head.body) == (got.status, b"")
            assert head.headers["X-Consul-Index"] == got.headers["X-Consul-Index"]
            assert int(head.headers.get("Content-Length", 0)) == len(got.body)


def _writes() -> list[tuple[str, bytes]]:
    def txn(**fields: object) -> bytes:
        usual = {"Verb": "set", "Key": "a", "Value": ENCODED.decode()}
        return orjson.dumps([{"KV": usual | fields}])

    text = SECRET.decode()
    paths = ("a", "a?cas=1", "a?cas=x", "a?acquire=x", "a?dc=x", "denied", "a//b", "")
    bodies = (
        *(SECRET, NAMED, b"name=" + SECRET, b"\xff" + SECRET, b'"%b"' % SECRET),
        *(txn(), txn()[:-3], txn().replace(b'"}', b"}"), txn() + SECRET),
        *(txn(Value=text + "!"), txn(Value={text: text}), txn(Value=[text])),
        *(txn(Flags=text), txn(**{text: 1}), txn(Verb="cas"), txn(Key="denied")),
        b"[%b]" % NAMED,
    )
    return [
        *[(f"kv/{p}", value) for p in paths for value in (NAMED, b"name=" + SECRET)],
        ("kv/a", NAMED.ljust(MAX_VALUE_BYTES + 1)),
        *[("txn", body) for body in bodies],
    ]


async def _shown_to_operators(api: Harness, token: str) -> list[bytes]:
    paths = ("/refusals", "/metrics", "/cluster", "/why?q=a", "/why?q=127.0.0.1")
    answers = [await api.get(path, bearer(token)) for path in paths]
    assert {answer.status for answer in answers} == {200}
    return [answer.body for answer in answers]


@pytest.mark.slow
@both_paths
@pytest.mark.parametrize("trouble", ["", "no leader", "a defect", "an encoding"])
async def test_no_value_is_in_a_log_line_a_refusal_a_metric_or_an_error(
    plain: bool, trouble: str, caplog: pytest.LogCaptureFixture
) -> None:
    (token, digest), (admin, admin_digest) = token_file.mint(), token_file.mint()
    entry = partial(token_file.entry, admin=False)
    tokens = token_file.read(
        entry("client", {Permission.WRITE_KEYS: ["a*"]}) % digest
        + entry("backup", {}, backup=True) % token_file.mint()[1]
        + entry("admin", {}, admin=True) % admin_digest
    )
    caplog.set_level(logging.DEBUG)
    more = {"Content-Encoding": "br"} if trouble == "an encoding" else {}
    options = {"request_deadline_s": 0.0} if trouble == "no leader" else {}
    async with running_consul(plain=plain, gate=Gate(tokens), **options) as api:
        api.consensus.has_leader = trouble != "no leader"
        api.consensus.breaks = RuntimeError() if trouble == "a defect" else None
        seen = []
        with capture_logs() as lines:
            for path, body in _writes():
                answer = await api.request(
                    "PUT", f"/v1/{path}", raw=body, headers=bearer(token) | more
                )
                seen += [answer.body, repr(answer.headers).encode()]
                seen.append((await api.get("/refusals", bearer(admin))).body)
            seen += await _shown_to_operators(api, admin)
        # The text of a defect may show any of these.
        records = [*map(decode, api.consensus.proposed), api.context.keys.store.pairs]

    defects = [line["exc_info"] for line in lines if "exc_info" in line]
    assert bool(defects) == (trouble == "a defect")
    tracebacks = [traceback.format_exception(defect) for defect in defects]
    everything = repr([seen, lines, tracebacks, records, caplog.text]).encode()
    assert b"Audit" in everything
    assert SECRET not in everything
    assert ENCODED not in everything
