"""Clients of Eureka report a failure by registering again, also when they stop."""

import pytest

from tests.support.api.eureka import instance_body
from tests.support.api.lives_of_services import platform

APP = "/eureka/apps/WEB"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("versions", "loop", "is_worse"),
    [
        (["v2"], "DOWN UP", True),
        (["v2"], "DOWN cancel STARTING UP", False),
        (["v1", "v2"], "DOWN UP", False),
    ],
)
async def test_canary_is_worse_if_it_alone_keeps_going_down(versions, loop, is_worse):
    async with platform() as at:

        async def say(status, versions):
            for version, name in [(v, f"{v}-{n}") for v in versions for n in range(3)]:
                at.later(0.01)
                if status == "cancel":
                    await at.send("DELETE", f"{APP}/{name}")
                    continue
                body = instance_body(
                    "WEB", instanceId=name, hostName=name, status=status,
                    metadata={"version": version},
                )  # fmt: skip
                assert (await at.send("POST", APP, body)).status == 204

        await say("UP", ["v1", "v2"])
        await at.send("PUT", "/services/web/canary", {"version": "v2", "pct": 10})
        for status in loop.split() * 5:
            at.later(5)
            await say(status, versions)

        own = (await at.send("GET", "/services/web/traffic")).json["versions"][1]
        assert (own["listed"], own["verdict"] == "worse") == (3, is_worse)
