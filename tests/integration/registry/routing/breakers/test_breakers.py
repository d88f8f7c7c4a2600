"""Breakers over HTTP: listed, forced and reset, and everything that is refused."""

import io
from datetime import datetime, timedelta

import pytest

from registry.routing.breakers.control import TRIES
from tests.support.api.policies_app import Served, served

FORCE = "/breakers/web/id-1/force-open"
WHY = {"reason": "it burns", "limit_seconds": 60}


async def listed(at: Served, query: str = "") -> list[dict[str, object]]:
    """Return what is listed."""
    answer = await at.get(f"/breakers{query}")
    assert answer.status == 200, answer.body
    found = answer.json["breakers"]
    assert isinstance(found, list)
    return found


async def test_a_breaker_is_forced_open_shown_and_reset() -> None:
    async with served() as at:
        await at.cases.register()
        nothing = await listed(at)
        forced = await at.request("POST", FORCE, WHY)
        shown = await listed(at)
        reset = await at.request("POST", "/breakers/web/10.0.0.1:80/reset")
        closed, every = await listed(at), await listed(at, "?state=all")

    assert (nothing, closed) == ([], [])
    assert forced.status == 200
    assert forced.headers["X-Registry-Index"] == "2"
    assert shown == [forced.json]
    told = forced.json
    since, until = told.pop("since"), told.pop("until")
    assert datetime.fromisoformat(str(until)) - datetime.fromisoformat(
        str(since)
    ) == timedelta(seconds=60)
    assert told == {
        "service": "web",
        "service_id": "id-1",
        "host": "10.0.0.1",
        "port": 80,
        "state": "forced_open",
        "cause": "forced open: it burns",
        "cause_kind": "breaker",
        "ejections": 0,
        "open_ms": 0,
        "limit_ms": 60_000,
        "permits": {},
        "epoch": 512,
    }
    assert every == [reset.json]
    assert (reset.json["state"], reset.json["cause"]) == ("closed", "reset")


async def test_the_time_limit_may_have_the_name_that_drains_use() -> None:
    async with served() as at:
        await at.cases.register()
        forced = await at.request("POST", FORCE, {"reason": "x", "seconds": "1m"})

    assert forced.json["limit_ms"] == 60_000


async def test_forced_closed_is_shown_as_not_judged() -> None:
    async with served() as at:
        await at.cases.register()
        await at.request("POST", "/breakers/web/id-1/force-closed", {"reason": "x"})
        (shown,) = await listed(at, "?state=Disabled")

    assert (shown["state"], shown["limit_ms"]) == ("disabled", 0)
    assert shown["cause"] == "forced closed: x"


async def test_resetting_a_closed_breaker_changes_nothing() -> None:
    async with served() as at:
        await at.cases.register()
        reset = await at.request("POST", "/breakers/web/id-1/reset")

    assert (reset.json["state"], reset.json["since"]) == ("closed", None)
    assert len(at.cases.consensus.proposed) == 1


@pytest.mark.parametrize(
    ("path", "body", "status", "code"),
    [
        ("/breakers/api/id-1/force-open", WHY, 404, "unknown_service"),
        ("/breakers/web/id-9/force-open", WHY, 404, "unknown_instance"),
        ("/breakers/web/10.0.0.1:99/reset", None, 404, "unknown_instance"),
        ("/breakers/web/id-1/open", WHY, 400, "invalid_field"),
        ("/breakers/.web/id-1/reset", None, 400, "invalid_field"),
        (FORCE, None, 400, "invalid_field"),
        (FORCE, {"reason": "  "}, 400, "invalid_field"),
        (FORCE, {"reason": "x", "limit_seconds": -1}, 400, "invalid_field"),
        # In the log 0 is "until reset": what is shorter must not become that.
        (FORCE, {"reason": "x", "limit_seconds": 0.0004}, 400, "invalid_field"),
        (FORCE, {"reason": "x", "limit_seconds": 0}, 400, "invalid_field"),
        (FORCE, {"reason": "x", "limit_seconds": 604_801}, 400, "invalid_field"),
        (FORCE, {"reason": "x", "seconds": 604_801}, 400, "invalid_field"),
        (FORCE, {"reason": "x", "limit_seconds": "soon"}, 400, "invalid_field"),
        (FORCE, {"reason": "x", "limit_seconds": True}, 400, "invalid_field"),
        (FORCE, [], 400, "invalid_json"),
    ],
)
async def test_an_invalid_order_changes_nothing(
    path: str, body: object, status: int, code: str
) -> None:
    async with served() as at:
        await at.cases.register()
        answer = await at.request("POST", path, body)
        shown = await listed(at, "?state=all")

    assert (answer.status, answer.code) == (status, code)
    assert shown == []


