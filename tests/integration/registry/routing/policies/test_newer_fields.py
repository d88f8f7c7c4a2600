"""The fields of a policy that came with schemas 14 and 15."""

import pytest

from tests.support.api.harness import running

PATH = "/services/web/policy"
NEWER = {
    "timeout_ms": {"timeout_ms": 500},
    "explicit": {"explicit": ["retry"]},
    "breaker.compare": {"breaker": {"compare": False}},
    "adaptive": {"balancing": {"policy": "adaptive"}},
    "may_wait_ms": {"may_wait_ms": 60_000},
}


async def test_they_are_refused_until_the_upgrade_is_finalized():
    async with running(schema=13) as api:
        for name, policy in NEWER.items():
            refusal = (await api.request("PUT", PATH, body=policy)).json
            assert refusal["code"] == "upgrade_pending"
            assert f"{name} after `registry upgrade finalize`" in refusal["detail"]


async def test_only_the_fields_of_a_later_schema_are_refused():
    async with running(schema=14) as api:
        timed = NEWER["timeout_ms"]
        refusal = await api.request("PUT", PATH, body=timed | NEWER["may_wait_ms"])

        assert "can have may_wait_ms after" in refusal.json["detail"]
        assert (await api.request("PUT", PATH, body=timed)).status == 200


async def test_callers_do_not_get_may_wait_ms():
    """Any policy changes where released libraries retry."""
    async with running() as api:
        await api.register({"name": "web", "host": "10.0.0.1", "port": 1})
        before = (await api.get("/services/web/routing")).json
        await api.request("PUT", PATH, body=NEWER["may_wait_ms"])

        after = (await api.get("/services/web/routing")).json
        assert (after.keys(), after["policy"]) == (before.keys(), None)
        assert (await api.get(PATH)).json["may_wait_ms"] == 60_000


async def test_their_defaults_need_no_upgrade_and_are_not_shown():
    policy = {"timeout_ms": 0, "explicit": [], "breaker": {"compare": True}}
    policy |= {"may_wait_ms": 0}
    async with running(schema=13) as api:
        shown = (await api.request("PUT", PATH, body=policy)).json

    assert {*shown, *shown["breaker"]}.isdisjoint({*NEWER, "compare"})


async def test_they_survive_being_sent_back_and_a_release():
    policy = {field: value for one in NEWER.values() for field, value in one.items()}
    async with running() as api:
        for port, version in ((1, "v1"), (2, "v2")):
            where = {"name": "web", "host": "10.0.0.1", "port": port}
            await api.register(where | {"version": version})
        shown = (await api.request("PUT", PATH, body=policy)).json
        assert (await api.request("PUT", PATH, body=shown)).status == 200
        await api.request(
            "PUT", "/services/web/canary", body={"version": "v2", "pct": 10}
        )

        (stored,) = (await api.get("/policies")).json["policies"]
        assert stored["policy"].pop("routes")
        assert stored["policy"] == policy
        assert (await api.get("/route/web?policy=adaptive")).status == 200


@pytest.mark.parametrize(
    "policy",
    [
        {"explicit": True},
        {"explicit": ["retry", {}]},
        {"timeout_ms": -1},
        {"may_wait_ms": 3_600_001},
    ],
)
async def test_a_wrong_value_is_named(policy):
    async with running() as api:
        (mistake,) = (await api.request("PUT", PATH, body=policy)).json["mistakes"]

    assert mistake.startswith(*policy)
