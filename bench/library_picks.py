"""`python -m bench.library_picks`: what a policy adds to a pick in the library.

Two views of the same instances take turns in short slices, one with the policy and one
without. Both use the same algorithm and get the same options, so the ratio is the cost
of following the policy. Only a slow start changes the algorithm, to the weighted one.
"""

import time
from statistics import median
from typing import Any

from registry.client import Instance, View
from registry.client.listing import Entry, Routing
from registry.client.picking.picks import BY_POLICY, key_of
from registry.client.watching.view import Freshness
from registry.state.catalog.policies.policy import (
    Balancing,
    Policy,
    Route,
    Share,
    Subset,
    ZoneUse,
)

# The target for each ratio.
LIMIT = 2.0
SIZES = (3, 1_000)
SLICES, PICKS = 100, 500

CANARY = Route(split=(Share(Subset(version="v1"), 95), Share(Subset(version="v2"), 5)))
TESTERS = Route(match={"header.x-canary": "1"}, subset=Subset(version="v2"))
HEADERS = {"Accept": "*/*", "User-Agent": "shop", "X-Canary": "1"}
CASES: dict[str, tuple[Policy, dict[str, Any]]] = {
    "canary": (Policy(routes=(CANARY,)), {}),
    "canary behind a route": (Policy(routes=(TESTERS, CANARY)), {}),
    "canary, weighted": (Policy(Balancing("weighted"), routes=(CANARY,)), {}),
    "canary by key": (Policy(routes=(CANARY,)), {"key": "user-7"}),
    "canary by key, consistent hash": (
        Policy(Balancing("consistent_hash"), routes=(CANARY,)),
        {"key": "user-7"},
    ),
    "route by one of three headers": (
        Policy(routes=(TESTERS, CANARY)),
        {"headers": HEADERS},
    ),
    "required zone": (Policy(Balancing(zone=ZoneUse.REQUIRE)), {"zone": "a"}),
    "during a slow start": (Policy(Balancing(slow_start_ms=600_000)), {}),
}


def main() -> None:
    """Print the ratio for each policy and size."""
    print(f"target: at most {LIMIT:g} times")
    for name, (policy, options) in CASES.items():
        for size in SIZES:
            plain, routed = _views(policy, size)
            algorithm = policy.balancing.policy or BY_POLICY
            pairs = [
                (
                    _cost_us(routed, BY_POLICY, **options),
                    _cost_us(plain, algorithm, **options),
                )
                for _ in range(SLICES)
            ]
            ratio = median(one / other for one, other in pairs)
            cost_us = median(one for one, _ in pairs)
            print(f"{name}, {size} instances: {ratio:.2f} times ({cost_us:.1f} us)")


def _views(policy: Policy, size: int) -> tuple[View, View]:
    instances = tuple(
        Instance(
            service_id=str(port),
            host="10.0.0.1",
            port=port,
            version="v1" if port % 3 else "v2",
            zone="ab"[port % 2],
        )
        for port in range(1, size + 1)
    )
    plain, routed = (View("shop", Freshness(), lambda _: None) for _ in range(2))
    since_s = {key_of(instances[0]): time.monotonic()}
    plain.update(instances)
    routed.update(instances, Routing(policy, list(map(Entry, instances)), since_s))
    return plain, routed


def _cost_us(
    view: View, algorithm: str, key: str = "", zone: str = "", headers: Any = None
) -> float:
    began_s = time.thread_time()
    for _ in range(PICKS):
        view.pick(algorithm, key=key, zone=zone, headers=headers)
    return (time.thread_time() - began_s) / PICKS * 1e6


if __name__ == "__main__":
    main()
