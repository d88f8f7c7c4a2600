"""What a policy would do, before it is set."""

import pytest

from tests.support.api.harness import Harness, running
from tests.support.api.policies_app import split

POLICY = "/services/shop/policy"
PREVIEW = f"{POLICY}/preview"


async def add(at: Harness, *versions: str, name: str = "shop") -> None:
    for n, version in enumerate(versions):
        host = f"{name}-{n}.invalid"
        await at.register({"name": name, "host": host, "port": 80, "version": version})


@pytest.mark.parametrize("schema", [11, 12])
async def test_a_mistyped_version_shows_where_its_calls_really_go(schema: int) -> None:
    async with running(schema=schema) as at:
        await add(at, "v1", "v1", "v1", "v2")
        answer = await at.request(
            "POST", PREVIEW, body={"routes": [split(V1=95, v2=5)]}
        )
        assert (await at.get(POLICY)).json["default"] is True

    assert answer.json == {
        "service_name": "shop",
        "changes": [
            "Calls go 95 % to version V1, 5 % to version v2;"
            " before, they went to all instances."
        ],
        "routes": [
            {
                "match": {},
                "versions": [
                    {"version": "v1", "share_pct": 0, "present_pct": 75},
                    {"version": "v2", "share_pct": 100, "present_pct": 25},
                ],
                "fails": False,
                "failover": None,
            }
        ],
        "warnings": [
            "No instance has version V1, so its 95 % of the calls go to version v2;"
            " did you mean v1?",
            "No calls go to version v1 (3 listed instances).",
        ],
    }


@pytest.mark.parametrize(
    ("failover", "taker", "fate"),
    [([], None, "fail"), (["gone", "dr"], "dr", "go to the service dr")],
)
async def test_a_route_without_an_instance_fails_or_fails_over(
    failover: list[str], taker: str | None, fate: str
) -> None:
    beta = {"match": {"header.x-beta": "1"}, "subset": {"version": "next"}}
    async with running() as at:
        await add(at, "v1")
        await add(at, "v1", name="dr")
        policy = {"routes": [beta], "failover": failover}
        answer = (await at.request("POST", PREVIEW, body=policy)).json

    first, last = answer["routes"]
    assert first == {
        "match": beta["match"],
        "versions": [{"version": "v1", "share_pct": 0, "present_pct": None}],
        "fails": taker is None,
        "failover": taker,
    }
    assert last["versions"] == [{"version": "v1", "share_pct": 100, "present_pct": 100}]
    assert answer["warnings"] == [
        f"No instance has version next, so calls with header.x-beta=1 {fate}.",
        *(["No instance of the failover service gone is registered."] if taker else []),
    ]


async def test_a_service_without_instances_has_one_warning() -> None:
    async with running() as at:
        answer = await at.request(
            "POST", PREVIEW, body={"routes": [split(v1=95, v2=5)]}
        )

    assert answer.json["warnings"] == ["No instance of shop is listed, so calls fail."]


async def test_a_preview_finds_the_same_mistakes_as_a_change() -> None:
    wrong = {"routes": [split(v1=95)], "lb": {}}
    async with running() as at:
        previewed = await at.request("POST", PREVIEW, body=wrong)
        put = await at.request("PUT", POLICY, body=wrong)

    assert previewed.status == put.status == 400
    assert previewed.json["mistakes"] == put.json["mistakes"]
