"""A single success has a short way through ``POST /report``. No client can tell."""

from random import Random
from unittest.mock import Mock

import orjson
import pytest

from tests.support.api.harness import running
from tests.support.api.tokens import by, gate_of

ID = "cafe-1"
# For each field: usual values, and others. None leaves the field out.
VALUES = {
    "service": (["cafe"], ["shop", "Cafe", " cafe", "none", "", 7, None]),
    "instance": (
        [ID, "10.0.0.1:80", "http://10.0.0.1:80/"],
        [f"{ID} ", "shop-1", "10.0.0.1:81", "[10.0.0.1]:080", "", 80, None]
        + [f"http://10.0.0.1:80/{rest}" for rest in ("\x01", "\xa0", "é", "x" * 300)],
    ),
    "outcome": (["success"], ["SUCCESS", "error", "cancelled", "fine", "", 1, None]),
    "status": ([None, 200], [0, 99, 429, 501, 503, 600, 200.0, "200", True, ""]),
    "latency_ms": ([None, 12, 0.25], [0, -0.0, -1, 2_001, 1e8, "12", True, [], 2**63]),
    "pick": ([None], ["", "b.7:cafe.1"]),
    "ok": ([None], [0, 3]),
    "latencyMs": ([None], [7]),
}
ENDS = (*[b""] * 12, b"\n", b"\r\n", b" ", b"}", b"\n{}", b"\0")
HEADERS = (
    {},
    {"Content-Type": "application/x-ndjson"},
    {"X-Registry-Caller": "till"},
    {"X-Registry-Caller": "-"},
    {"X-Forwarded-For": "10.9.9.9"},
    {"TE": "trailers"},  # aiohttp takes it.
)


def random_body(random):
    values = {
        name: random.choice(odd if random.random() < 0.08 else usual)
        for name, (usual, odd) in VALUES.items()
    }
    sent = {n: v for n, v in values.items() if v is not None or random.random() < 0.02}
    body = orjson.dumps(sent, option=orjson.OPT_INDENT_2 * (random.random() < 0.03))
    if random.random() < 0.03:
        body = body.replace(b"cafe", random.choice((b"caf\\u0065", b"caf\xff")))
    return body + random.choice(ENDS)


async def shown_after_reports(*, has_short_way):
    random, answers, taken = Random(63), [], []
    async with running(gate=gate_of("guest", "ops")) as api:
        context, take = api.context, api.context.reports.take_success
        for name in ("cafe", "shop"):
            body = {"name": name, "host": "10.0.0.1", "port": 80}
            body["service_id"] = f"{name}-1"
            await api.request("POST", "/register", body=body, headers=by("ops"))

        def take_success(*values):
            taken.append(has_short_way and take(*values))
            return taken[-1]

        context.reports.take_success = take_success
        context.traffic.add = Mock()
        for _ in range(600):
            headers = by(random.choice(("guest", "ops"))) | random.choice(HEADERS)
            raw = random_body(random)
            answer = await api.request("POST", "/report", raw=raw, headers=headers)
            names = sorted(answer.headers)
            answers.append((raw, answer.status, names, answer.body))
        metrics = (await api.get("/metrics", by("ops"))).body.splitlines()
        calls = sorted(
            (*call.args, call.kwargs["errors"], latency_ms)
            for call in context.traffic.add.call_args_list
            for latency_ms in call.kwargs["latencies_ms"] or [0] * call.kwargs["calls"]
        )
        counters = [one for one in metrics if one.startswith(b"registry_reported_")]
        assert counters
        return (answers, calls, sorted(counters), context.lookups.take()), sum(taken)


@pytest.mark.slow
async def test_random_bodies_have_the_same_effect_on_the_short_and_the_general_way():
    expected, _ = await shown_after_reports(has_short_way=False)

    found, short = await shown_after_reports(has_short_way=True)

    assert found == expected
    assert short > 150
    assert {status for _, status, _, _ in found[0]} == {202, 400, 403}
