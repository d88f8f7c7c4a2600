"""Random policies and documents: writing and reading them back."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from registry.model import ServiceName
from registry.routing.policies.document import difference, full
from registry.routing.policies.rules import RETRIED, read
from registry.selection.balancing import POLICIES
from registry.state.catalog.policies.policy import (
    DEFAULT,
    Balancing,
    BreakerMode,
    BreakerSettings,
    Policy,
    Retry,
    Route,
    Share,
    Subset,
    Window,
    WindowType,
    ZoneUse,
)

WORDS = st.text("abcxyz.-é", min_size=1, max_size=8)
METADATA = st.one_of(
    st.text(max_size=8),
    st.integers(-(2**62), 2**62),
    st.floats(-1e9, 1e9),
    st.booleans(),
)
STATUSES = ("1xx", "404", "429", "500", "501", "5xx")
NAMES = (
    "balancing", "breaker", "retry", "routes", "failover", "window", "match", "subset",
    "split", "pct", "policy", "mode", "open_ms", "error_statuses", "tags", "metadata",
)  # fmt: skip
PCT = st.integers(0, 100)
JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(),
    lambda inner: (
        st.lists(inner, max_size=4)
        | st.dictionaries(
            st.sampled_from(NAMES) | st.text(max_size=3),
            inner,
            max_size=4,
        )
    ),
    max_leaves=20,
)


@st.composite
def windows(draw: st.DrawFn) -> Window:
    """Return a window that may be."""
    if draw(st.booleans()):
        return Window(WindowType.COUNT, draw(st.integers(50, 10_000)), 10)
    buckets = draw(st.integers(1, 100))
    size = draw(st.integers(max(1_000, buckets * 100), 3_600_000))
    return Window(WindowType.TIME, size, buckets)


@st.composite
def breakers(draw: st.DrawFn) -> BreakerSettings:
    """Return settings of a breaker that may be."""
    open_ms = draw(st.integers(100, 3_600_000))
    permits = draw(st.integers(1, 1_000))
    statuses = draw(st.lists(st.sampled_from(STATUSES), unique=True))
    some = draw(st.integers(0, len(statuses)))
    families = {f"{status[0]}xx" for status in statuses[:some]}
    return BreakerSettings(
        mode=draw(st.none() | st.sampled_from(BreakerMode)),
        window=draw(windows()),
        min_calls=draw(st.integers(1, 50)),
        failure_rate_pct=draw(st.integers(1, 100)),
        slow_ms=draw(st.integers(1, 3_600_000)),
        slow_rate_pct=draw(PCT),
        consecutive_errors=draw(st.integers(0, 10_000)),
        consecutive_connect_errors=draw(st.integers(0, 10_000)),
        open_ms=open_ms,
        open_multiplier=draw(st.floats(1, 10)),
        open_max_ms=draw(st.integers(open_ms, 86_400_000)),
        jitter_pct=draw(PCT),
        half_open_permits=permits,
        half_open_successes=draw(st.integers(1, permits)),
        half_open_timeout_ms=draw(st.integers(2_000, 3_600_000)),
        max_ejection_pct=draw(PCT),
        min_healthy=draw(st.integers(0, 10_000)),
        half_open_on_check=draw(st.booleans()),
        error_statuses=tuple(statuses[:some]),
        ignore_statuses=tuple([s for s in statuses[some:] if s not in families]),
    )


SUBSETS = st.builds(
    Subset,
    version=st.just("") | WORDS,
    tags=st.lists(WORDS, unique=True, max_size=3).map(tuple),
    zone=st.just("") | WORDS,
    metadata=st.dictionaries(WORDS, METADATA, max_size=3),
)


@st.composite
def splits(draw: st.DrawFn) -> tuple[Share, ...]:
    """Return shares that are 100 together."""
    cuts = sorted(draw(st.lists(PCT, max_size=3)))
    ends = zip([0, *cuts], [*cuts, 100], strict=True)
    return tuple([Share(draw(SUBSETS), float(end - start)) for start, end in ends])


@st.composite
def routes(draw: st.DrawFn) -> tuple[Route, ...]:
    """Return routes that may be; only the last may take every call."""
    made: list[Route] = []
    count = draw(st.integers(0, 3))
    for place in range(count):
        least = 0 if place == count - 1 else 1
        match = draw(st.dictionaries(WORDS, st.text("ab ", max_size=4), min_size=least))
        match = dict(list(match.items())[:16])
        if any(other.match.items() <= match.items() for other in made):
            continue  # It would get none.
        if draw(st.booleans()):
            made.append(Route(match=match, subset=draw(SUBSETS)))
        else:
            made.append(Route(match=match, split=draw(splits())))
    return tuple(made)


POLICY = st.builds(
    Policy,
    balancing=st.builds(
        Balancing,
        policy=st.sampled_from(["", *POLICIES]),
        zone=st.sampled_from(ZoneUse),
        spill_factor=st.floats(1, 10),
        slow_start_ms=st.integers(0, 3_600_000),
        slow_start_min_pct=st.integers(1, 100),
        panic_pct=PCT,
    ),
    breaker=breakers(),
    retry=st.builds(
        Retry,
        attempts=st.integers(1, 10),
        budget_pct=PCT,
        idempotent_only=st.booleans(),
        on=st.lists(st.sampled_from([*RETRIED, *STATUSES]), unique=True).map(tuple),
    ),
    routes=routes(),
    failover=st.lists(
        st.sampled_from([ServiceName("a"), ServiceName("b")]), unique=True
    ).map(tuple),
)


@given(POLICY)
def test_any_policy_survives_writing_and_reading(
    policy: Policy,
) -> None:
    assert read(full(policy), "web") == policy
    assert read(difference(full(policy), full(DEFAULT)), "web") == policy


@pytest.mark.slow
@given(POLICY, POLICY)
def test_documents_are_equal_only_if_the_policies_are(one: Policy, two: Policy) -> None:
    assert (full(one) == full(two)) == (one == two)
    assert (
        difference(full(one), full(DEFAULT)) == difference(full(two), full(DEFAULT))
    ) == (one == two)


@given(JSON)
def test_any_document_is_a_policy_or_a_list_of_mistakes(document: object) -> None:
    found = read(document, "web")

    if isinstance(found, Policy):
        assert read(full(found), "web") == found
    else:
        assert found
        assert all(mistake and mistake.isprintable() for mistake in found)
