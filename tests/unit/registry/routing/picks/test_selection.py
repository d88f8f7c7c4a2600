"""Which instances a pick may choose from: each step by itself."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from registry.discovery.reads import InstanceFilter
from registry.model import (
    Breaker,
    BreakerState,
    Instance,
    MetadataValue,
    Registration,
    ServiceId,
    ServiceName,
    Status,
)
from registry.selection.destinations import Callee, CallKind, destinations, taker
from registry.selection.pools import warmth
from registry.selection.routes import Split, points_of
from registry.state.catalog.commands import Key
from registry.state.catalog.policies.policy import (
    Balancing,
    Policy,
    Route,
    Share,
    Subset,
)
from registry.state.catalog.policies.subsets import is_in
from registry.state.catalog.records import view_of

_SPLIT = (Share(Subset(version="v1"), 95.0), Share(Subset(version="v2"), 5.0))


def _instance(
    port: int = 1,
    *,
    status: Status = Status.HEALTHY,
    state: BreakerState | None = None,
    weight: int = 1,
    version: str = "",
    zone: str = "",
    tags: tuple[str, ...] = (),
    metadata: dict[str, MetadataValue] | None = None,
) -> Instance:
    key: Key = (ServiceName("web"), "h", port)
    registration = Registration(
        service_id=ServiceId(f"web-{port}"),
        name=key[0],
        host=key[1],
        port=port,
        generation=1,
        registered_at_ms=0,
        ttl_seconds=0.0,
        weight=weight,
        version=version,
        zone=zone,
        tags=tags,
        metadata=metadata or {},
    )
    breaker = None if state is None else Breaker(state, "cause", 0, 7)
    return Instance(registration, status, "cause", 0, 1, 0, breaker)


@pytest.mark.parametrize(
    ("instance", "reason"),
    [
        (_instance(version="v1"), ""),
        (_instance(status=Status.STARTING, version="v1"), "starting"),
        (_instance(status=Status.UNHEALTHY, version="v1"), "unhealthy"),
        (_instance(status=Status.DRAINING, version="v1"), "draining"),
        (_instance(status=Status.DRAINING, state=BreakerState.OPEN), "draining"),
        (_instance(version="v2", state=BreakerState.OPEN), "subset"),
        (_instance(zone="z", version="v1", state=BreakerState.OPEN), "filter"),
        (_instance(version="v1", state=BreakerState.OPEN, weight=0), "open"),
        (_instance(version="v1", state=BreakerState.HALF_OPEN), "half_open"),
        (_instance(version="v1", state=BreakerState.FORCED_OPEN), "forced_open"),
        (_instance(version="v1", state=BreakerState.CLOSED), ""),
        (_instance(version="v1", state=BreakerState.MONITOR), ""),
        (_instance(version="v1", state=BreakerState.DISABLED), ""),
        (_instance(version="v1", weight=0), "weight"),
    ],
)
def test_the_first_step_that_rejects_an_instance_is_its_reason(
    instance: Instance, reason: str
) -> None:
    service = Callee("web", None, Policy(routes=(Route(subset=Subset(version="v1")),)))
    call = CallKind(InstanceFilter(None, labels=(("zone", ""),)))

    assert service.destination(call).reason(instance, [0]) == reason


@pytest.mark.parametrize(
    ("subset", "is_within"),
    [
        (Subset(), True),
        (Subset(version="v1", tags=("a", "b"), zone="z", metadata={"n": 1}), True),
        (Subset(version="v2"), False),
        (Subset(tags=("a", "c")), False),
        (Subset(zone="y"), False),
        (Subset(metadata={"n": 1.0}), True),
        (Subset(metadata={"n": True}), False),
        (Subset(metadata={"n": "1"}), False),
        (Subset(metadata={"m": 1}), False),
    ],
)
def test_a_subset_needs_all_its_conditions(subset: Subset, is_within: bool) -> None:
    instance = _instance(version="v1", tags=("a", "b"), zone="z", metadata={"n": 1})

    assert is_in(instance.registration, subset) is is_within


def route_of(routes, attributes):
    service = Callee("web", None, Policy(routes=routes))
    return service.split_for(CallKind(attributes=attributes)).number


def group_of(instances, zone="", panic_pct=0):
    view = view_of("web", 0, tuple(instances), {})
    service = Callee("web", view, Policy(Balancing(panic_pct=panic_pct)))
    found = taker(destinations(service, CallKind(zone=zone), {}.get))
    return found and found.group(0)


def point_of(service, key, purpose=b"split"):
    return points_of(service, purpose)(key)


def drawn_share(split, point):
    return Split("web", 0, Route(split=split)).draw("", lambda: point / 100)


def test_names_of_headers_match_in_any_letter_case() -> None:
    routes = (
        Route(match={"header.X-Canary": "yes"}, subset=Subset()),
        Route(match={"Method": "GET"}, subset=Subset()),
    )

    for name in ("header.x-canary", "Header.X-CANARY"):
        assert route_of(routes, {name: "yes"}) == 0
    assert route_of(routes, {"header.x-canary": "YES"}) == -1
    assert route_of(routes, {"method": "GET"}) == -1


def test_the_first_route_that_matches_decides() -> None:
    routes = (
        Route(match={"header.x-canary": "1", "method": "GET"}, subset=Subset()),
        Route(match={"header.x-canary": "1"}, subset=Subset(version="v2")),
        Route(split=_SPLIT),
    )

    both = {"header.x-canary": "1", "method": "GET", "more": "x"}
    assert route_of(routes, both) == 0
    assert route_of(routes, {"header.x-canary": "1"}) == 1
    assert route_of(routes, {}) == 2
    assert route_of(routes[:2], {"header.x-canary": "0"}) == -1


@pytest.mark.parametrize(
    ("point", "share"), [(0.0, 0), (94.999, 0), (95.0, 1), (99.999, 1)]
)
def test_a_split_follows_its_percentages(point: float, share: int) -> None:
    assert drawn_share(_SPLIT, point) == share


def test_a_share_of_0_percent_is_never_chosen() -> None:
    split = (Share(Subset(), 100 - 1e-7), Share(Subset(), 0.0))

    assert drawn_share(split, 99.9999999) == 0


def test_the_point_of_a_key_never_changes() -> None:
    assert point_of("web", "user-1") == 83.203
    assert point_of("web", "user-1", b"zone") == 98.535
    assert point_of("web2", "user-1") == 24.086
    assert 0.0 <= point_of("web", "\ud800") < 100.0


def test_a_growing_canary_keeps_its_keys() -> None:
    larger = (Share(Subset(version="v1"), 80.0), Share(Subset(version="v2"), 20.0))
    points = [point_of("web", f"user-{n}") for n in range(2_000)]

    in_small = {p for p in points if drawn_share(_SPLIT, p) == 1}
    assert in_small
    assert in_small <= {p for p in points if drawn_share(larger, p) == 1}


def test_all_healthy_instances_with_weight_are_left() -> None:
    one, idle, sick = (
        _instance(1),
        _instance(2, weight=0),
        _instance(3, status=Status.UNHEALTHY),
    )

    assert group_of((one, idle, sick)).instances == (one,)
    standby = group_of((idle, sick))
    assert (standby.instances, standby.is_panic) == ((idle,), False)
    assert group_of((sick,)) is None


def test_if_all_are_cut_off_they_are_used() -> None:
    opened = _instance(1, state=BreakerState.OPEN)
    trying = _instance(2, state=BreakerState.HALF_OPEN)
    forced = _instance(3, state=BreakerState.FORCED_OPEN)
    sick = _instance(4, status=Status.UNHEALTHY, state=BreakerState.OPEN)

    found = group_of((opened, trying, forced, sick))
    assert (found.instances, found.is_panic) == ((opened, trying), True)
    assert group_of((forced, sick)) is None


def test_panic_starts_at_its_percentage() -> None:
    good = [_instance(n) for n in (1, 2)]
    cut = [_instance(n, state=BreakerState.OPEN) for n in (3, 4)]

    assert not group_of([*good, *cut], panic_pct=49).is_panic
    panic = group_of([*good, *cut], panic_pct=50)
    assert panic.is_panic
    assert panic.instances == (*good, *cut)
    assert not group_of(good, panic_pct=100).is_panic


@pytest.mark.parametrize(
    ("left", "everybody", "share"),
    [(10, 10, 1.0), (72, 100, 1.0), (50, 100, 0.7)],
)
def test_a_zone_keeps_its_calls_up_to_the_spill_factor(
    left: int, everybody: int, share: float
) -> None:
    near = [_instance(zone="a")] * left + [_instance(zone="a", weight=0)] * 9
    failed = [_instance(zone="a", status=Status.UNHEALTHY)] * (everybody - left)

    assert group_of([*near, *failed, _instance()], "a").near_fraction == pytest.approx(
        share
    )


@pytest.mark.parametrize(
    ("passed_s", "share"),
    [(0.0, 0.1), (1.0, 0.1), (3.0, 0.3), (10.0, 1.0), (99.0, 1.0)],
)
def test_the_weight_grows_during_a_slow_start(passed_s: float, share: float) -> None:
    assert warmth(100.0, 100.0 + passed_s, 10.0, 0.1) == pytest.approx(share)
    assert warmth(100.0, 100.0, 10.0, 0.0) > 0


@st.composite
def _instances(draw: st.DrawFn) -> list[Instance]:
    kinds = st.tuples(
        st.sampled_from(Status),
        st.sampled_from([None, *BreakerState]),
        st.integers(0, 2),
    )
    found = draw(st.lists(kinds, max_size=12))
    return [
        _instance(n, status=status, state=state, weight=weight)
        for n, (status, state, weight) in enumerate(found)
    ]


@given(instances=_instances(), panic_pct=st.integers(0, 100))
def test_random_selections_contain_only_allowed_instances(
    instances: list[Instance], panic_pct: int
) -> None:
    group = group_of(instances, panic_pct=panic_pct)
    left, is_panic = (group.instances, group.is_panic) if group else ((), False)
    states = [i.breaker.state for i in left if i.breaker is not None]

    assert all(i.status is Status.HEALTHY for i in left)
    assert BreakerState.FORCED_OPEN not in states
    assert is_panic == any(i.is_ejected for i in left)
    can_be = [
        i
        for i in instances
        if i.status is Status.HEALTHY
        and (i.breaker is None or i.breaker.state is not BreakerState.FORCED_OPEN)
    ]
    assert bool(left) == bool(can_be)
