"""The commands, their outcomes and the snapshot of schema 3, as the version that
introduced them wrote them.

The missing files are written by ``python -m tests.formats.test_catalog_schema_3``.
"""

from pathlib import Path

import msgspec
import pytest

from registry.model import Breaker, BreakerState, ServiceId, ServiceName
from registry.state.catalog import outcomes
from registry.state.catalog.commands import (
    AnyCommand,
    Counts,
    Heard,
    Key,
    Outcomes,
    PickReport,
    Register,
    SetBreaker,
    SetPolicy,
    needing,
)
from registry.state.catalog.machine import CatalogMachine
from registry.state.catalog.outcomes import Code, Outcome
from registry.state.catalog.policies.policy import (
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
from registry.state.catalog.records import PolicyRecord
from registry.state.catalog.snapshots.snapshot import Header
from tests.formats.catalog_samples import as_released
from tests.support.oracles import catalog_invariants

FOLDER = Path(__file__).parent / "catalog_schema_3"
AT_MS = 1_790_000_000_000
NAME = ServiceName("orders")
KEYS: tuple[Key, ...] = tuple((NAME, f"orders-{n}", 8500) for n in (1, 2))
PERMITS = (("a", 2), ("b", 1))
# Every field has another value than its default.
POLICY = Policy(
    balancing=Balancing("p2c", ZoneUse.REQUIRE, 1.5, 30_000, 5, 20),
    breaker=BreakerSettings(
        mode=BreakerMode.ENFORCE,
        window=Window(WindowType.COUNT, 100, 1),
        min_calls=10,
        failure_rate_pct=40,
        slow_ms=1_000,
        slow_rate_pct=80,
        consecutive_errors=4,
        consecutive_connect_errors=2,
        open_ms=6_000,
        open_multiplier=1.5,
        open_max_ms=60_000,
        jitter_pct=0,
        half_open_permits=2,
        half_open_successes=4,
        half_open_timeout_ms=8_000,
        max_ejection_pct=60,
        min_healthy=0,
        half_open_on_check=False,
        error_statuses=("5xx", "429"),
        ignore_statuses=(),
    ),
    retry=Retry(3, 10, idempotent_only=False, on=("reset",)),
    routes=(
        Route({"header.x-canary": "1"}, Subset("v2", ("blue",), "eu-1a", {"n": 1})),
        Route(
            split=(
                Share(Subset(version="v1"), 95.0),
                Share(Subset(version="v2"), 5.0),
            )
        ),
    ),
    failover=(ServiceName("orders-dr"),),
)


def _breaker(
    state: BreakerState,
    epoch: int,
    key: Key = KEYS[0],
    *,
    ejections: int = 0,
    open_ms: int = 0,
    permits: tuple[tuple[str, int], ...] = (),
    limit_ms: int = 0,
) -> SetBreaker:
    return SetBreaker(
        key=key,
        generation=256 if key == KEYS[0] else 512,
        epoch=epoch,
        state=state,
        cause="failure_rate 62%",
        ejections=ejections,
        open_ms=open_ms,
        permits=permits,
        limit_ms=limit_ms,
        at_ms=AT_MS,
    )


COMMANDS: dict[str, AnyCommand] = {
    "outcomes": Outcomes(
        replica="a",
        items=(Heard(KEYS[0], 0, "10.0.0.9", Counts(90, 5, 4, 3, 2, 9, 4)),),
        picks=(PickReport("b.17.42", "timeout", 1_500.5, 504),),
        at_ms=AT_MS,
    ),
    "set_policy": SetPolicy(name=NAME, policy=POLICY, expected=0, at_ms=AT_MS),
    "set_breaker_open": _breaker(BreakerState.OPEN, 0, ejections=1, open_ms=6_300),
    "set_breaker_refused": _breaker(BreakerState.OPEN, 0, KEYS[1]),
    "set_breaker_half_open": _breaker(
        BreakerState.HALF_OPEN, 1280, ejections=1, permits=PERMITS
    ),
    "set_breaker_forced": _breaker(
        BreakerState.FORCED_OPEN, 1792, ejections=1, limit_ms=60_000
    ),
    "set_breaker_stale": _breaker(BreakerState.CLOSED, 1792),
    "set_policy_refused": SetPolicy(name=NAME, policy=None, expected=1023, at_ms=AT_MS),
}

# File name, position, and the outcome when applied in this order, after
# two registrations.
ORDER: tuple[tuple[str, int, Outcome], ...] = (
    ("outcomes", 768, Outcome(Code.OK)),
    ("set_policy", 1024, Outcome(Code.OK, 1024)),
    ("set_breaker_open", 1280, Outcome(Code.OK, 1280)),
    ("set_breaker_refused", 1536, Outcome(Code.EJECTION_LIMIT)),
    ("set_breaker_half_open", 1792, Outcome(Code.OK, 1792)),
    ("set_breaker_forced", 2048, Outcome(Code.OK, 2048)),
    ("set_breaker_stale", 2304, Outcome(Code.STALE_GENERATION)),
    ("set_policy_refused", 2560, Outcome(Code.POLICY_CHANGED)),
)

# Their outcomes as they were encoded, in order: replicas compare a CRC of these.
OUTCOMES = "encoded_outcomes"
# The snapshot after all of them, as an array of its chunks.
SNAPSHOT = "snapshot"


def path_of(name: str) -> Path:
    """Return the file of a sample."""
    return FOLDER / f"{name}.msgpack"


def after_all() -> tuple[CatalogMachine, list[bytes]]:
    """Return a machine that has applied the samples, and what it answered."""
    machine, answers = CatalogMachine(), []
    for index, (name, host, port) in enumerate(KEYS, start=1):
        command = Register(
            service_id=ServiceId(f"orders-{index}"),
            name=name,
            host=host,
            port=port,
            at_ms=AT_MS,
            ttl_seconds=300.0,
        )
        machine.apply(index << 8, as_released(command))
        machine.applied(index)
    for sample, position, _ in ORDER:
        answers.append(machine.apply(position, path_of(sample).read_bytes()))
        machine.applied(position >> 8)
    return machine, answers


@pytest.mark.parametrize("name", COMMANDS)
def test_a_command_of_schema_3_keeps_its_meaning(name: str) -> None:
    decoder: msgspec.msgpack.Decoder[AnyCommand] = msgspec.msgpack.Decoder(AnyCommand)
    decoded = decoder.decode(path_of(name).read_bytes())

    assert decoded == COMMANDS[name]
    assert needing(decoded) == 3


def test_commands_of_schema_3_keep_their_outcomes() -> None:
    _, answers = after_all()
    encoded = msgspec.msgpack.decode(path_of(OUTCOMES).read_bytes(), type=list[bytes])

    assert [outcomes.decode(a) for a in answers] == [o for _, _, o in ORDER]
    assert answers == encoded


def test_the_defaults_of_a_policy_never_change() -> None:
    settings = BreakerSettings()

    assert (settings.max_ejection_pct, settings.min_healthy) == (50, 1)


def test_a_snapshot_of_schema_3_is_restored() -> None:
    chunks = msgspec.msgpack.decode(path_of(SNAPSHOT).read_bytes(), type=list[bytes])
    machine = CatalogMachine()
    for _ in machine.restore(iter(chunks)):
        pass
    state, (replayed, _) = machine.state, after_all()

    catalog_invariants.check(state)
    assert msgspec.msgpack.decode(chunks[0], type=Header).schema == 3
    assert list(machine.snapshot()) == list(replayed.snapshot())
    assert state.policies.entries == {NAME: PolicyRecord(POLICY, 1024, AT_MS)}
    assert dict(state.breakers.items()) == {
        KEYS[0]: Breaker(
            BreakerState.FORCED_OPEN, "failure_rate 62%", AT_MS, 2048, 1, 0, (), 60_000
        )
    }
    assert [t.after for t in machine.catalog.history.of(NAME)][2:] == [
        "policy:set",
        "breaker:open",
        "breaker:half_open",
        "breaker:forced_open",
    ]


def test_codes_of_schema_3_keep_their_numbers() -> None:
    known = (Code.EJECTION_LIMIT, Code.POLICY_CHANGED, Code.TOO_MANY_POLICIES)

    assert [code.value for code in known] == [13, 14, 15]


def test_every_sample_of_schema_3_is_read() -> None:
    names = {name for name, _, _ in ORDER}

    assert names == COMMANDS.keys()
    assert {path.stem for path in FOLDER.iterdir()} == {*names, OUTCOMES, SNAPSHOT}


if __name__ == "__main__":
    FOLDER.mkdir(exist_ok=True)
    for name, command in COMMANDS.items():
        if not path_of(name).exists():
            path_of(name).write_bytes(msgspec.msgpack.encode(command))
    machine, answers = after_all()
    for name, content in ((OUTCOMES, answers), (SNAPSHOT, list(machine.snapshot()))):
        if not path_of(name).exists():
            path_of(name).write_bytes(msgspec.msgpack.encode(content))
