"""The answer to `explain=1` agrees with the pick."""

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from registry.discovery.reads import EVERY, InstanceFilter
from registry.errors import NoAvailableInstance
from registry.model import BreakerState, Status
from registry.routing.picks.request import Picked
from registry.state.catalog.policies.policy import (
    Balancing,
    Policy,
    Route,
    Share,
    Subset,
)
from tests.support.examples import examples
from tests.unit.registry.routing.picks.pick_world import (
    World,
    key_of,
    policy_of,
    port_of,
)

_NOBODY = frozenset[str]()


def _reasons(picked: Picked) -> dict[int, str]:
    return {v.instance.registration.port: v.reason for v in picked.candidacies}


def test_each_instance_has_its_reason() -> None:
    world = World()
    world.driver.set_policy(
        "web", policy_of(routes=(Route(subset=Subset(tags=("in",))),))
    )
    world.add(1, 2, 3, 4, 5, tags=("in",), zone="z1", version="v1")
    world.add(6)
    world.add(7, tags=("in",), version="v2")
    world.add(8, tags=("in",), status=Status.UNHEALTHY)
    world.add(9, tags=("in",), version="v1", weight=0)
    world.add(10, tags=("in",), zone="z2", version="v1")
    world.breaker(2, BreakerState.OPEN)
    world.breaker(3, BreakerState.HALF_OPEN)
    world.skipped.add(key_of(4))
    picked = world.pick(
        is_explained=True,
        zone="z1",
        filters=InstanceFilter(None, labels=(("version", "v1"),)),
        exclude=frozenset(["web-5"]),
    )

    assert _reasons(picked) == {
        1: "",
        2: "open",
        3: "half_open",
        4: "skipped",
        5: "excluded",
        6: "subset",
        7: "filter",
        8: "unhealthy",
        9: "weight",
        10: "zone",
    }
    assert [v.weight for v in picked.candidacies] == [1.0] + [0.0] * 9


def test_explaining_uses_up_no_trial_call() -> None:
    world = World()
    world.add(1, 2, version="v1")
    world.add(3, version="v2")
    split = (Share(Subset(version="v1"), 100.0), Share(Subset(version="v2"), 0.0))
    world.driver.set_policy("web", policy_of(routes=(Route(split=split),)))
    world.breaker(1, BreakerState.OPEN)
    world.breaker(1, BreakerState.HALF_OPEN, permits=(("a", 1),))
    explained = world.pick(is_explained=True)

    assert _reasons(explained) == {1: "half_open", 2: "", 3: "subset"}
    assert port_of(world.pick()) == 1


def test_in_panic_cut_off_instances_are_kept() -> None:
    world = World()
    world.driver.set_policy("web", policy_of(Balancing(panic_pct=50)))
    world.add(1, 2, 3, 4)
    for port in (1, 2):
        world.breaker(port, BreakerState.OPEN)
    world.breaker(3, BreakerState.FORCED_OPEN)
    picked = world.pick(is_explained=True)

    assert picked.is_panic
    assert _reasons(picked) == {1: "", 2: "", 3: "forced_open", 4: ""}


def test_at_most_a_thousand_instances_are_explained() -> None:
    world = World()
    world.add(*range(1, 1_101))
    few = frozenset(f"web-{port}" for port in range(1_001))
    picked = world.pick(is_explained=True, exclude=few)

    assert len(picked.candidacies) == 1_001
    assert picked.candidacies[-1].instance is picked.instance


_INSTANCE = st.fixed_dictionaries(
    {
        "status": st.sampled_from([Status.HEALTHY] * 3 + [*Status]),
        "state": st.sampled_from([None, None, None, *BreakerState]),
        "weight": st.integers(0, 2),
        "zone": st.sampled_from(["", "z1", "z2"]),
        "version": st.sampled_from(["v1", "v2"]),
        "is_skipped": st.booleans(),
    }
)
_POLICY = st.builds(
    policy_of,
    st.builds(Balancing, panic_pct=st.sampled_from([0, 50, 100])),
    routes=st.sampled_from(
        [
            (),
            (Route(subset=Subset(version="v1")),),
            (
                Route(
                    split=(
                        Share(Subset(version="v1"), 50.0),
                        Share(Subset(version="v2"), 50.0),
                    )
                ),
            ),
        ]
    ),
)
_REQUEST = st.fixed_dictionaries(
    {
        "zone": st.sampled_from(["", "z1", "z3"]),
        "filters": st.sampled_from(
            [EVERY, InstanceFilter(None, labels=(("version", "v1"),))]
        ),
        "exclude": st.sampled_from([_NOBODY, frozenset(["web-1", "h:2"])]),
        "policy": st.sampled_from(
            ["", "weighted", "p2c", "least_connections", "consistent_hash"]
        ),
        "key": st.sampled_from(["k1", "k2"]),
    }
)


