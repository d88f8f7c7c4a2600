"""Separate registrations of one service at one address, and several services there."""

from typing import Any

from registry.client import AsyncRegistry
from registry.discovery.registration.registrar import RegistrationDefaults
from tests.support.api.harness import Harness, running
from tests.support.api.streams import watching
from tests.support.oracles.event_picture import EventPicture
from tests.support.until import until

HERE = {"host": "10.0.0.1", "port": 5432}
KEY = ("pg", *HERE.values())
REPLACE = RegistrationDefaults(300.0, exclusive=True)


async def two_roles(api: Harness) -> None:
    for role in ("master", "replica"):
        answer = await api.add(
            "pg", service_id=role, tags=[role], separate=True, **HERE
        )
        assert answer.json == {"service_id": role, "status": "registered"}


async def beat(api: Harness, service_id: str, **body: str) -> None:
    answer = await api.request("POST", f"/heartbeat/{service_id}", body=body or None)
    assert answer.status == 200


async def ids(api: Harness, query: str) -> list[str]:
    listed: Any = (await api.get(f"/services/{query}")).json["instances"]
    return [one["service_id"] for one in listed]


async def test_lists_filter_first_and_then_have_each_address_once() -> None:
    async with running() as api:
        await two_roles(api)
        assert await ids(api, "pg") == await ids(api, "pg?status=all") == ["replica"]
        assert await ids(api, "pg?tag=master") == ["master"]

        await beat(api, "replica", status="unhealthy")
        assert await ids(api, "pg") == await ids(api, "pg?status=all") == ["master"]
        assert await ids(api, "pg?tag=replica") == []
        assert await ids(api, "pg?tag=replica&status=all") == ["replica"]


async def test_registrations_that_are_not_separate_stay_one_instance() -> None:
    async with running() as api:
        for role in ("master", "replica"):
            answer = await api.add("pg", service_id=role, tags=[role], **HERE)
            assert answer.json == {"service_id": role, "status": "registered"}
        assert await ids(api, "pg?tag=master") == []

        await beat(api, "master", status="unhealthy")
        assert await ids(api, "pg") == []


async def test_events_have_one_entry_for_an_address() -> None:
    async with running() as api:
        await two_roles(api)
        async with watching(api, "?service=pg") as watcher:

            async def speaks(service_id: str, *, is_listed: bool = True) -> None:
                def is_so(picture: EventPicture) -> bool:
                    one = picture.instances.get(KEY, {"service_id": "", "listed": None})
                    return (one["service_id"], one["listed"]) == (service_id, is_listed)

                await watcher.until(is_so)

            await speaks("replica")
            await beat(api, "replica", status="unhealthy")
            await speaks("master")
            await api.request("DELETE", "/deregister/master")
            await speaks("replica", is_listed=False)
            await api.request("DELETE", "/deregister/replica")
            await watcher.until(lambda picture: not picture.instances)

        kinds = [event.kind for event in watcher.picture.events]
        assert kinds.index("gone") == len(kinds) - 1


async def test_heartbeat_revives_a_replaced_service_and_then_both_stay() -> None:
    async with running(settings=REPLACE) as api:
        checks = [{"id": "db", "kind": "reported"}]
        answer = await api.add("web", service_id="web-1", checks=checks, **HERE)
        assert answer.json == {"service_id": "web-1", "status": "registered"}
        answer = await api.add("admin", service_id="admin-1", **HERE)
        assert answer.json == {"service_id": "admin-1", "status": "registered"}
        assert await ids(api, "web?status=all") == []

        await beat(api, "web-1", check="db", status="healthy")
        await beat(api, "admin-1")
        answer = await api.add("admin", service_id="admin-1", **HERE)
        assert answer.json == {"service_id": "admin-1", "status": "registered"}
        answer = await api.add("web", service_id="web-1", checks=checks, **HERE)
        assert answer.json == {"service_id": "web-1", "status": "registered"}
        assert await ids(api, "web") + await ids(api, "admin") == ["web-1", "admin-1"]


async def test_registration_that_is_not_exclusive_neither_ends_nor_is_ended() -> None:
    async with running(settings=REPLACE) as api:
        answer = await api.add("a", service_id="a", exclusive=False, **HERE)
        assert answer.json == {"service_id": "a", "status": "registered"}
        answer = await api.add("b", service_id="b", exclusive=True, **HERE)
        assert answer.json == {"service_id": "b", "status": "registered"}
        answer = await api.add("c", service_id="c", exclusive=False, **HERE)
        assert answer.json == {"service_id": "c", "status": "registered"}

        assert [await ids(api, name) for name in "abc"] == [["a"], ["b"], ["c"]]


async def test_library_keeps_two_names_at_one_port_listed() -> None:
    where: Any = {**HERE, "ttl_s": 3600, "drain_s": 0}
    async with (
        running(settings=REPLACE) as api,
        AsyncRegistry(api.url) as registry,
        registry.registered("web", **where),
        registry.registered("admin", **where),
    ):
        await until(lambda: api.cases.machine.catalog.instances.healthy == 2)


async def test_library_reports_a_check_also_to_a_registry_that_lost_it() -> None:
    checks = [{"id": "db", "kind": "reported"}]
    details: Any = {**HERE, "checks": checks, "separate": True, "exclusive": False}
    async with (
        running() as api,
        AsyncRegistry(api.url) as registry,
        registry.registered("pg", drain_s=0, **details) as me,
    ):
        catalog = api.cases.machine.catalog

        def cause() -> str:
            instance = catalog.instance(me.service_id)
            return "" if instance is None else instance.cause

        stored = catalog.registration(me.service_id)
        assert stored is not None
        assert (stored.is_separate, stored.shares_address) == (True, True)

        me.report_check("db", "unhealthy", "full")
        await until(lambda: cause() == "check_failed: db: full")
        await registry.deregister(me.service_id)
        me.report("healthy")
        await until(lambda: cause() == "check_failed: db: full")

        await registry.heartbeat(me.service_id, check="db", status="warning", note="a")
        assert cause() == "warning: db: a"


async def test_library_picks_a_role_and_says_how(caplog: Any) -> None:
    async with running() as api, AsyncRegistry(api.url) as registry:
        await two_roles(api)
        for role in ("master", "replica"):
            async with registry.call("pg", tag=role, zone="a") as instance:
                pick = await registry.route("pg", tag=role)
                assert instance.service_id == pick.instance.service_id == role
            async with registry.call("pg", tags=[role]):
                await registry.route("pg", tags=[role])

    advised = [line for line in caplog.messages if "has no option" in line]
    assert [line.partition("(")[0] for line in advised] == ["call", "route"]
    assert all("write tag=..." in line for line in advised)
