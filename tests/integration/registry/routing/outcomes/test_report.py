"""``POST /report`` over HTTP: every form of body, every bound, one answer."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from unittest.mock import Mock

import orjson
import pytest
from aiohttp import ClientSession, web
from multidict import CIMultiDict

from bench.fakes.clock import LoopClock
from registry.diagnosis.refusals import Refusals
from registry.discovery.reads import Discovery
from registry.http.problems import MAX_BODY_BYTES
from registry.protocols.native.endpoints.report import ReportApi
from registry.routing.callers.reporter import CallerReporter
from tests.support.api import harness
from tests.support.api.harness import LOOPBACK, Answer
from tests.support.api.surface import app_of, context_of
from tests.support.api.use_cases import UseCases
from tests.support.until import until
from tests.unit.registry.routing.outcomes.outcomes_world import World

ONE = {"service": "web", "instance": "id-80", "outcome": "error", "status": 500}
MANY = {"service": "web", "instance": "10.0.0.1:81", "ok": 9, "error": 1, "slow": 2}


class Surface:
    """A running application of this one handler."""

    def __init__(
        self, world: World, session: ClientSession, url: str, refusals: Refusals
    ) -> None:
        self.world = world
        self.refusals = refusals
        self._session = session
        self._url = url

    async def post(
        self,
        body: object = None,
        *,
        raw: bytes | AsyncIterator[bytes] | None = None,
        headers: dict[str, str] | None = None,
    ) -> Answer:
        """Post a report; ``body`` goes as JSON, ``raw`` as it is."""
        data = orjson.dumps(body) if raw is None else raw
        async with self._session.post(self._url, data=data, headers=headers) as got:
            return Answer(got.status, CIMultiDict(got.headers), await got.read())

    @property
    def waiting(self) -> float:
        """How many instances and picks are to be told of."""
        return self.world.gatherer.counters()["registry_outcomes_waiting"]


@asynccontextmanager
async def running(
    *, body_within_s: float = 10.0, traffic: Mock | None = None
) -> AsyncIterator[Surface]:
    """Serve on a free port."""
    world = World(LoopClock())
    cases = UseCases(clock=world.clock)
    context = context_of(
        cases,
        reports=world.reports,
        traffic=traffic or Mock(overdue_ms=lambda _: 0),
        discovery=Discovery(consensus=world.consensus, machine=world.machine),
        request_deadline_s=0.2,
        body_within_s=body_within_s,
    )
    app = app_of(context, ReportApi(context))
    runner = web.AppRunner(app)
    await runner.setup()
    await web.TCPSite(runner, LOOPBACK, 0).start()
    url = f"http://{LOOPBACK}:{runner.addresses[0][1]}/report"
    try:
        async with ClientSession() as session:
            surface = Surface(world, session, url, context.refusals)
            yield surface
    finally:
        await runner.cleanup()


async def test_calls_count_as_traffic_of_their_caller() -> None:
    traffic, sums = Mock(overdue_ms=lambda _: 10_030), MANY | {"sample_ms": [7]}
    async with running(traffic=traffic) as surface:
        for caller in ("shop", "-"):
            answer = await surface.post([sums], headers={"X-Registry-Caller": caller})
            assert answer.json["overdue_ms"] == {"web": 10_030}

    traffic.add.assert_called_once_with(
        "web",
        ("shop", "", LOOPBACK),
        calls=10,
        errors=1,
        latencies_ms=(7,),
        server_errors=1,
        given_up=0,
        hung=0,
        timeouts=0,
        overdue=0,
        waiting=0,
        longest_ms=0,
        results={"5xx": 1},
        deferred_ms=0,
    )


async def test_report_makes_a_caller_but_no_miss() -> None:
    async with harness.running() as api:
        job = {"name": "web", "host": "10.0.0.1", "port": 81, "service_id": "one"}
        await api.request("POST", "/register", body=job)
        await api.request("DELETE", "/deregister/one")
        named = {"X-Registry-Caller": "shop"}
        await api.request("POST", "/report", body=MANY, headers=named)
        await CallerReporter(api.context, api.context.lookups).report()
        found = (await api.request("GET", "/services/web/callers")).json

    [caller] = found["callers"]
    assert (found["state"], caller["name"], caller["ways"]) == (
        "idle",
        "shop",
        ["pick"],
    )


def _lines(*documents: object) -> bytes:
    return b"\n".join(map(orjson.dumps, documents)) + b"\n"


@pytest.mark.parametrize(
    ("raw", "content_type", "accepted"),
    [
        (orjson.dumps(ONE), "application/json", 1),
        (orjson.dumps(ONE), "application/octet-stream", 1),
        (orjson.dumps([ONE, MANY]), "application/json", 2),
        (orjson.dumps({"reports": [ONE, MANY]}), "application/json", 2),
        (_lines(ONE, MANY, ONE), "application/x-ndjson", 3),
        (_lines(ONE, MANY, ONE), "application/json", 3),
        (b"\n\r\n" + _lines(ONE), "application/x-ndjson; charset=utf-8", 1),
        (_lines(ONE, MANY).decode().encode("utf-16"), "application/x-ndjson", 2),
        (_lines(ONE, MANY).decode().encode("utf-8-sig"), "application/json", 2),
        (b"", "application/x-ndjson", 0),
        (b"[]", "application/json", 0),
        (b'{"reports": []}', "application/json", 0),
    ],
)
async def test_all_forms_of_a_report_are_accepted(
    raw: bytes, content_type: str, accepted: int
) -> None:
    async with running() as surface:
        answer = await surface.post(raw=raw, headers={"Content-Type": content_type})

    assert answer.status == 202
    assert answer.json == {
        "accepted": accepted,
        "unknown": 0,
        "ignored": 0,
        "forwarded": 0,
        "duplicates": 0,
    }
    assert answer.headers["X-Registry-Node"] == "a"


async def test_the_answer_counts_accepted_reports() -> None:
    async with running() as surface:
        pick = surface.world.pick().pick
        body = [
            {"pick": pick, "outcome": "success", "latency_ms": 12.5},
            {"pick": pick, "outcome": "success"},
            {"pick": "b.1.1", "outcome": "timeout"},
            {"pick": "unknown.1.1", "outcome": "success"},
        ]
        answer = await surface.post(body)

    assert answer.json == {
        "accepted": 1,
        "unknown": 1,
        "ignored": 0,
        "forwarded": 1,
        "duplicates": 1,
    }
    assert surface.world.leases.in_flight == 0


async def test_the_reporter_is_the_peer_of_the_connection() -> None:
    async with running() as surface:
        await surface.post(ONE, headers={"X-Forwarded-For": "10.9.9.9"})
        async with surface.world.running():
            await until(lambda: len(surface.world.items) == 1)

    assert [item.reporter for item in surface.world.items] == [LOOPBACK]


@pytest.mark.parametrize(
    ("body", "field"),
    [
        ({**ONE, "outcome": "fine"}, "outcome"),
        ([ONE, ONE, ONE, {**ONE, "outcome": "fine"}], "reports[3].outcome"),
        ({"reports": [ONE, {**ONE, "status": 99}]}, "reports[1].status"),
        ([ONE, 7], "reports[1]"),
        ({"reports": 7}, "reports"),
        ([ONE] * 1_001, "reports"),
    ],
)
async def test_one_invalid_report_refuses_them_all(body: object, field: str) -> None:
    async with running() as surface:
        answer = await surface.post(body)

        assert (answer.status, answer.code) == (400, "invalid_field")
        assert answer.json["field"] == field
        assert str(answer.json["detail"]).startswith(field)
        assert surface.waiting == 0.0
        assert [one.code for one in surface.refusals.latest("", 10)] == [
            "invalid_field"
        ]


@pytest.mark.parametrize(
    ("raw", "content_type", "detail"),
    [
        (b"", "application/json", "empty"),
        (b"{", "application/json", "it ends too early"),
        (b'"text"', "application/json", "must be an object or a list"),
        (_lines(ONE) + b"{", "application/x-ndjson", "line 2, column 2: "),
        (_lines(ONE) + b"{", "application/json", "line 2, column 2: "),
        (b"\xff\xfe", "application/json", ""),
    ],
)
async def test_a_report_that_is_no_json_is_refused(
    raw: bytes, content_type: str, detail: str
) -> None:
    async with running() as surface:
        answer = await surface.post(raw=raw, headers={"Content-Type": content_type})

        assert (answer.status, answer.code) == (400, "invalid_json")
        assert detail in str(answer.json["detail"])
        assert surface.waiting == 0.0


async def test_up_to_a_thousand_reports_in_one_request() -> None:
    many = [{**MANY, "note": "x" * 100}] * 1_000
    async with running() as surface:
        assert len(orjson.dumps(many)) > 2 * MAX_BODY_BYTES
        taken = await surface.post(many)
        large = await surface.post([{**MANY, "note": "x" * 200}] * 1_000)

    assert (taken.status, taken.json["accepted"]) == (202, 1_000)
    assert (large.status, large.code) == (413, "body_too_large")
    assert "262144" in str(large.json["detail"])


async def test_a_slow_body_is_408() -> None:
    async def slowly() -> AsyncIterator[bytes]:
        yield b"["
        await asyncio.sleep(5.0)
        yield b"]"

    async with running(body_within_s=0.05) as surface:
        answer = await surface.post(raw=slowly())

    assert (answer.status, answer.code) == (408, "body_timeout")


async def test_a_replica_that_is_behind_refuses_reports() -> None:
    async with running() as surface:
        surface.world.consensus.not_caught_up()
        answer = await surface.post(ONE)
        waiting = surface.waiting

    assert (answer.status, answer.code) == (503, "not_caught_up")
    assert waiting == 0.0
