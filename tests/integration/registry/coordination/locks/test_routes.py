"""What the routes of locks answer, also to mistakes."""

import pytest

from registry.discovery.registration.short_ids import Derivation
from registry.errors import UpgradePending
from registry.model import RegistrationRequest
from registry.state.catalog.outcomes import Code, Outcome, encode
from tests.integration.registry.coordination.locks.asking import (
    delete,
    end_delay,
    fill,
    renew,
    state,
    take,
    told,
)
from tests.support.api.consul import running_consul
from tests.support.api.harness import running


async def test_a_lock_passes_from_one_holder_to_the_next() -> None:
    async with running() as api:
        first = (await take(api, "job/a", ttl="30s", holder="host-7")).json
        refused = await take(api, "job/b")
        again = (await take(api, "job/a", ttl_seconds=30, holder="host-7")).json
        renewed = (await renew(api, "job/a")).json
        foreign = [await renew(api, "job/b"), await delete(api, "job/b")]
        released = await delete(api, "job/a")
        late = [await delete(api, "job/a"), await renew(api, "job/a")]
        second = await take(api, "job/b")

        assert second.headers["X-Registry-Index"] == str(api.consensus.index)

    fence = first["fence"]
    assert isinstance(first.pop("age_seconds"), float)
    assert first == {"name": "job", "state": "held", "fence": fence} | {
        "holder": "host-7",
        "ttl_seconds": 30,
    }
    assert (refused.status, told(refused)) == (409, "lock_held: job is held by host-7")
    assert (refused.json["holder"], refused.json["fence"]) == ("host-7", fence)
    assert again["fence"] == renewed["fence"] == fence
    assert {(a.status, a.code) for a in foreign + late} == {(404, "lock_not_held")}
    assert released.json == {"name": "job", "state": "free"}
    assert (second.json["holder"], second.json["ttl_seconds"]) == ("127.0.0.1", 15)
    assert int(str(second.json["fence"])) > int(str(fence))


async def test_a_broken_lock_is_delayed_whatever_its_holder_does() -> None:
    async with running() as api:
        fence = (await take(api, "job/a")).json["fence"]
        assert f"has the fence {fence}" in told(await delete(api, "job?fence=1"))
        for _ in range(2):
            broken = (await delete(api, f"job?fence={fence}")).json
            assert (broken["state"], broken["reason"]) == ("delayed", "broken")
        assert "broken by an administrator" in told(await renew(api, "job/a"))
        assert "broken by an administrator" in told(await delete(api, "job/a"))
        for contender in "ab":
            assert (await take(api, f"job/{contender}")).code == "lock_delayed"
        await end_delay(api, "job")
        assert (await take(api, "job/b")).status == 200
        assert (await delete(api, f"job?fence={fence}")).code == "lock_not_held"
        assert await state(api, "job") == "held"


async def test_only_a_listed_instance_of_the_service_leads() -> None:
    async with running() as api:
        for name, number in (("db", 1), ("db", 2), ("web", 3)):
            await api.add(name, number)
        await api.request("POST", "/instances/db-2/drain")
        drained = await take(api, "leader:db/b", service_id="db-2")
        foreign = await take(api, "leader:db/c", service_id="web-3")
        led = (await take(api, "leader:db/a", service_id="db-1")).json

    assert told(drained).endswith("10.0.0.2:80 is draining")
    assert told(foreign) == "not_listed: no instance of db has this service_id"
    assert (led["holder"], led["service_id"]) == ("10.0.0.1:80", "db-1")


async def test_a_short_id_leads_as_its_registration() -> None:
    async with running() as api:
        alias = RegistrationRequest("db", "10.0.0.1", 80, annotations=(("short", "1"),))
        full, _ = await api.cases.registrar.register(alias, deadline_s=api.cases.now_s)
        api.context.short_ids.derive(Derivation(lambda _: "h1", "h1".__eq__))

        assert (await take(api, "leader:web/a", service_id="h1")).code == "not_listed"
        led = await take(api, "leader:db/a", service_id="h1")
        assert led.json["service_id"] == full


