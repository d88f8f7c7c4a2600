"""Random commands for the catalog: few names, ids and addresses, and low limits.

So that registrations meet, move, are evicted, expire and come back all the time.
"""

import msgspec
from hypothesis import strategies as st

from registry.model import (
    BreakerState,
    Check,
    MetadataValue,
    ServiceId,
    ServiceName,
    Status,
)
from registry.state.catalog.commands import (
    Counts,
    Deregister,
    Drain,
    Heard,
    Outcomes,
    Register,
    Renew,
    Suspect,
    needing,
)
from registry.state.catalog.limits import Limits
from registry.state.catalog.policies.policy import BreakerSettings, Policy

LIMITS = Limits(
    registrations=4,
    registrations_per_instance=2,
    services=2,
    bytes=860,
    gone=3,
    gone_bytes=600,
    ended=3,
    ended_bytes=600,
    cleared=2,
    drains=2,
    policies=2,
    past_policy_bytes=6_000,
    history=20,
    history_of_service=8,
)
IDS = [ServiceId(f"id-{n}") for n in range(6)]
NAMES = [ServiceName(name) for name in ("web", "api", "db")]
# The last two are one host.
HOSTS = ("h1", "h2", "H2")
KEYS = [(name, host, 8500) for name in NAMES for host in HOSTS]


class Late(msgspec.Struct, frozen=True):
    """About registrations as they were ``ago`` commands before: an Expire, or, with
    a status, a SetStatus.
    """

    service_ids: tuple[ServiceId, ...]
    ago: int
    status: Status | None
    at_ms: int
    # Of the SetStatus; of the Expire: that it is of schema 2.
    by_check: bool
    # Of the SetStatus, if it is not by a check.
    by_service: bool


class Resume(msgspec.Struct, frozen=True):
    """An Undrain of drains as they were ``ago`` commands before; None: of any."""

    keys: tuple[tuple[ServiceName, str, int], ...]
    ago: int | None
    at_ms: int


class Judged(msgspec.Struct, frozen=True):
    """A SetBreaker on an instance, and its breaker, as of ``ago`` commands before."""

    # Which of those that were there then.
    number: int
    ago: int
    state: BreakerState
    cause: str
    at_ms: int


class Ruled(msgspec.Struct, frozen=True):
    """A SetPolicy that replaces what was ``ago`` commands before; None: whatever is."""

    name: ServiceName
    policy: Policy | None
    ago: int | None
    at_ms: int


class Told(msgspec.Struct, frozen=True):
    """A Shipped of what happened more than ``ago`` commands before."""

    ago: int
    at_ms: int


class Old(msgspec.Struct, frozen=True):
    """A Forget of what went more than ``ago`` commands before."""

    ago: int
    at_ms: int


def _register(
    service_id: ServiceId,
    address: tuple[ServiceName, str],
    at_ms: int,
    status: Status,
    data: dict[str, MetadataValue],
    check: Check | None,
    endpoint: str,
    exclusive: bool,
    schema: int,
) -> Register:
    name, host = address
    command = Register(
        service_id=service_id,
        name=name,
        host=host,
        port=8500,
        at_ms=at_ms,
        ttl_seconds=300.0,
        metadata=data,
        initial_status=status,
        check=check,
        health_endpoint=endpoint,
        exclusive=exclusive,
        schema=schema,
    )
    # A former version wrote a status with schema 1, too.
    is_new = check is not None or exclusive
    return msgspec.structs.replace(command, schema=2 if is_new else schema)


def _renew(ids: tuple[ServiceId, ...], at_ms: int, by_check: bool) -> Renew:
    command = Renew(service_ids=ids, at_ms=at_ms, by_check=by_check)
    return msgspec.structs.replace(command, schema=needing(command))


ids = st.sampled_from(IDS)
times = st.integers(min_value=0, max_value=30)
registers = st.builds(
    _register,
    ids,
    st.tuples(st.sampled_from(NAMES), st.sampled_from(HOSTS)),
    times,
    st.sampled_from([Status.HEALTHY, Status.HEALTHY, Status.STARTING]),
    st.dictionaries(
        st.sampled_from(["version", "region"]),
        st.sampled_from([True, 1, 1.5, "x"]),
        max_size=2,
    ),
    st.sampled_from([None, None, Check(path="/health")]),
    st.sampled_from(["", "", "/health"]),
    st.sampled_from([False, False, False, True]),
    st.sampled_from([1, 2]),
)
id_tuples = st.lists(ids, min_size=1, max_size=4).map(tuple)
key_tuples = st.lists(st.sampled_from(KEYS), min_size=1, max_size=2).map(tuple)
ages = st.sampled_from([0, 0, 0, 0, 1, 3])
rarely = st.sampled_from([False, False, True])
renewals = st.builds(_renew, id_tuples, times, rarely)
reports = st.builds(
    Late,
    ids.map(lambda i: (i,)),
    ages,
    st.sampled_from([Status.HEALTHY, Status.HEALTHY, Status.UNHEALTHY, *Status]),
    times,
    st.booleans(),
    st.booleans(),
)
expiries = st.builds(
    Late,
    id_tuples,
    ages,
    st.none(),
    times,
    rarely.map(lambda r: not r),
    st.just(False),
)
drains = st.builds(
    Drain, keys=key_tuples, reason=st.sampled_from(["", "upgrade"]), at_ms=times
)
resumes = st.builds(Resume, key_tuples, st.sampled_from([None, None, 0, 3]), times)
verdicts = st.builds(
    Judged,
    st.sampled_from([0, 1, 2]),
    st.sampled_from([0, 0, 0, 2, 6]),
    st.sampled_from([BreakerState.OPEN, BreakerState.OPEN, *BreakerState]),
    st.sampled_from(["failure_rate", "reset"]),
    times,
)
rules = st.builds(
    Ruled,
    st.sampled_from(NAMES),
    st.sampled_from(
        [
            None,
            Policy(breaker=BreakerSettings(max_ejection_pct=100, min_healthy=0)),
            Policy(breaker=BreakerSettings(max_ejection_pct=0)),
        ]
    ),
    st.sampled_from([None, 0, 5]),
    times,
)
heard = Heard(KEYS[0], 0, "10.0.0.1", Counts(1, 2))
others = st.one_of(
    st.builds(Outcomes, replica=st.just("a"), items=st.just((heard,)), at_ms=times),
    st.builds(Deregister, service_id=ids, at_ms=times),
    st.builds(Old, st.sampled_from([0, 5, 15]), times),
    st.builds(Told, st.sampled_from([0, 1, 5]), times),
    st.builds(Suspect, items=st.just(()), replica=st.just("a"), at_ms=times),
)
# ``one_of`` would take each but once.
weights = {
    registers: 6,
    expiries: 3,
    reports: 3,
    renewals: 3,
    verdicts: 3,
    rules: 2,
    drains: 1,
    resumes: 1,
}
steps = st.sampled_from(
    [others, *[kind for kind, weight in weights.items() for _ in range(weight)]]
).flatmap(lambda kind: kind)
# Hypothesis prefers short lists, and little happens in those.
histories = st.lists(steps, min_size=30, max_size=60)
