"""The JSON of instances, and the order of a list."""

import orjson

from bench.fakes.clock import START_WALL_MS
from registry.discovery.reads import HEALTHY, InstanceFilter
from registry.model import Status
from registry.protocols.native.messages import render
from registry.protocols.native.messages.short_lists import ShortList
from tests.support.api.use_cases import UseCases

AT_S = START_WALL_MS // 1000


def _list(cases, wanted=HEALTHY):
    return ShortList(cases.machine.catalog, "web", wanted, render.instance_fields)


async def test_an_instance_has_no_empty_fields() -> None:
    cases = UseCases()
    await cases.register()

    assert _list(cases).body_at(AT_S) == (
        b'{"service_name":"web","instances":[{"service_id":"id-1","host":"10.0.0.1",'
        b'"port":80,"status":"healthy","last_heartbeat":"2026-01-22T23:54:00Z",'
        b'"weight":1,"registered_at":"2026-01-22T23:54:00Z","generation":256}]}'
    )


async def test_the_order_rotates_every_second() -> None:
    cases = UseCases()
    for port in (1, 2, 3):
        await cases.register(port=port)
    listed = _list(cases)

    firsts = [orjson.loads(listed.body_at(at_s))["instances"][0] for at_s in range(6)]

    assert [i["port"] for i in firsts] == [1, 2, 3, 1, 2, 3]


async def test_the_status_is_a_word() -> None:
    cases = UseCases()
    await cases.report(await cases.register(), Status.UNHEALTHY)

    listed = _list(cases, InstanceFilter(status=None))

    assert b'"status":"unhealthy"' in listed.body_at(AT_S)


async def test_details_have_the_cause_and_its_time() -> None:
    cases = UseCases()
    service_id = await cases.register()
    cases.fake_clock.advance(60.0)
    await cases.report(service_id, Status.UNHEALTHY)
    instance = cases.machine.catalog.instance(service_id)
    assert instance is not None

    fields = render.detailed_fields(instance, None)

    assert list(fields)[-3:] == ["cause", "cause_kind", "since"]
    assert fields["cause"] == "reported unhealthy by heartbeat"
    assert fields["since"] == "2026-01-22T23:55:00Z"
