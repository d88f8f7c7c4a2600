"""A registration survives outages of the registry, and ends when it should."""

import asyncio
import time
from typing import Any
from unittest.mock import ANY

import pytest

from bench.launchers.ports import refusing_port
from registry.client import (
    AsyncRegistry,
    ClientClosed,
    Instance,
    InvalidRequest,
    Pick,
    RegistrationStatus,
    Unavailable,
)
from registry.client.asking.asker import Asker
from registry.client.asking.caller import CallerName
from registry.client.asking.transport import HttpTransport
from registry.client.locking.locks import Locks
from registry.client.presence.registrations import Registrations
from tests.support.fakes.scripted_registry import ScriptedRegistry, scripted_registry
from tests.support.fakes.web_server import web_server
from tests.support.until import until

REGISTER, LIST = "POST /register", "GET /services/billing"
NO_LEADER = (503, {"code": "no_leader", "detail": "there is no leader"})
UNKNOWN = (404, {"code": "unknown_service_id", "detail": "no such registration"})


def times(replica: ScriptedRegistry, asked: str) -> int:
    """Return how often a replica was asked something."""
    return sum(line.startswith(asked) for line in replica.asked)


async def test_lost_registration_is_renewed_under_the_same_id() -> None:
    async with scripted_registry() as replica, AsyncRegistry(replica.url) as registry:
        async with registry.registered("billing", port=80, ttl_s=0.3, drain_s=0) as me:
            beat = f"POST /heartbeat/{me.service_id}"
            replica.answers[beat] = UNKNOWN
            await until(lambda: times(replica, REGISTER) >= 2)
            del replica.answers[beat]
            await until(lambda: replica.asked[-1] == beat)
            assert me.status is RegistrationStatus.REGISTERED

        bodies = [body for body in replica.bodies if body is not None]
        assert len({str(body) for body in bodies}) == 1
        assert replica.asked[-1] == f"DELETE /deregister/{me.service_id}"


async def test_service_starts_without_the_registry_and_is_listed_later() -> None:
    async with scripted_registry() as replica:
        replica.answers[REGISTER] = NO_LEADER
        async with (
            AsyncRegistry(replica.url, timeout_s=0.2) as registry,
            registry.registered("billing", port=80, drain_s=0) as me,
        ):
            assert me.status is RegistrationStatus.REGISTERING
            del replica.answers[REGISTER]
            await until(lambda: me.status is RegistrationStatus.REGISTERED)