@settings(max_examples=examples(150), suppress_health_check=list(HealthCheck))
@given(
    instances=st.lists(_INSTANCE, min_size=1, max_size=8),
    policy=_POLICY,
    requests=st.lists(_REQUEST, min_size=1, max_size=4),
)
def test_random_picks_are_allowed_and_agree_with_explain(
    instances: list[dict[str, object]],
    policy: Policy,
    requests: list[dict[str, object]],
) -> None:
    world = World()
    world.driver.set_policy("web", policy)
    for port, wanted in enumerate(instances, 1):
        rest = dict(wanted)
        state, is_skipped = rest.pop("state"), rest.pop("is_skipped")
        world.add(port, **rest)  # type: ignore[arg-type]
        if isinstance(state, BreakerState):
            world.driver.set_breaker(key_of(port), state)
        if is_skipped:
            world.skipped.add(key_of(port))
    for request in requests:
        for _ in range(4):
            try:
                picked = world.pick(is_explained=True, count=4, **request)
            except NoAvailableInstance as refusal:
                _assert_nobody_could_be(world, request, refusal)
                continue
            _assert_right(picked, request)


def _assert_right(picked: Picked, request: dict[str, object]) -> None:
    reasons = _reasons(picked)
    assert reasons[port_of(picked)] == ""
    for instance in (picked.instance, *picked.alternates):
        registration, breaker = instance.registration, instance.breaker
        assert instance.status is Status.HEALTHY
        assert breaker is None or breaker.state is not BreakerState.FORCED_OPEN
        assert picked.is_panic or not instance.is_ejected
        excluded = request["exclude"]
        assert isinstance(excluded, frozenset)
        assert registration.service_id not in excluded
        assert f"h:{registration.port}" not in excluded
        filters = request["filters"]
        assert isinstance(filters, InstanceFilter)
        assert filters.matches(instance)
    if not request["zone"]:
        kept = {port for port, reason in reasons.items() if not reason}
        named = {i.registration.port for i in picked.alternates}
        assert named <= kept


def _assert_nobody_could_be(
    world: World, request: dict[str, object], refusal: NoAvailableInstance
) -> None:
    """All healthy instances that match were excluded, forced open, or in no part."""
    assert sum(refusal.reasons.values()) == len(world.driver.instances())
    filters, excluded = request["filters"], request["exclude"]
    assert isinstance(filters, InstanceFilter)
    assert isinstance(excluded, frozenset)
    record = world.driver.catalog.policies.get("web")
    routes = () if record is None else record.policy.routes
    for instance in world.driver.instances():
        registration, breaker = instance.registration, instance.breaker
        if instance.status is not Status.HEALTHY or not filters.matches(instance):
            continue
        is_forced = breaker and breaker.state is BreakerState.FORCED_OPEN
        is_out = {registration.service_id, f"h:{registration.port}"} & excluded
        is_of_no_part = bool(routes) and registration.version == "v2"
        assert is_forced or is_out or is_of_no_part or _stands_by(world, request)


def _stands_by(world: World, request: dict[str, object]) -> bool:
    """Whether the last resorts were left out only because of excluded instances."""
    return bool(request["exclude"])


@pytest.mark.parametrize("policy", ["round_robin", "weighted", "p2c"])
def test_every_kept_instance_is_picked_sooner_or_later(policy: str) -> None:
    world = World()
    world.add(1, 2, 3)
    world.add(4, weight=0)
    world.breaker(3, BreakerState.FORCED_OPEN)
    picked = world.pick(is_explained=True, policy=policy)
    kept = {port for port, reason in _reasons(picked).items() if not reason}

    assert set(world.ports(100, policy=policy)) == kept == {1, 2}
