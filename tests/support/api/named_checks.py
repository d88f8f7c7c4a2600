"""An instance with a named check, and its reports."""

from typing import Any

from registry.model import (
    CheckFinding,
    CheckState,
    NamedCheck,
    RegistrationRequest,
    ServiceId,
)
from tests.support.api.harness import Harness
from tests.support.registrations import registration

ID = ServiceId("shop-1")
ALIVE = NamedCheck(id="alive", name="Alive", kind="reported", ttl_seconds=30)


async def register(harness: Harness, **changes: Any) -> None:
    """Register as another protocol does."""
    fields = {"service_id": ID, "checks": (ALIVE,), **changes}
    request = RegistrationRequest(**registration("shop", ttl_seconds=0, **fields))
    await harness.cases.registrar.register(request, deadline_s=_soon(harness))


async def report(harness: Harness, state: CheckState, output: str = "") -> None:
    finding = CheckFinding(ALIVE.id, state, output)
    await harness.cases.registrar.report_check(ID, finding, deadline_s=_soon(harness))


def _soon(harness: Harness) -> float:
    return harness.cases.clock.now_s() + 5