@pytest.mark.parametrize("page", ["<h1>Log in</h1>", '{"status": "ok"}'])
@pytest.mark.slow
async def test_page_of_a_proxy_is_not_taken_for_a_registration(
    page: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("registry.client.presence.keeper.LEAVE_S", 0.2)
    with web_server(lambda *_: (200, page)) as url:
        async with AsyncRegistry(url, timeout_s=0.2) as registry:
            with pytest.raises(Unavailable, match="it is not a service registry"):
                await registry.register("billing", "10.0.0.7", 80)
            async with registry.registered("billing", port=80, drain_s=0) as me:
                assert me.status is RegistrationStatus.REGISTERING


async def test_status_does_not_outlive_the_lease() -> None:
    """A program that blocks its event loop sends no heartbeats."""

    def block() -> None:
        time.sleep(0.4)

    async with (
        scripted_registry() as replica,
        AsyncRegistry(replica.url) as registry,
        registry.registered("billing", port=80, ttl_s=0.3, drain_s=0) as me,
    ):
        await until(lambda: me.status is RegistrationStatus.REGISTERED)
        block()
        assert me.status is RegistrationStatus.UNREACHABLE
        await until(lambda: me.status is RegistrationStatus.REGISTERED)


@pytest.mark.parametrize("was_listed", [True, False])
async def test_log_says_if_a_service_could_not_leave_the_list(
    was_listed: bool, caplog: pytest.LogCaptureFixture
) -> None:
    async with scripted_registry() as replica:
        if not was_listed:
            replica.answers[REGISTER] = NO_LEADER
        async with (
            AsyncRegistry(replica.url, timeout_s=60 if was_listed else 0.2) as registry,
            registry.registered("billing", port=80, drain_s=0) as me,
        ):
            path = f"DELETE /deregister/{me.service_id}"
            replica.answers[path] = (400, {"code": "malformed_request"})

    assert ("stays listed until its lease expires" in caplog.text) == was_listed


async def close_while_registering(replica: ScriptedRegistry) -> Exception:
    """Close a client while it registers. Return the error of the registration."""
    registry = AsyncRegistry(replica.url)
    entering = asyncio.create_task(
        registry.registered(
            "billing", port=80, service_id="own", drain_s=0
        ).__aenter__()
    )
    await until(lambda: REGISTER in replica.asked)
    await registry.close()
    [error] = await asyncio.gather(entering, return_exceptions=True)
    return error


async def test_closing_deregisters_what_is_being_registered() -> None:
    async with scripted_registry() as replica:
        replica.delays[REGISTER] = 0.2
        error = await close_while_registering(replica)

    assert isinstance(error, ClientClosed)
    assert times(replica, "DELETE") == 1


async def test_leaving_waits_for_the_answer_and_keeps_the_id_of_another(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("registry.client.presence.keeper.LEAVE_S", 60.0)
    async with scripted_registry() as replica:
        replica.delays[REGISTER] = 0.2
        replica.answers[REGISTER] = (409, {"code": "service_id_taken", "detail": "no"})
        error = await close_while_registering(replica)

    assert error.code == "service_id_taken"
    assert times(replica, "DELETE") == 0


@pytest.mark.slow
async def test_log_says_if_an_unanswered_registration_may_still_arrive(
    caplog: pytest.LogCaptureFixture,
) -> None:
    async with scripted_registry() as replica:
        replica.delays[REGISTER] = 60.0
        replica.answers["DELETE /deregister/own"] = UNKNOWN
        await close_while_registering(replica)

    assert "may still be listed until its lease expires" in caplog.text


async def test_unresolvable_replica_does_not_prevent_registration() -> None:
    async with scripted_registry() as replica:
        transport = HttpTransport()
        asker = Asker(
            ["http://gone.invalid:8100", replica.url],
            transport,
            timeout_s=5.0,
            random=lambda: 0.0,
        )
        registrations = Registrations(
            asker, CallerName(), timeout_s=5.0, locks=Locks(asker)
        )
        me = await registrations.prepare("web", host="", port=80, drain_s=0, details={})
        await registrations.begin(me)

        assert (me.status, me.host) == (RegistrationStatus.REGISTERED, "127.0.0.1")
        await registrations.end_all()
        await transport.close()


@pytest.mark.parametrize(
    ("own_host", "listed_host", "listed_port", "is_other"),
    [
        ("", "127.0.0.1", 80, False),
        ("", "127.0.0.1", 81, True),
        ("10.0.0.17", "10.0.0.1", 80, True),
        ("FD00::0:7", "fd00::7", 80, False),
        ("http://10.0.0.7:80", "10.0.0.7", 80, False),
    ],
)
async def test_another_process_with_the_same_id_is_logged(
    own_host: str,
    listed_host: str,
    listed_port: int,
    is_other: bool,
    caplog: pytest.LogCaptureFixture,
) -> None:
    """Else only one of them gets calls, and nothing tells why."""
    listed = {"service_id": "shop", "host": listed_host, "port": listed_port}
    async with scripted_registry() as replica, AsyncRegistry(replica.url) as registry:
        replica.answers["GET /instances/shop"] = (200, listed)
        async with registry.registered(
            "shop", host=own_host, port=80, service_id="shop", ttl_s=0.3, drain_s=0
        ):
            await until(lambda: times(replica, "POST /heartbeat") > 2)

    warned = ["the same service_id" in message for message in caplog.messages]
    assert warned.count(True) == is_other


async def test_settings_may_be_texts_or_missing() -> None:
    environ: dict[str, Any] = {"port": "8080", "ttl_s": "20", "drain_s": "0"}
    limit: Any = "5"
    async with (
        scripted_registry() as replica,
        AsyncRegistry(replica.url, timeout_s=limit) as registry,
    ):
        async with registry.registered("shop", zone=None, **environ) as me:  # type: ignore[arg-type]
            assert me.port == 8080
        missing: Any = {"host": None, "drain_s": None, "ttl_s": None}
        async with registry.registered("shop", port=80, **missing) as me:
            assert (me.host, me.drain_s) == ("127.0.0.1", 1.0)
            me.drain_s = 0.0
        with pytest.raises(InvalidRequest, match="port must be a number") as refused:
            await registry.register("shop", "a", "http")  # type: ignore[arg-type]
        assert (refused.value.code, refused.value.field) == ("invalid_field", "port")

    asked = zip(replica.asked, replica.bodies, strict=True)
    sent: list[Any] = [body for line, body in asked if line == REGISTER]
    assert [(one["port"], one["ttl_seconds"]) for one in sent] == [(8080, 20), (80, 15)]
    assert "zone" not in sent[0]


async def test_missing_options_of_a_call_have_their_defaults() -> None:
    names = ("policy", "key", "zone", "exclude", "slow_s")
    missing: Any = dict.fromkeys(names)
    listed = {"service_id": "x", "host": "10.0.0.7", "port": 80}
    async with scripted_registry() as replica, AsyncRegistry(replica.url) as registry:
        replica.answers[LIST] = (200, {"instances": [listed]})
        async with registry.call("billing", **missing) as billing:
            assert billing.address == "10.0.0.7:80"


async def test_wrong_field_raises_at_once() -> None:
    detail = "port must be from 1 to 65535"
    problem = {"code": "invalid_field", "field": "port", "detail": detail}
    async with scripted_registry() as replica, AsyncRegistry(replica.url) as registry:
        replica.answers[REGISTER] = (400, problem)
        with pytest.raises(InvalidRequest, match=detail) as refused:
            async with registry.registered("billing", port=0):
                pass

    assert (refused.value.field, refused.value.retry_safe) == ("port", False)


async def test_reported_status_survives_a_new_registration() -> None:
    async with (
        scripted_registry() as replica,
        AsyncRegistry(replica.url) as registry,
        registry.registered("billing", port=80, ttl_s=60, drain_s=0) as me,
    ):
        beat = f"POST /heartbeat/{me.service_id}"
        report = {"status": "unhealthy", "note": "no database"}
        replica.answers[beat] = UNKNOWN
        me.report(**report)
        await until(lambda: times(replica, beat) == 2)

        assert replica.bodies[-1] == report


async def test_service_leaves_the_list_before_it_stops() -> None:
    async with scripted_registry() as replica, AsyncRegistry(replica.url) as registry:
        loop = asyncio.get_running_loop()
        async with registry.registered("billing", port=80, drain_s=0.2):
            began_s = loop.time()
        assert times(replica, "DELETE /deregister") == 1
        assert loop.time() - began_s >= 0.2


@pytest.mark.slow
async def test_cancelled_start_leaves_no_registration() -> None:
    async with scripted_registry() as replica, AsyncRegistry(replica.url) as registry:
        replica.delays[REGISTER] = 60.0

        async def serve() -> None:
            async with registry.registered("billing", port=80, ttl_s=0):
                raise AssertionError("it cannot have begun")

        serving = asyncio.create_task(serve())
        await until(lambda: times(replica, REGISTER) == 1)
        serving.cancel()
        await asyncio.wait([serving])

        assert serving.cancelled()
        assert times(replica, "DELETE /deregister") == 1


async def test_reads_at_another_replica_include_own_writes() -> None:
    async with (
        scripted_registry() as one,
        scripted_registry() as two,
        AsyncRegistry([one.url, two.url]) as registry,
    ):
        await registry.register("billing", "10.0.0.1", 80)
        first, second = (one, two) if one.asked else (two, one)
        first.answers[LIST] = (503, {"code": "stopping"})
        await registry.discover("billing")

        assert first.asked[1:] == ["GET /services/billing?min_index=7"]
        assert second.asked == ["GET /services/billing?min_index=7"]


@pytest.mark.slow
async def test_new_cluster_is_read_without_the_old_index() -> None:
    async with scripted_registry() as one:
        registry = AsyncRegistry(one.url, timeout_s=8.0)
        one.headers["X-Registry-Index"] = "5000"
        await registry.register("billing", "10.0.0.1", 80)
        state = {"index": 9, "caught_up": True, "contact_age_ms": 3}
        one.answers["GET /cluster"] = (200, state)
        one.answers[LIST] = (504, {"code": "index_not_reached"})
        one.delays[LIST] = 1.0
        read = asyncio.create_task(registry.discover("billing"))
        await until(lambda: "GET /cluster" in one.asked)
        del one.answers[LIST], one.delays[LIST]

        assert await read == []
        assert one.asked[-1] == LIST
        await registry.close()


@pytest.mark.slow
@pytest.mark.realtime
async def test_unavailable_names_the_reason_for_each_replica() -> None:
    async with scripted_registry() as replica:
        replica.answers[LIST] = NO_LEADER
        dead = f"http://127.0.0.1:{refusing_port()}"
        async with AsyncRegistry([replica.url, dead], timeout_s=0.5) as registry:
            with pytest.raises(Unavailable) as failed:
                await registry.discover("billing")

    assert failed.value.retry_safe
    assert f"{replica.url}: there is no leader" in str(failed.value)
    assert f"{dead}: nothing listens there" in str(failed.value)
    assert times(replica, LIST) <= 10


async def test_simultaneous_first_calls_send_one_query() -> None:
    async with scripted_registry() as replica, AsyncRegistry(replica.url) as registry:
        one = {"service_id": "x", "host": "10.0.0.1", "port": 1}
        replica.answers[LIST] = (200, {"instances": [one]})

        async def call() -> int:
            async with registry.call("billing") as instance:
                return instance.port

        assert await asyncio.gather(*(call() for _ in range(50))) == [1] * 50
        assert times(replica, LIST) == 1


async def test_reports_go_to_a_working_replica() -> None:
    async with scripted_registry() as replica:
        one = {"service_id": "x", "host": "10.0.0.1", "port": 1}
        replica.answers[LIST] = (200, {"instances": [one]})
        async with AsyncRegistry(
            [replica.url, f"http://127.0.0.1:{refusing_port()}"]
        ) as registry:
            for _ in range(3):
                with pytest.raises(ConnectionResetError):
                    async with registry.call("billing"):
                        raise ConnectionResetError
            await until(lambda: times(replica, "POST /report") == 1)

        report = {
            "service": "billing",
            "instance": "10.0.0.1:1",
            "error": 3,
            "unanswered": 3,
            "ok": 0,
            "sample_ms": [ANY] * 3,
            "first_tries": [{"calls": 3, "failed": 3}],
        }
        assert replica.bodies[replica.asked.index("POST /report")] == {
            "reports": [report]
        }


@pytest.mark.parametrize("pick_id", ["a.1.7", ""], ids=["pick", "no pick"])
async def test_only_a_report_with_a_pick_id_may_be_repeated(
    pick_id: str,
) -> None:
    instance = Instance(service_id="x", host="10.0.0.1", port=1)
    pick = Pick(service="billing", instance=instance, pick=pick_id)
    async with scripted_registry() as replica, AsyncRegistry(replica.url) as registry:
        replica.answers["POST /report"] = (504, "a proxy has lost patience")
        with pytest.raises(Unavailable) as failed:
            await registry.report(pick, "error")
        assert failed.value.retry_safe is bool(pick_id)

        replica.answers["POST /report"] = (503, {"code": "overloaded"})
        with pytest.raises(Unavailable) as failed:
            await registry.report(pick, "error")
        assert failed.value.retry_safe, "it was refused"


async def test_cancelled_close_leaves_no_task() -> None:
    async with scripted_registry() as replica:
        one = {"service_id": "x", "host": "10.0.0.1", "port": 1}
        replica.answers[LIST] = (200, {"instances": [one]})
        registry = AsyncRegistry(replica.url)
        async with registry.call("billing"):
            pass
        replica.delays["DELETE /deregister/x"] = 60.0
        me = registry.registered("web", port=80, drain_s=0, service_id="x")
        await me.__aenter__()
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0.1):
                await registry.close()

        names = {task.get_name() for task in asyncio.all_tasks()}
        assert not names & {"registry reports", "registry events", "keep web"}


async def test_closed_client_raises_client_closed() -> None:
    registry = AsyncRegistry(f"http://127.0.0.1:{refusing_port()}")
    await registry.close()
    await registry.close()
    with pytest.raises(ClientClosed):
        await registry.discover("billing")


async def test_client_refuses_another_event_loop() -> None:
    async with scripted_registry() as replica, AsyncRegistry(replica.url) as registry:
        await registry.discover("billing")

        with pytest.raises(ClientClosed, match="another event loop"):
            await asyncio.to_thread(asyncio.run, registry.discover("billing"))
