"""Invalid picks: the error names the field, and is never a 500."""

import pytest

from tests.support.api.picking import picking


@pytest.mark.parametrize(
    ("query", "field"),
    [
        ("policy=fastest", "policy"),
        ("policy=consistent_hash", "key"),
        (f"key={'k' * 513}", "key"),
        ("key=a&key=b", "key"),
        ("n=0", "n"),
        ("n=11", "n"),
        ("n=-1", "n"),
        ("n=1_0", "n"),
        (f"n={'9' * 5_000}", "n"),
        ("lease=maybe", "lease"),
        ("lease_ms=99", "lease_ms"),
        ("lease_ms=600001", "lease_ms"),
        ("lease_ms=99999999999999999999", "lease_ms"),
        ("explain=2", "explain"),
        (f"zone={'z' * 129}", "zone"),
        (f"version={'v' * 129}", "version"),
        (f"tag={'t' * 1025}", "tags"),
        ("&".join(f"tag={n}" for n in range(129)), "tags"),
        (f"exclude={','.join('abc' * 30)}", "exclude"),
        (f"exclude={'e' * 260}", "exclude"),
        (f"metadata.{'k' * 129}=v", "metadata"),
        (f"metadata.k={'v' * 1025}", "metadata"),
        ("metadata.k=1&metadata.k=2", "metadata.k"),
        ("attr.k=1&attr.k=2", "attr.k"),
        ("&".join(f"attr.{n}=1" for n in range(33)), "attrs"),
        ("min_index=x", "min_index"),
        ("stale=1&consistent=1", "stale"),
    ],
)
async def test_what_makes_no_sense_is_refused(query: str, field: str) -> None:
    async with picking() as routes:
        await routes.cases.register()
        answer = await routes.get(f"/route/web?{query}")

    assert (answer.status, answer.code) == (400, "invalid_field")
    assert answer.json["field"] == field


async def test_an_unknown_policy_gets_the_list_of_policies() -> None:
    async with picking() as routes:
        answer = await routes.get("/route/web?policy=fastest")

    detail = answer.json["detail"]
    assert isinstance(detail, str)
    for name in ("round_robin", "least_connections", "weighted", "p2c"):
        assert name in detail


async def test_picks_have_the_consistency_options_of_reads() -> None:
    async with picking(request_deadline_s=0.05) as routes:
        await routes.cases.register()
        future = await routes.get("/route/web?min_index=9")
        consistent = await routes.get("/route/web?consistent=1")
        barriers = routes.cases.consensus.barriers
        routes.cases.consensus.silent_leader(2.5)
        old = await routes.get("/route/web")
        routes.cases.consensus.not_caught_up()
        refused = await routes.get("/route/web")
        stale = await routes.get("/route/web?stale=1")

    assert (future.status, future.code) == (504, "index_not_reached")
    assert consistent.status == 200
    assert barriers == 1
    assert old.headers["X-Registry-Age-Ms"] == "2500"
    assert (refused.status, refused.code) == (503, "not_caught_up")
    assert stale.headers["X-Registry-Stale"] == "true"


@pytest.mark.parametrize(
    ("body", "code"),
    [
        (b"", "invalid_json"),
        (b"[]", "invalid_json"),
        ({}, "invalid_field"),
        ({"picks": []}, "invalid_field"),
        ({"picks": {}}, "invalid_field"),
        ({"picks": [{"service": "web"}] * 101}, "invalid_field"),
    ],
)
async def test_a_body_without_picks_is_refused(body: object, code: str) -> None:
    async with picking() as routes:
        answer = await routes.request("POST", "/route", body)

    assert (answer.status, answer.code) == (400, code)
