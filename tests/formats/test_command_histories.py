"""The catalog answers a log as released versions do, so both can run in one cluster."""

from collections.abc import Iterator
from dataclasses import asdict
from typing import get_args

import msgspec
import pytest

from bench.launchers.releases import LAST_RELEASE, RELEASES, SCHEMAS
from registry.replication.state_machine import ReplicatedCatalog
from registry.state.catalog import commands, outcomes, past
from registry.state.catalog.outcomes import Code
from registry.state.keys.commands import AnyKeyCommand
from registry.state.locks.commands import AnyLockCommand
from tests.formats.command_histories import SAMPLES, History, Step, content, read
from tests.support.one_by_one import apply_one

# The kinds of chunks that a snapshot of the last release can have.
SECTIONS = {
    *("services", "leases", "slots", "gone", "ended", "drains", "history", "breakers"),
    *("policies", "notices", "results", "bodies", "maintenances", "syncs", "outages"),
    *("pulses", "dependencies", "elections", "left_claims", "later_claims", "losses"),
    *("failures", "crashes", "relapses", "looks", "left_expectations", "expectations"),
    *("contacts", "reservations", "waiting_copies", "policy_history", "remote_history"),
    *("failovers", "locks", "keys", "pairs", "stamps", "sessions", "lock_delays"),
    *("vacated", "flaps", "tokens", "tokens_removed", "tokens_lost_keys"),
    *("tokens_used", "token_marks", "mixed_sessions", "applied_routes"),
}
KINDS = get_args(commands.AnyCommand | AnyKeyCommand | AnyLockCommand)
decode = commands.decoder_of(KINDS)


@pytest.fixture(params=[*RELEASES, "0.1.0-spellings"])
def recorded(request: pytest.FixtureRequest) -> list[History]:
    return read(SAMPLES / f"histories-{request.param}.msgpack.xz")


@pytest.fixture(scope="module")
def newest() -> list[History]:
    return read(SAMPLES / f"histories-{LAST_RELEASE}.msgpack.xz")


def replay(history: History, machine: ReplicatedCatalog) -> Iterator[Step]:
    """Yield each step just before it is applied, and compare its outcome."""
    for step in history.steps:
        if step.agreed:
            machine.agreed(step.agreed)
        yield step
        outcome = apply_one(machine, step.position, step.command)
        machine.applied(step.position >> 8)
        assert outcomes.decode(outcome) == outcomes.decode(step.outcome), step


@pytest.mark.slow
def test_commands_have_the_same_outcomes_and_lead_to_the_same_state(
    recorded: list[History],
) -> None:
    for history in recorded:
        machine = ReplicatedCatalog(history.limits, history.key_limits)
        list(replay(history, machine))

        assert content(list(machine.snapshot())) == content(history.snapshot)


@pytest.mark.slow
def test_snapshots_are_restored_completely(recorded: list[History]) -> None:
    for history in recorded:
        machine = ReplicatedCatalog(history.limits, history.key_limits)
        for _ in machine.restore(iter(history.snapshot)):
            pass

        assert content(list(machine.snapshot())) == content(history.snapshot)


# The tests below judge the sample. If one fails after a release, teach
# ``mixed_commands.py`` what is missing, and record that release's sample again.


def succeeds(step: Step) -> bool:
    outcome = outcomes.decode(step.outcome)
    return outcome.code is Code.OK and Code.OK in (outcome.items or (Code.OK,))


def shared_records(machine: ReplicatedCatalog) -> dict[str, int]:
    """Count the records of the shared limits that the tight histories can reach."""
    state = machine.state
    return {
        "registrations": len(state.leases),
        "services": len(state.services),
        "drains": len(state.drains.entries),
        "policies": len(state.policies.entries),
        "expectations": len(state.expectations.by_operator),
        "syncs": len(state.syncs.records),
        "sessions": len(machine.keys.store.sessions),
    }


def test_every_command_of_the_last_release_succeeds(newest: list[History]) -> None:
    def first_schema(kind: type[msgspec.Struct]) -> int:
        fields = {field.name: field for field in msgspec.structs.fields(kind)}
        return int(fields["schema"].default)

    released = {kind for kind in KINDS if first_schema(kind) <= SCHEMAS[LAST_RELEASE]}
    steps = [step for history in newest for step in history.steps if succeeds(step)]
    decoded = [decode(step.command) for step in steps]

    assert set(map(type, decoded)) == released, (
        "the default schema of a new command must be the unreleased one"
    )
    assert {c.schema for c in decoded} == set(range(1, SCHEMAS[LAST_RELEASE] + 1))


def test_the_snapshots_have_every_section(newest: list[History]) -> None:
    found = {chunk[0] for history in newest for chunk in content(history.snapshot)}

    assert found >= SECTIONS


@pytest.mark.slow
def test_ids_of_other_services_tombstones_are_registered(newest: list[History]) -> None:
    seen = set()
    for history in newest:
        machine = ReplicatedCatalog(history.limits, history.key_limits)
        for step in replay(history, machine):
            command, state = decode(step.command), machine.state
            if isinstance(command, commands.Register) and state.rules.outages:
                for kind, tombstones in (
                    ("expired", state.tombstones.gone),
                    ("ended", state.tombstones.ended),
                ):
                    gone = tombstones.get(command.service_id)
                    if gone is not None and gone.registration.name != command.name:
                        seen.add((kind, outcomes.decode(step.outcome).code))

    assert seen >= {("expired", Code.SERVICE_ID_TAKEN), ("ended", Code.OK)}


@pytest.mark.slow
def test_reserves_are_used_and_each_kind_is_trimmed(newest: list[History]) -> None:
    in_reserve, trimmed = set(), set()
    for history in newest:
        machine = ReplicatedCatalog(history.limits, history.key_limits)
        limits = asdict(history.limits) | asdict(history.key_limits)
        for step in replay(history, machine):
            used = shared_records(machine)
            in_reserve |= {kind for kind in used if used[kind] > limits[kind]}
            command = decode(step.command)
            if (
                isinstance(command, commands.Trim)
                and past.count_of(machine.catalog, command.records) > command.keep
            ):
                trimmed.add(command.records)

    assert in_reserve == set(used)
    assert trimmed == set(commands.Past)


def test_similar_names_are_registered_side_by_side(newest: list[History]) -> None:
    names = [
        {
            name
            for chunk in content(history.snapshot)
            if chunk[0] == "services"
            for name, _ in chunk[1]
        }
        for history in newest
    ]

    assert any(each >= {"db", "DB", "primary.db", "Primary.DB"} for each in names)