MISTAKES: list[tuple[str, object, str]] = [
    ("PUT /locks/new", None, "use PUT /locks/{lock}/{id}"),
    ("POST /locks/job", None, "use POST /locks/{lock}/{id}"),
    ("DELETE /locks/job", None, "add your id to the path"),
    ("DELETE /locks/job/", None, "id is empty"),
    ("DELETE /locks/job/?fence=256", None, "id is empty"),
    ("DELETE /locks/job/%20?fence=256", None, "id is empty"),
    ("DELETE /locks/job//?fence=256", None, "empty segment"),
    ("DELETE /locks//a", None, "empty segment"),
    ("PUT /locks/new/", None, "id is empty"),
    ("POST /locks/job/", None, "id is empty"),
    ("PUT /locks/new/undefined", None, "a variable has no value"),
    ("PUT /locks/new/$ID", None, "id must have"),
    ("PUT /locks/new/" + "a" * 129, None, "id must have"),
    ("PUT /locks/jobs/new/a", None, "has no slash"),
    ("PUT /locks/jobs%2Fnew/a", None, "lock must have"),
    ("PUT /locks/n%C3%A4chtlich/a", None, "lock must have"),
    ("PUT /locks/Leader:db/a", None, "write leader:SERVICE"),
    ("GET /locks/LEADER:db", None, "write leader:SERVICE"),
    ("PUT /locks/leader:/a", None, "write leader:SERVICE"),
    ("PUT /locks/leader:db/a", None, "service_id is missing"),
    ("PUT /locks/db/a", {"service_id": "db-1"}, "only for an election"),
    ("PUT /locks/new/a?wait=30s", None, "never waits"),
    ("PUT /locks/new/a", {"wait": 30}, "never waits"),
    ("PUT /locks/new/a?ttl=60", None, "send it in the JSON body"),
    ("PUT /locks/new/a?ttl_ms=60000", None, "send it in the JSON body"),
    ("PUT /locks/new/a?Holder=me", None, "send it in the JSON body"),
    ("PUT /locks/new/a", {"ttl_s": 60}, "ttl_s is unknown"),
    ("PUT /locks/new/a", {"lease": 60}, "lease is unknown"),
    ("PUT /locks/new/a", {"ttl": 60, "ttl_seconds": 5}, "was sent twice"),
    ("PUT /locks/new/a", {"ttl": 61}, "from 2 to 60"),
    ("PUT /locks/new/a", {"ttl": 0}, "from 2 to 60"),
    ("PUT /locks/new/a", {"ttl": ""}, "ttl_seconds"),
    ("PUT /locks/new/a", {"holder": "a\x1b[2J"}, "holder"),
    ("PUT /locks/new/a", {"holder": "a\nb"}, "holder"),
    ("PUT /locks/new/a", {"holder": "\u202eb"}, "holder"),
    ("PUT /locks/new/a", {"holder": "a" * 201}, "holder"),
    ("PUT /locks/new/a", [], "must be a JSON object"),
    ("PUT /locks/job/a", {"ttl": 60}, "an id of its own"),
    ("PUT /locks/job/a", {"holder": "another machine"}, "an id of its own"),
    ("POST /locks/job/a", {"ttl_seconds": 60}, "keeps the terms of its PUT"),
    ("POST /locks/job/a?ttl=60", None, "keeps the terms of its PUT"),
    ("GET /locks/job?wait=5s", None, "needs an index"),
]


async def test_a_mistake_is_named_and_changes_nothing() -> None:
    async with running() as api:
        assert (await take(api, "job/a")).json["fence"] == 256
        answers = [
            (line, text, told(await api.request(*line.split(), body=body)))
            for line, body, text in MISTAKES
        ]

        assert [each for each in answers if each[1] not in each[2]] == []
        assert len(api.consensus.proposed) == 1


async def test_a_request_that_is_nearly_right_is_taken_as_meant() -> None:
    async with running() as api:
        taken = await api.request("PUT", "/locks/job/a/?_=1", raw=b"TTL=1m")
        renewed = await api.request("POST", "/locks/job/a%0A", body={})
        one, every = await api.get("/locks/job/"), await api.get("/locks/")

    assert taken.json["ttl_seconds"] == renewed.json["ttl_seconds"] == 60
    assert one.json["state"] == "held"
    assert "these are all locks" in str(every.json["warnings"])


async def test_a_defect_is_not_told_as_a_loss(monkeypatch: pytest.MonkeyPatch) -> None:
    async with running() as api:
        await take(api, "job/a")
        refusal = encode(Outcome(Code.INTERNAL_REFUSAL))
        monkeypatch.setattr(api.context.locks, "apply", lambda *_: refusal)

        assert (await renew(api, "job/a")).code == "internal_refusal"


async def test_a_request_with_an_unknown_outcome_can_be_repeated() -> None:
    async with running() as api:
        api.consensus.loses_answers = True
        lost = await take(api, "job/a")
        api.consensus.loses_answers = False

        assert (lost.code, lost.json["retry_safe"]) == ("outcome_unknown", True)
        assert (await take(api, "job/a")).json["fence"] == 256


async def test_no_lock_is_granted_before_the_upgrade_is_finalized(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def refuse(*_: object, schema: int, deadline_s: float) -> None:
        raise UpgradePending(f"needs schema {schema}")

    async with running(schema=11) as api:
        monkeypatch.setattr(api.consensus, "propose_all", refuse)
        for send in (take, renew, delete):
            assert told(await send(api, "job/a")) == "upgrade_pending: needs schema 12"
        assert (await api.get("/locks")).json == {"locks": [], "all_delayed": False}


@pytest.mark.slow
async def test_a_full_store_is_listed_in_pages_and_still_holds_elections() -> None:
    names = [f"job-{number * 7 % 20_000:05}" for number in range(20_000)]
    async with running() as api:
        await fill(api, names)
        await api.add("db")
        assert (await take(api, "job-20000/a")).code == "too_many_locks"
        assert (await take(api, "leader:db/a", service_id="db-1")).status == 200
        pages = [
            (await api.get(f"/locks{query}")).json
            for query in ("", "?after=job-00999&limit=2", "?after=job-19998")
        ]

    listed = [[lock["name"] for lock in page["locks"]] for page in pages]  # type: ignore[attr-defined]
    assert listed == [
        sorted(names)[:1_000],
        ["job-01000", "job-01001"],
        ["job-19999", "leader:db"],
    ]
    assert [page.get("next") for page in pages] == ["job-00999", "job-01001", None]


async def test_keys_and_sessions_neither_show_nor_touch_locks() -> None:
    name = "7f3c1c52-0000-4000-8000-000000000001"  # As a session's id is written.
    async with running_consul() as api:
        await take(api, f"{name}/a")
        for path in ("/v1/session/list", "/v1/kv/?recurse", "/keys", "/sessions"):
            assert name.encode() not in (await api.get(path)).body
        assert (await api.get(f"/v1/session/info/{name}")).body.strip() == b"[]"
        assert (await api.request("PUT", f"/v1/session/renew/{name}")).status == 404
        assert (await api.request("PUT", f"/v1/kv/a?acquire={name}")).status == 500
        await api.request("PUT", f"/v1/session/destroy/{name}")
        await api.request("DELETE", "/v1/kv/?recurse")

        assert (await renew(api, f"{name}/a")).status == 200
