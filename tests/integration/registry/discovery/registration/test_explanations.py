"""No end, failure or drain of an instance is refused for the text that explains it."""

import json
from urllib.parse import quote

import pytest

from tests.support.api.harness import running
from tests.support.api.syncs import pod, registry

TEXTS = pytest.mark.parametrize(
    "text",
    [b"boom\r\nat 3\x1b\x00", b"boom \xff\xe2\x82", b"boom " + b"at 3 " * 20_000],
    ids=["lines", "not UTF-8", "long"],
)
CONSUL = {"Name": "shop", "Address": "10.0.0.1", "Port": 80}
CONSUL["Check"] = {"CheckID": "c", "TTL": "1m", "Status": "passing"}


async def send(bed, request, body=None):
    """Send it to a listed instance, and return the cause of its last change."""
    api = bed.api
    if "/v1/" in request:
        await api.request("PUT", "/v1/agent/service/register", body=CONSUL)
    elif "/syncs/" in request:
        await bed.process().has(pod(1, service_id="db"))
        body = body.replace(b"TERM", b"%d" % bed.catalog.syncs.records["east"].term)
    else:
        await api.register(dict(pod(1, service_id="db").body))
    assert bed.listed() == [1]

    body = body or b""
    head = f"{request} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(body)}\r\n"
    answer = await api.send(head.encode(), body)

    assert (answer.status, bed.listed()) == (200, []), answer.body
    cause = list(api.cases.machine.state.history.of("shop"))[-1].cause
    assert cause.isprintable()
    return cause, "X-Registry-Warning" in answer.headers or b"warnings" in answer.body


@TEXTS
@pytest.mark.parametrize(
    "start",
    [
        "DELETE /deregister/db?crashed=",
        "PUT /v1/agent/check/fail/c?note=",
        "PUT /v1/agent/service/maintenance/shop?enable=true&reason=",
    ],
)
async def test_any_text_in_a_query(start, text):
    async with registry() as bed:
        cause, _ = await send(bed, start + quote(text))
        assert "boom" in cause


@pytest.mark.slow
@TEXTS
@pytest.mark.parametrize(
    ("target", "body"),
    [
        ("POST /heartbeat/db", b'{"status": "unhealthy", "note": "%b"}'),
        ("POST /heartbeat/db", b"status=unhealthy&note=%b"),
        ("POST /instances/db/drain", b'{"reason": "%b"}'),
        ("PUT /machines/10.0.0.1/maintenance", b'{"reason": "%b"}'),
        ("PUT /v1/agent/check/update/c", b'{"Status": "critical", "Output": "%b"}'),
        (
            "POST /syncs/east/copies",
            b'{"term": TERM, "step": 9, "remove": ["db"], "crashed": "%b"}',
        ),
        (
            "POST /syncs/east/copies",
            b'{"term": TERM, "step": 9, "put": [{"service_id": "db", "origin": "pod",'
            b' "registration": {"name": "shop", "host": "10.0.0.1", "port": 80},'
            b' "digest": "2", "trouble": "%b"}]}',
        ),
    ],
    ids=["note", "form", "drain", "machine", "output", "crashed", "trouble"],
)
async def test_any_text_in_a_body(target, body, text):
    async with registry() as bed:
        cause, has_warning = await send(bed, target, body % text)
        assert ("boom" in cause, has_warning) == (True, True)


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("crashed=a%0Ab", ("crashed: a b", True)),
        ("crashed=a&crashed=b", ("crashed: a; b", False)),
    ],
)
async def test_a_crash_stays_a_crash(query, expected):
    async with registry() as bed:
        assert await send(bed, f"DELETE /deregister/db?{query}") == expected
        assert bed.catalog.state_of("shop") == "down"


@pytest.mark.parametrize(
    ("value", "kept"), [(137, "137"), (["a", "b"], "a; b"), ("a\ud83d", "a\ufffd")]
)
async def test_any_value_explains(value, kept):
    async with registry() as bed:
        body = json.dumps({"reason": value}).encode()
        cause, _ = await send(bed, "POST /instances/db/drain", body)
        assert cause == f"drained: {kept}"


async def test_other_fields_and_options_keep_their_rules():
    async with registry() as bed:
        broken = b'{"Name": "shop", "Port": 80, "Tags": ["\xff"]}'
        path, long = "/v1/agent/service/register", "x" * 9000
        answers = [
            await bed.api.request("PUT", path, raw=broken),
            await bed.api.request("DELETE", f"/deregister/db?other={long}"),
            await bed.api.get(f"/services/shop?note={long}"),
        ]
        assert [one.status for one in answers] == [400, 431, 431]


async def test_a_long_stack_trace_keeps_its_last_line():
    trace = "Traceback\n" + '  File "shop.py", line 1\n' * 100 + "KeyError: 'price'\n"
    async with running() as api:
        service_id = (await api.register()).json["service_id"]

        await api.request("DELETE", f"/deregister/{service_id}?crashed={quote(trace)}")

        cause = api.context.catalog.tombstones.get(service_id).cause
        assert cause.startswith("crashed: Traceback")
        assert cause.endswith("KeyError: 'price'")


async def test_a_crash_in_the_body_of_a_deregistration_gets_a_warning():
    async with running() as api:
        service_id = (await api.register()).json["service_id"]

        body = {"crashed": "exit code 3"}
        answer = await api.request("DELETE", f"/deregister/{service_id}", body=body)

        assert "?crashed=" in answer.json["warnings"][0]
