"""Reports of TTL checks, and checks that are added and removed by themselves."""

import pytest
from msgspec.structs import replace

from registry.model import Status
from registry.state.catalog.commands import SetStatus
from tests.integration.registry.protocols.consul.writing.machines import (
    TTL,
    A,
    Consul,
    consul_api,
)

pytestmark = pytest.mark.usefixtures("both_schemas")

ADD = "agent/check/register"
TCP = {"TCP": "localhost:80", "Interval": "10s"}


async def probed_as(consul: Consul, status: Status) -> None:
    found = consul.only()
    await consul.api.cases.propose(
        SetStatus(
            service_id=found.service_id,
            generation=found.generation,
            status=status,
            cause="by a probe",
            at_ms=1,
            by_check=True,
        )
    )


async def test_a_ttl_check_starts_critical_and_follows_its_reports() -> None:
    update = {"Status": "critical", "Output": "disk\nfull"}
    async with consul_api() as consul:
        await consul.register(Check=TTL)
        assert consul.statuses() == {A: "starting"}
        for path, body, status, cause in (
            ("pass/service:web", None, "healthy", "check_passed"),
            (
                "warn/service:web?note=slow",
                None,
                "healthy",
                "warning: service:web: slow",
            ),
            ("fail/service:web", None, "unhealthy", "check_failed: service:web"),
            ("update/service:web", {"status": "passing"}, "healthy", "check_passed"),
            ("update/service:web", update, "unhealthy", "service:web: disk full"),
        ):
            await consul.ok(f"agent/check/{path}", body)

            assert consul.statuses() == {A: status}
            assert consul.instances()[0].cause.endswith(cause)
        assert consul.api.consensus.barriers == 0


async def test_wrong_reports_are_refused_and_odd_notes_are_taken() -> None:
    async with consul_api() as consul:
        await consul.register(Checks=[TTL, TCP])
        for body in ({}, {"Status": "fine"}, {"Status": "passing", "Output": 1}):
            answer = await consul.put("agent/check/update/service:web:1", body)
            assert answer.status == 400
        answer = await consul.put("agent/check/pass/service:web:2")
        assert answer.body == b'CheckID "service:web:2" does not have associated TTL'

        for target, status in (("service:web:1?note=%ED%A0%80%00", 200), ("%FF", 404)):
            head = f"PUT /v1/agent/check/warn/{target} HTTP/1.1\r\nHost: a\r\n"
            assert (await consul.api.send(head.encode())).status == status


async def test_added_checks_outlast_registering_again_unless_replaced() -> None:
    async with consul_api() as consul:
        await consul.register(Check={**TTL, "Status": "passing"})
        await consul.ok(ADD, {"name": "alive", "serviceid": "web", "ttl": "5s"})
        await consul.ok("agent/check/pass/alive")

        await consul.register(Check=TTL)
        assert consul.check_ids() == ["service:web", "alive"]
        assert consul.statuses() == {A: "healthy"}

        body = {"Name": "web", "Port": 80, "Check": TTL}
        await consul.ok("agent/service/register?replace-existing-checks", body)
        assert consul.check_ids() == ["service:web"]


async def test_checks_that_could_only_fail_do_not_outlast_registering_again() -> None:
    async with consul_api() as consul:
        await consul.register(Check=TTL)
        await consul.ok(ADD, {"ID": "port", "Name": "Port", "ServiceID": "web", **TCP})
        await consul.register(Port=81, Checks=[TTL, TTL])

        assert consul.check_ids() == ["service:web:1", "service:web:2"]


async def test_a_registration_of_our_api_keeps_all_else_and_stays_listed() -> None:
    ours = {"name": "web", "host": "10.0.0.1", "port": 80, "service_id": "w"}
    more = {"ttl_seconds": 30, "health_endpoint": "/up", "zone": "z", "tags": ["t"]}
    async with consul_api() as consul:
        await consul.api.register(ours | more)
        before = consul.only()

        await consul.ok(ADD, {"Name": "port", "ServiceID": "w", **TCP})
        assert consul.check_ids() == ["port"]
        assert consul.statuses() == {"10.0.0.1": "healthy"}

        await consul.ok("agent/check/deregister/port")
        assert before == replace(
            consul.only(),
            generation=before.generation,
            registered_at_ms=before.registered_at_ms,
        )


async def test_a_failed_probe_holds_until_its_check_is_removed() -> None:
    async with consul_api(is_finalized=False) as consul:
        await consul.register(Check={**TCP, "Status": "passing"})
        await probed_as(consul, Status.UNHEALTHY)

        await consul.ok(ADD, {"Name": "a", "ServiceID": "web", **TCP})
        assert consul.statuses() == {A: "unhealthy"}
        await consul.ok("agent/check/deregister/a")
        await consul.register(Check={**TCP, "Status": "passing"})
        assert consul.statuses() == {A: "starting"}

        await consul.ok("agent/check/deregister/service:web")
        assert consul.statuses() == {A: "healthy"}


async def test_a_check_needs_a_service_that_is_registered() -> None:
    async with consul_api() as consul:
        unknown = await consul.put(ADD, {"Name": "a", "ServiceID": "web", **TTL})

        assert unknown.status == 404


async def test_a_time_out_beyond_the_limit_is_cut_with_a_warning() -> None:
    async with consul_api() as consul:
        check = {"TCP": "localhost:80", "Interval": "1h", "Timeout": "10m"}
        await consul.register(Check=check)

        assert consul.only().checks[0].timeout_seconds == 300
        assert "Timeout was cut to the maximum of 300s" in str(await consul.warnings())
