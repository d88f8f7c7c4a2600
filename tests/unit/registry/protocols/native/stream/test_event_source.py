"""Changed instances as events."""

import asyncio

import orjson

from registry.limits.budgets.pacer import SLICE
from registry.model import ServiceId
from registry.protocols.native.stream.event_source import EventSource
from tests.support.api.use_cases import UseCases


def kind_and_data(event: bytes) -> tuple[str, dict[str, object]]:
    """Return what an event says."""
    kind, data = event.decode().splitlines()
    return kind.removeprefix("event: "), orjson.loads(data.removeprefix("data: "))


async def test_all_events_show_the_state_at_one_index() -> None:
    cases = UseCases()
    for port in range(1, 2 * SLICE + 1):
        await cases.register("many", port)
    service_id: ServiceId = await cases.register("web")
    changes = cases.watch.since(0)
    assert changes is not None

    telling = asyncio.create_task(
        EventSource(cases.discovery, cases.pacer).changed(changes)
    )
    await asyncio.sleep(0)
    await cases.registrar.deregister(service_id, deadline_s=cases.now_s)
    assert not telling.done()
    ((index, event),) = (await telling)["web"]

    kind, data = kind_and_data(event)
    assert (kind, data["service_id"]) == ("instance", service_id)
    assert data["index"] == index == changes[-1][0]
