"""The fields of a policy that came with schema 14."""

import pytest

from tests.support.api.harness import running

PATH = "/services/web/policy"
NEWER = {
    "timeout_ms": {"timeout_ms": 500},
    "explicit": {"explicit": ["retry"]},
    "breaker.compare": {"breaker": {"compare": False}},
    "adaptive": {"balancing": {"policy": "adaptive"}},
}


async def test_they_are_refused_until_the_upgrade_is_finalized():
    async with running(schema=13) as api:
        for name, policy in NEWER.items():
            refusal = (await api.request("PUT", PATH, body=policy)).json
            assert refusal["code"] == "upgrade_pending"
            assert f"{name} after `registry upgrade finalize`" in refusal["detail"]


async def test_their_defaults_need_no_upgrade_and_are_not_shown():
    policy = {"timeout_ms": 0, "explicit": [], "breaker": {"compare": True}}
    async with running(schema=13) as api:
        shown = (await api.request("PUT", PATH, body=policy)).json

    assert {*shown, *shown["breaker"]}.isdisjoint({"timeout_ms", "explicit", "compare"})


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
    "policy", [{"explicit": True}, {"explicit": ["retry", {}]}, {"timeout_ms": -1}]
)
async def test_a_wrong_value_is_named(policy):
    async with running() as api:
        (mistake,) = (await api.request("PUT", PATH, body=policy)).json["mistakes"]

    assert mistake.startswith(*policy)
