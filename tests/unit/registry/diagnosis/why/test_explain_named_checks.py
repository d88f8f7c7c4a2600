"""`registry why` names the check that is in trouble, and the remedy that fits it."""

import pytest

from registry.model import (
    CheckFinding,
    CheckState,
    NamedCheck,
    ServiceId,
    ServiceName,
    Status,
)
from registry.state.catalog.commands import (
    CheckExpiry,
    ExpireChecks,
    Register,
    ReportCheck,
    SetMaintenance,
    SetStatus,
)
from tests.support.catalog_driver import KEY, T0_MS
from tests.unit.registry.diagnosis.why.explaining import Asked

ID = ServiceId("a")
ALIVE = NamedCheck(id="alive", kind="reported", ttl_seconds=15, remove_after_seconds=60)
# Its id has words by which other causes are told apart.
PAGE = NamedCheck(
    id="name-denied", host="admin", port=81, path="http://me:pw@admin:81/up?key=pw"
)
DB = NamedCheck(id="db", kind="tcp", port=5432)


class Checked(Asked):
    def __init__(self, *checks: NamedCheck) -> None:
        super().__init__()
        self.driver.apply(
            Register(*KEY, service_id=ID, checks=checks, ttl_seconds=0, at_ms=T0_MS)
        )

    def report(self, state: CheckState, output: str = "") -> None:
        finding = CheckFinding(ALIVE.id, state, output)
        self.driver.apply(ReportCheck(service_id=ID, finding=finding, at_ms=T0_MS))

    def let_time_end(self) -> None:
        item = CheckExpiry(ID, ALIVE.id, self.driver.catalog.results.of(ID)[0].position)
        self.driver.apply(ExpireChecks(items=(item,), at_ms=T0_MS))

    def fail(self, cause: str, *failed: tuple[NamedCheck, str]) -> None:
        found = [CheckFinding(c.id, CheckState.FAILING, output) for c, output in failed]
        command = SetStatus(
            service_id=ID,
            generation=self.driver.generation(ID),
            status=Status.UNHEALTHY,
            cause=f"check_failed: {cause} (1 of 1)",
            at_ms=T0_MS,
            by_check=True,
            findings=tuple(found),
        )
        self.driver.apply(command)

    async def told(self) -> list[str]:
        findings = (await self.why.explain(ID)).findings
        return [f"{f.text} | {f.advice}" for f in findings if "none_" not in f.code]


async def test_each_state_of_a_reported_check_has_its_advice() -> None:
    asked = Checked(ALIVE)
    told = await asked.told()
    asked.report(CheckState.PASSING)
    assert await asked.told() == []
    asked.report(CheckState.WARNING, "slow")
    told += await asked.told()
    asked.report(CheckState.FAILING, "db refused")
    told += await asked.told()
    asked.report(CheckState.PASSING)
    for _ in range(2):
        asked.let_time_end()
        told += await asked.told()

    expected = [
        "waiting: alive: no report yet | it is listed when its service reports",
        "warning: alive: slow | a warning does not take it off the list",
        "check_failed: alive: db refused | the service itself reported",
        "no report for 15 s | its service must report this check at least every 15 s",
        "failing for 60 s: alive (a) | the registration asked to be removed",
    ]
    for line, part in zip(told, expected, strict=True):
        assert part in line
        assert "heartbeat" not in line


@pytest.mark.parametrize(
    ("output", "advice"),
    [
        ("503", "admin:81/up must answer with success"),
        ("connect refused", "is it listening on admin:81"),
        ("bad certificate: expired", "does admin:81 speak TLS"),
    ],
)
async def test_advice_is_about_the_place_that_is_probed(
    output: str, advice: str
) -> None:
    asked = Checked(PAGE)
    asked.fail(output, (PAGE, output))
    (line,) = await asked.told()

    assert f"the check is name-denied | {advice}" in line
    assert "pw" not in line


async def test_every_check_in_trouble_is_named() -> None:
    asked = Checked(ALIVE, PAGE, DB)
    asked.report(CheckState.WARNING, "slow")
    asked.fail("db: connect refused", (PAGE, "503"), (DB, "connect refused"))
    first, second, third = await asked.told()

    assert "db: connect refused (1 of 1) | is it listening on web-1:5432" in first
    assert "warning: alive: slow" in second
    assert "check failed: name-denied: 503 | admin:81/up must answer" in third


async def test_maintenance_is_told_from_a_drain() -> None:
    asked = Checked()
    asked.driver.apply(SetMaintenance(service_id=ID, is_on=True, at_ms=T0_MS))
    (own,) = await asked.told()
    drains = (await asked.why.explain(ID)).drains
    asked.driver.drain(KEY)
    (drained,) = await asked.told()

    assert "its service has begun a maintenance" in own
    assert [service_id for service_id, _ in drains] == [ID]
    assert drained.endswith("| registry undrain a")


async def test_services_without_a_port_share_no_address() -> None:
    asked = Asked()
    for name in ("mail", "jobs"):
        asked.driver.register(name + "-1", ServiceName(name), "h", 0)

    assert (await asked.why.explain("mail")).findings == ()
