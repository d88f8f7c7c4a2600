"""With the file of `registry envoy-config`, no GET fails when instances are killed."""

from contextlib import ExitStack
from itertools import product

import pytest

from bench.launchers.ports import LOOPBACK
from tests.clients.proxied_site import Route, SteadyCaller, proxied_site
from tests.support.services.small import SmallServices
from tests.support.services.small_process import SmallServiceProcess

pytestmark = pytest.mark.clients

CALLERS = 16
NEAR, FAR, V1, V2 = (
    {"zone": "near"},
    {"zone": "far"},
    {"version": "v1"},
    {"version": "v2"},
)
SPLIT = {"routes": [{"split": [{"subset": V1, "pct": 60}, {"subset": V2, "pct": 40}]}]}
# The policy, the instances that are killed, and the one that lasts; None: a failover.
CASES = {
    "failover": ({}, [{}], None),
    "zone": ({}, [NEAR], FAR),
    "canary": (SPLIT, [V2], V1),
    "canaries": (SPLIT, [V2, V2], V1),
    "proven": (SPLIT, [V1], V2),
    "own-retry": ({"retry": {"on": ["reset"]}}, [{}], {}),
    "two": ({}, [{}, {}], {}),
    "two-zones": ({}, [NEAR, FAR], FAR),
}
TRIALS = [*product(CASES, ("round_robin", "least_connections", "consistent_hash"))]
# A hashed call leaves its instances only by ejections, and Envoy ejects at most half.
TRIALS.remove(("canaries", "consistent_hash"))
# Strangers can cause ejections, so these must not lead to a canary.
TRIALS.remove(("proven", "consistent_hash"))


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    with proxied_site(tmp_path_factory.mktemp("retries")) as site:
        site.cluster.start()
        yield site


@pytest.mark.parametrize(("case", "algorithm"), TRIALS)
def test_no_concurrent_get_fails(site, case, algorithm):
    name = f"gateway-{case}-{algorithm}"
    policy, killed, lasting = CASES[case]
    policy = policy | {"balancing": {"policy": algorithm}}
    with ExitStack() as stack:
        (survivor,) = stack.enter_context(SmallServices(LOOPBACK))
        if lasting is None:
            policy["failover"] = [f"{name}-spare"]
            site.add(f"{name}-spare", survivor)
        else:
            site.add(name, survivor, **lasting)
        victims = [stack.enter_context(SmallServiceProcess()) for _ in killed]
        for victim, fields in zip(victims, killed, strict=True):
            site.add(name, victim, **fields)
        site.ask(f"/services/{name}/policy", "PUT", policy)
        (to,) = stack.enter_context(site.proxy("gateway", name))
        routes = [
            Route(to.origin, to.path, {"X-Registry-Key": str(n)})
            for n in range(CALLERS)
        ]
        callers = [stack.enter_context(SteadyCaller(route)) for route in routes]
        callers[-1].wait_for_calls(5)

        for victim in victims:
            victim.kill()
        callers[-1].wait_for_calls(20)
    assert [failure for caller in callers for failure in caller.failures] == []


def test_overloaded_service_gets_each_call_once(site):
    with SmallServices(LOOPBACK) as (busy,):
        site.add("gateway-busy", busy)
        with site.proxy("gateway", "gateway-busy") as (route,):
            busy.status, before = 503, busy.probes
            assert {route.failure() for _ in range(4)} == {"503 b'ok'"}
            assert busy.probes - before == 4
