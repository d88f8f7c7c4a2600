"""The commands and the snapshot of schema 7, as the version that introduced them wrote
them: named checks, annotations and maintenance.

The missing files are written by ``python -m tests.formats.test_catalog_schema_7``.
"""

from pathlib import Path

import msgspec

from registry.model import REPORTED_KIND, CheckFinding, CheckState, NamedCheck, Status
from registry.state.catalog import commands, outcomes
from registry.state.catalog.machine import CatalogMachine
from registry.state.catalog.outcomes import Code, Outcome
from tests.formats import catalog_samples
from tests.support.oracles import catalog_invariants
from tests.support.registrations import register_command

FOLDER = Path(__file__).parent / "catalog_schema_7"
LOG, SNAPSHOT = FOLDER / "log.msgpack", FOLDER / "snapshot.msgpack"
AT_MS = 1_790_000_000_000
PASSING, WARNING, FAILING = CheckState
TTL = NamedCheck(REPORTED_KIND, id="ttl", ttl_seconds=10.0, remove_after_seconds=60.0)
PROBE = NamedCheck(
    "http",
    "https://orders/health",
    id="api",
    name="API",
    notes="ask the shop team",
    host="10.0.0.8",
    port=9000,
    method="POST",
    headers=(("Accept", "text/plain"),),
    body="deep",
    warning_status=429,
    uses_tls=True,
    server_name="orders",
    skips_verification=True,
)


ORDERS = {
    "name": "orders",
    "port": 8500,
    "annotations": (("given.by", "a client"),),
    "schema": 7,
    "at_ms": AT_MS,
    "ttl_seconds": 0.0,
    "expected": 0,
}


def _expire(position):
    return commands.ExpireChecks(
        items=(commands.CheckExpiry("b", "ttl", position),), at_ms=AT_MS
    )


def _report(service_id, state):
    finding = CheckFinding("ttl", state, "said so")
    return commands.ReportCheck(
        service_id=service_id, name="orders", finding=finding, at_ms=AT_MS
    )


# They follow the log of schema 1, from this index on.
FIRST = 10
STORY = (
    (
        register_command("a", host="orders-a", checks=(TTL, PROBE), **ORDERS),
        Outcome(Code.OK, 10 << 8),
    ),
    (register_command("a", host="orders-a", **ORDERS), Outcome(Code.STALE_GENERATION)),
    (_report("a", PASSING), Outcome(Code.OK)),
    (
        commands.SetStatus(
            schema=7,
            service_id="a",
            generation=10 << 8,
            status=Status.HEALTHY,
            cause="check_passed",
            at_ms=AT_MS,
            by_check=True,
            findings=(CheckFinding("api", WARNING, "429"),),
        ),
        Outcome(Code.OK),
    ),
    (
        register_command("b", host="orders-b", checks=(TTL,), **ORDERS),
        Outcome(Code.OK, 14 << 8),
    ),
    (_report("b", WARNING), Outcome(Code.OK)),
    (_expire(15 << 8), Outcome(Code.OK, 0, (Code.OK,))),
    (_expire(16 << 8), Outcome(Code.OK, 0, (Code.OK,))),
    (register_command("c", host="orders-c", **ORDERS), Outcome(Code.OK, 18 << 8)),
    (_report("c", FAILING), Outcome(Code.UNKNOWN_CHECK)),
    (
        commands.SetMaintenance(service_id="c", is_on=True, reason="new", at_ms=AT_MS),
        Outcome(Code.OK),
    ),
)


def _chunks(path):
    return msgspec.msgpack.decode(path.read_bytes(), type=list[bytes])


def _restored(path):
    machine = CatalogMachine()
    for _ in machine.restore(iter(_chunks(path))):
        pass
    return machine


def _after_the_log():
    """Begin with a snapshot of schema 1, as a cluster does that was upgraded."""
    machine = _restored(catalog_samples.path_of(catalog_samples.SNAPSHOT))
    machine.agreed(7)
    answers = []
    for index, command in enumerate(_chunks(LOG), start=FIRST):
        answers.append(outcomes.decode(machine.apply(index << 8, command)))
        machine.applied(index)
    return machine, answers


def test_the_commands_of_schema_7_keep_their_meaning():
    decoded = [commands.decode(command) for command in _chunks(LOG)]

    assert list(zip(decoded, _after_the_log()[1], strict=True)) == list(STORY)
    assert {commands.needing(command) for command in decoded} == {7}


def test_a_snapshot_of_schema_7_is_restored():
    machine = _restored(SNAPSHOT)
    catalog = machine.catalog

    catalog_invariants.check(machine.state)
    assert list(machine.snapshot()) == list(_after_the_log()[0].snapshot())
    assert catalog.registration("a").checks == (TTL, PROBE)
    assert catalog.instance("a").cause == "warning: api: 429"
    assert catalog.tombstones.get("b").cause == "deregistered: failing for 60 s: ttl"
    assert catalog.instance("c").cause == "drained: maintenance: new"
    assert catalog.registration(catalog_samples.A).checks == ()


if __name__ == "__main__":
    FOLDER.mkdir(exist_ok=True)
    encode = msgspec.msgpack.encode
    if not LOG.exists():
        LOG.write_bytes(encode([encode(command) for command, _ in STORY]))
    if not SNAPSHOT.exists():
        SNAPSHOT.write_bytes(encode(list(_after_the_log()[0].snapshot())))
