"""However a request names a service, the token is judged by what is then done."""

import asyncio
import itertools
from typing import Any

import orjson
import pytest

from tests.support.api.harness import Answer, Harness, running
from tests.support.api.tokens import BILLING, by, gate_of

CAFE = {"name": "cafe", "host": "10.0.0.1", "port": 80, "service_id": "c"}
# In no request, so an answer that has it shows the service.
PLACE = "10.6.6.6"
SECRET = {"name": "secret", "host": PLACE, "port": 80, "service_id": "s"}
OPTIONS = (
    "_=1",
    "service=cafe",
    "service=secret",
    "Service=cafe",
    "Service=secret",
    "service[]=secret",
    "amp;service=secret",
    "service=cafe,secret",
    "service=",
    "SERVICE=no%20name",
)


async def _fill(harness: Harness) -> None:
    for body in (CAFE, SECRET):
        await harness.request("POST", "/register", body=body, headers=by("ops"))
        path = f"/breakers/{body['name']}/{body['service_id']}/force-open"
        answer = await harness.request(
            "POST", path, body={"reason": "test"}, headers=by("ops")
        )
        assert answer.status == 200, answer.body


async def test_no_spelling_of_an_option_shows_another_service() -> None:
    shown = 0
    async with running(gate=gate_of("guest", "ops")) as harness:
        await _fill(harness)
        for path in ("/breakers", "/sd/prometheus"):
            for options in itertools.product(OPTIONS, repeat=2):
                query = "&".join(options)
                answer = await harness.get(f"{path}?{query}", by("guest"))
                assert PLACE.encode() not in answer.body, (path, query)
                assert answer.status in (200, 400, 403), (path, query)
                shown += b"10.0.0.1" in answer.body

    assert shown


@pytest.mark.slow
@pytest.mark.parametrize(
    "target",
    [
        "/services/secret/",
        "/services/%73ecret%20",
        "/services/secret?service=cafe",
        "/services/cafe/../secret",
        "/services/cafe%2F..%2Fsecret",
        "//services/secret",
        "/services//secret",
        "/services/?service=cafe",
        "/services/%20?name=cafe",
        "/route/secret/?Service=cafe",
        "/instances/s%0A?service_id=c",
        "/why?Q=s",
        "/why?q=c&Q=s",
        "/why?Q=http://x@10.6.6.6:80/c",
        "http://x/services/secret/",
    ],
)
async def test_no_spelling_of_a_path_shows_another_service(target: str) -> None:
    async with running(gate=gate_of("guest", "ops")) as harness:
        await _fill(harness)
        token = by("guest")["Authorization"]
        head = f"GET {target} HTTP/1.1\r\nHost: x\r\nAuthorization: {token}\r\n"
        for _ in range(2):
            answer = await harness.send(head.encode())
            found = orjson.loads(answer.body)
            assert PLACE not in str(found.get("instances")), found
            assert found.get("service_name") != "secret"


async def test_an_option_counts_under_its_known_name_if_it_is_there_twice() -> None:
    async with running(gate=gate_of("ops")) as harness:
        await _fill(harness)
        for query in ("service=cafe&Service=secret", "Service=secret&service=cafe"):
            answer = await harness.get(f"/breakers?{query}", by("ops"))
            listed: Any = answer.json["breakers"]
            assert [breaker["service"] for breaker in listed] == ["cafe"]
            assert "Service has no effect" in str(answer.json["warnings"])


def _bodies() -> list[bytes]:
    """Return registrations that name both services, or the id of the other."""
    rest = {"host": "10.0.0.9", "port": 80}
    names = ({"name": "shop", "Name": "billing"}, {"Name": "billing", "name": "shop"})
    texts = [orjson.dumps(name | rest).decode() for name in names]
    texts += [
        orjson.dumps({"name": "shop", "serviceId": "billing-1"} | rest).decode(),
        orjson.dumps({"name": "shop", "service_id": " billing-1 "} | rest).decode(),
        orjson.dumps({"NAME": " billing\n"} | rest).decode(),
        '{"name": "shop", "host": "10.0.0.9", "port": 80, "name": "billing"}',
        "name=billing&host=10.0.0.9&port=80",
        "Name=billing&name=shop&host=10.0.0.9&port=80",
        "name=shop&service%5Fid=billing-1&host=10.0.0.9&port=80",
    ]
    return [text.encode(code) for text in texts for code in ("utf-8", "utf-16")]


async def test_no_spelling_of_a_body_changes_another_service() -> None:
    async with running(gate=gate_of("shop", "ops")) as harness:

        async def billing() -> object:
            return (await harness.get("/services/billing", by("ops"))).json

        await harness.request("POST", "/register", body=BILLING, headers=by("ops"))
        before, codes = await billing(), set()
        for body in _bodies():
            for path in ("/register", "/register/?name=shop&Name=shop"):
                answer = await harness.request(
                    "POST", path, raw=body, headers=by("shop")
                )
                codes.add(answer.status)
                assert await billing() == before, body

    assert codes == {200, 403}


async def test_an_id_that_moves_during_a_request_is_judged_again(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async with running(gate=gate_of("guest", "ops")) as harness:
        await _fill(harness)
        consensus, waits = harness.cases.consensus, asyncio.Event()
        wait_applied = consensus.wait_applied

        async def wait(index: int, *, deadline_s: float) -> bool:
            waits.set()
            return await wait_applied(index, deadline_s=deadline_s)

        monkeypatch.setattr(consensus, "wait_applied", wait)
        answer = await harness.get("/instances/c", by("guest"))
        index = int(answer.headers["X-Registry-Index"])
        path = f"/instances/c?min_index={index + 2}"
        waiting = asyncio.create_task(harness.get(path, by("guest")))
        await asyncio.wait_for(waits.wait(), 10.0)
        await harness.request("DELETE", "/deregister/c", headers=by("ops"))
        moved = SECRET | {"service_id": "c"}
        await harness.request("POST", "/register", body=moved, headers=by("ops"))
        late = await waiting

    assert (answer.status, late.status) == (200, 403)


async def test_why_hides_what_the_tokens_of_others_permit() -> None:
    async with running(gate=gate_of("guest", "shop", "ops")) as harness:
        await _fill(harness)
        refused = await harness.request(
            "POST", "/register", body=CAFE | {"service_id": "c2"}, headers=by("shop")
        )
        guest, ops = [
            await harness.get("/why?q=cafe", by(name)) for name in ("guest", "ops")
        ]

    def details(answer: Answer) -> list[str]:
        refusals: Any = answer.json["refusals"]
        return [refusal["detail"] for refusal in refusals]

    assert details(ops) == [refused.json["detail"]]
    assert details(guest) == ["The token does not permit this request"]
    assert b"shop" not in guest.body


async def test_why_shows_what_is_wrong_with_heartbeats_and_reports() -> None:
    async with running(gate=gate_of("guest", "ops")) as harness:
        await _fill(harness)
        sick = {"status": "sick"}
        await harness.request("POST", "/heartbeat/c", body=sick, headers=by("ops"))
        report = {"service": "cafe", "instance": "c", "outcome": "good"}
        await harness.request("POST", "/report", body=report, headers=by("ops"))
        of_id = await harness.get("/why?q=c", by("guest"))
        of_name = await harness.get("/why?q=cafe", by("guest"))

    assert b"status must be" in of_id.body
    assert b"outcome must be" in of_name.body
