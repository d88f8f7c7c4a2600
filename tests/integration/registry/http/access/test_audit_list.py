"""`GET /audit` merges the members' records, and never claims more than it has."""

from contextlib import asynccontextmanager

from registry.http.access.audit import MAX_REFUSALS
from registry.protocols.native.endpoints import audit
from tests.support.api.crowds import read
from tests.support.api.harness import running
from tests.support.api.tokens import SHOP, TOKENS, by, gate_of

OPS = by("ops")


@asynccontextmanager
async def with_records():
    async with running(gate=gate_of("ops", "shop", "guest")) as api:
        await api.request("POST", "/register", body=SHOP, headers=by("shop"))
        await api.request("POST", "/instances/shop-1/drain", headers=by("shop"))
        await api.request("POST", "/hosts/10.0.0.1/drain", headers=OPS)
        assert (await api.get("/audit", by("guest"))).status == 403
        yield api


async def kinds(api, query: str) -> list[str]:
    found = await read(api, f"/audit?{query}", OPS)
    return sorted(one["kind"] for one in found["records"])


async def test_records_are_chosen_by_token_kind_and_age(monkeypatch) -> None:
    async with with_records() as api:
        assert await kinds(api, "") == ["admin", "operation", "refusal", "write"]
        assert await kinds(api, "who=shop") == ["operation", "write"]

        later_ms = api.cases.clock.wall_ms() + 3_600_000
        monkeypatch.setattr(api.cases.clock, "wall_ms", lambda: later_ms)
        assert await kinds(api, "kind=admin&since=2h") == ["admin"]
        assert await kinds(api, "since=30m") == []


async def test_an_empty_list_says_what_it_does_not_cover() -> None:
    async with running() as api:
        api.consensus.not_caught_up()
        for _ in range(10 * MAX_REFUSALS):
            api.context.audit.refused_call("10.0.0.1", "Stream", "", "unknown_token")
        found = await read(api, "/audit?who=shop&since=7d")

    assert (found["records"], found["missing"]) == ([], ["b", "c"])
    for text in ("b did not", "when it started", "left out", "no tokens", "reads"):
        assert text in " ".join(found["notes"])


async def test_a_cut_list_covers_a_shorter_period(monkeypatch) -> None:
    async with with_records() as api:
        api.consensus.peers["b"] = api.consensus
        times = [one["at"] for one in (await read(api, "/audit", OPS))["records"]]
        assert times == sorted(times, reverse=True)
        assert "is cut" not in str(await read(api, "/audit?limit=8", OPS))

        # Cut by the merge, by each member's count, and by each member's bytes.
        for limit, room, shown in ((4, 9999, 4), (2, 9999, 2), (8, 250, 2)):
            monkeypatch.setattr(audit, "MAX_PART_BYTES", room)
            found = await read(api, f"/audit?limit={limit}", OPS)
            assert len(found["records"]) == shown
            assert {*found["replicas"][0]["complete_after"].values()} == {times[shown]}
            assert "is cut" in str(found["notes"])


async def test_texts_are_redacted_and_shortened_as_in_the_log() -> None:
    async with running() as api:
        sent = f"{TOKENS['shop'][0]} \udcff {'x' * 10_000}"
        api.context.audit.refused_call("10.0.0.1", "Stream", "", "not_permitted", sent)
        (record,) = (await read(api, "/audit"))["records"]

    assert record["details"]["of_name"].startswith("srt_(hidden) \\udcff x")
    assert len(record["details"]["of_name"]) < 3_000