async def test_a_body_that_is_too_large_or_broken_is_refused() -> None:
    async with served() as at:
        await at.cases.register()
        large = await at.request("POST", FORCE, raw=io.BytesIO(b" " * 1_100_000))
        broken = await at.request("POST", FORCE, raw=b"{")

    assert (large.status, large.code) == (413, "body_too_large")
    assert (broken.status, broken.code) == (400, "invalid_json")


async def test_an_order_sees_all_earlier_writes() -> None:
    async with served(request_deadline_s=0.05) as at:
        await at.cases.register()
        barriers = at.cases.consensus.barriers
        await at.request("POST", FORCE, WHY)
        seen = at.cases.consensus.barriers - barriers
        at.cases.consensus.has_leader = False
        alone = await at.request("POST", FORCE, WHY)

    assert seen == 1
    assert (alone.status, alone.code) == (503, "no_leader")


async def test_a_breaker_that_keeps_changing_is_a_conflict() -> None:
    async with served() as at:
        await at.cases.register()
        before = at.cases.proposals.before_each
        moves = iter(range(TRIES))

        def meddle() -> None:
            before()
            if next(moves, None) is not None:
                at.meddle()

        at.cases.proposals.before_each = meddle
        answer = await at.request("POST", FORCE, WHY)
        again = await at.request("POST", FORCE, WHY)

    assert (answer.status, answer.code) == (409, "breaker_changed")
    assert answer.json["retry_safe"] is True
    assert again.status == 200


async def test_the_list_is_filtered_and_paged() -> None:
    async with served() as at:
        for port in range(1, 8):
            await at.cases.register(port=port)
            path = f"/breakers/web/10.0.0.1:{port}/force-open"
            await at.request("POST", path, WHY)
        await at.cases.register("api", 9)
        await at.request("POST", "/breakers/api/10.0.0.1:9/force-closed", WHY)
        ports, query = [], "?limit=3"
        for _ in range(4):
            page = (await at.get(f"/breakers{query}")).json
            found = page["breakers"]
            assert isinstance(found, list)
            ports += [breaker["port"] for breaker in found]
            if "next" not in page:
                break
            query = f"?limit=3&after={page['next']}"
        of_web = await listed(at, "?service=web")
        forced = await listed(at, "?state=forced_open&service=api")
        answer = await at.get("/breakers")

    assert ports == [9, 1, 2, 3, 4, 5, 6, 7]
    assert len(of_web) == 7
    assert forced == []
    assert answer.headers["X-Registry-Index"] == "16"


@pytest.mark.parametrize(
    "query",
    [
        "state=opne", "service=.x", "limit=0", "limit=1001", "after=web", "after=a/b",
        "after=a/b:c", "after=a/b:99999999999", "state=open&state=open", "min_index=-1",
        "service=a&service=b",
    ],
)  # fmt: skip
async def test_invalid_options_are_refused(query: str) -> None:
    async with served() as at:
        answer = await at.get(f"/breakers?{query}")

    assert (answer.status, answer.code) == (400, "invalid_field")


async def test_the_list_has_the_wanted_consistency() -> None:
    async with served(request_deadline_s=0.05) as at:
        ahead = await at.get("/breakers?min_index=9")
        at.cases.consensus.silent_leader(3.0)
        old = await at.get("/breakers")
        at.cases.consensus.not_caught_up()
        behind = await at.get("/breakers")

    assert (ahead.status, ahead.code) == (504, "index_not_reached")
    assert (old.status, old.headers["X-Registry-Age-Ms"]) == (200, "3000")
    assert (behind.status, behind.code) == (503, "not_caught_up")
