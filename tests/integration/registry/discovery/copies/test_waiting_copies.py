"""A copy waits while its instance has registered itself, and then returns."""

import asyncio
import json

import pytest

from registry.commands.connect.syncing.once import apply_once
from registry.model import COPY_MARK
from registry.state.catalog.commands import Expire, Expiry
from registry.sync.source_listing import SourceListing
from tests.support.api.syncs import permit, pod, registry
from tests.support.api.tokens import by, gate_of

DB = pod(1, service_id="db")
CHECKS = pytest.mark.parametrize(
    "check",
    [
        {"health_endpoint": "/up"},
        {"checks": [{"id": "port", "kind": "tcp"}]},
        {
            "checks": [{"id": "ttl", "kind": "reported", "ttl_seconds": 30}],
            "initial_status": "starting",
        },
    ],
)


async def registers_itself(bed, service_id="own", **more):
    body = {**DB.body, "service_id": service_id, **more}
    return await bed.api.request("POST", "/register", body=body)


async def deregister(bed, service_id="own"):
    await bed.api.request("DELETE", f"/deregister/{service_id}")


async def expire(bed, service_id="own"):
    lease, context = bed.catalog.lease(service_id), bed.api.cases.context
    item = Expiry(service_id, lease.registration.generation, lease.renewed_at, 30.0)
    await context.propose(Expire(items=(item,), at_ms=context.clock.wall_ms()))


async def move(bed, service_id="own"):
    await registers_itself(bed, service_id, host="10.0.0.2")
    await deregister(bed, service_id)


def is_copy_listed(bed):
    view = bed.catalog.service("shop")
    return any(one.registration.copy for one in (view.listed if view else ()))


@pytest.mark.slow
@pytest.mark.parametrize("end", [deregister, expire, move])
@pytest.mark.parametrize("own_id", ["own", "db"])
@pytest.mark.parametrize("runs", ["before", "meanwhile", "both"])
async def test_a_copy_from_once_returns_without_an_outage(end, own_id, runs):
    async with registry() as bed:
        if runs != "meanwhile":
            await bed.once(DB)
        await registers_itself(bed, own_id)
        await bed.api.request("POST", f"/heartbeat/{own_id}")
        if runs != "before":
            assert not (await bed.once(DB)).reconciler.problems()
        assert not is_copy_listed(bed)
        machine = bed.api.cases.machine
        list(machine.restore(iter(list(machine.snapshot()))))

        await end(bed, own_id)

        assert (bed.listed(), is_copy_listed(bed)) == ([1], True)
        assert bed.catalog.setbacks.last_failure("shop") == 0


async def test_a_copy_waits_for_the_last_registration_and_follows_its_source():
    async with registry() as bed:
        await bed.once(DB)
        await registers_itself(bed, "one")
        await registers_itself(bed, "two")
        run = await bed.once(pod(1, service_id="db", tags=["new"]))
        assert [one.result for one in run.changes] == ["self_registered"]

        await deregister(bed, "one")
        assert not is_copy_listed(bed)
        await registers_itself(bed, "two", host="10.0.0.2")

        assert (bed.listed(), bed.catalog.registration("db").tags) == ([1, 2], ("new",))


async def test_each_run_of_once_says_that_no_copy_is_needed(capsys):
    async with registry() as bed:
        await registers_itself(bed)

        for is_dry_run in (True, False, False, True):
            run = bed.process()
            run.now, run.follow = SourceListing([DB]), lambda: asyncio.sleep(0)
            run.changed()
            capsys.readouterr()
            await apply_once(run, run.target, is_dry_run=is_dry_run, output="text")

            line, summary = capsys.readouterr().out.splitlines()
            assert line.startswith("= shop 10.0.0.1:80")
            assert "0 added, 0 changed, 0 removed, 0 unchanged" in summary


@pytest.mark.parametrize(
    ("more", "agent", "codes"),
    [
        ({}, "curl", ["self_registered", "self_registered"]),
        ({}, "registry-sync", ["self_registered", None]),
        ({"machine": []}, "registry-sync", [None, None]),
    ],
)
async def test_programs_of_0_3_get_their_code_beside_waiting(more, agent, codes):
    item = {"service_id": "db", "registration": DB.body, "origin": "a", "digest": "1"}
    async with registry() as bed:
        await registers_itself(bed)
        ask, report = (
            bed.api.request,
            {"kind": "files", "holder": "a", "ttl_seconds": 0},
        )
        term = (await ask("PUT", "/syncs/east", body=report)).json["term"]

        for step, code in enumerate(codes, 1):
            body = {"term": term, "step": step, "put": [item | more]}
            for path in ("/syncs/east/preview", "/syncs/east/copies"):
                got = await ask("POST", path, body=body, headers={"User-Agent": agent})
                (remark,) = got.json["remarks"]
                assert (remark["waiting"], remark.get("code")) == (True, code)


async def test_the_json_of_once_has_the_fields_of_the_release(capsys):
    async with registry() as bed:
        run = bed.process()
        run.now, run.follow = SourceListing([DB]), lambda: asyncio.sleep(0)
        run.changed()
        capsys.readouterr()

        await apply_once(run, run.target, is_dry_run=True, output="json")

        (added,) = json.loads(capsys.readouterr().out)["added"]
        assert " ".join(added) == "service_id origin digest service_name host port"


@pytest.mark.parametrize("is_removed", [False, True])
async def test_a_copy_that_was_dropped_meanwhile_does_not_return(is_removed):
    async with registry() as bed:
        await bed.once(DB)
        await registers_itself(bed)
        await (bed.api.request("DELETE", "/syncs/east") if is_removed else bed.once())

        await deregister(bed)

        assert bed.catalog.instances.count == 0


@pytest.mark.parametrize("end", [deregister, expire])
@pytest.mark.parametrize("sync", ["runs", "stopped", "stale", "silent"])
async def test_only_a_sync_that_follows_its_source_replaces_a_registration(end, sync):
    async with registry() as bed:
        east = bed.process()
        await east.has(DB)
        await registers_itself(bed)
        bed.later(30)
        if sync == "stale":
            east.failed("no route")
        if sync != "silent":
            await east.reconciler.report(is_stopping=sync == "stopped")

        await end(bed)

        assert is_copy_listed(bed) == (sync == "runs")
        await east.has(DB)
        assert is_copy_listed(bed)


async def test_a_silent_process_without_a_lease_gets_no_copy_back():
    async with registry() as bed:
        await bed.process(ttl_s=0.0).has(DB)
        await registers_itself(bed)
        bed.later(30)

        await expire(bed)

        assert not is_copy_listed(bed)


@pytest.mark.parametrize("how", ["deregistered", "by a stranger", "without the right"])
async def test_a_waiting_copy_ends_by_its_id_or_with_the_right_of_its_token(how):
    async with registry(gate=gate_of("ops")) as bed:
        permit(bed, shop="shop", guest="cafe", policy="shop cafe")
        ask, east = bed.api.request, bed.process(client="policy")
        own = {**DB.body, "service_id": "own"}
        await ask("POST", "/register", body=own, headers=by("shop"))
        await east.has(DB)
        if how == "without the right":
            permit(bed, shop="shop", policy="cafe")
            await east.round()
        else:
            client, status = ("shop", 200) if how == "deregistered" else ("guest", 403)
            answer = await ask("DELETE", "/deregister/db", headers=by(client))
            assert answer.status == status

        await ask("DELETE", "/deregister/own", headers=by("shop"))

        assert is_copy_listed(bed) == (how == "by a stranger")


async def test_a_sync_that_has_died_with_the_instance_does_not_hide_the_outage():
    async with registry() as bed:
        east = bed.process()
        await registers_itself(bed)
        bed.later(2)
        await east.has(DB)
        bed.later(8)

        await expire(bed)

        assert bed.catalog.state_of("shop") == "down"


@pytest.mark.slow
@CHECKS
@pytest.mark.parametrize(
    ("metadata", "status", "end", "is_listed"),
    [
        ({COPY_MARK: "consul"}, "healthy", deregister, True),
        ({COPY_MARK: "consul"}, "unhealthy", deregister, False),
        ({COPY_MARK: "consul"}, "healthy", expire, False),
        ({}, "healthy", deregister, False),
    ],
)
async def test_only_a_healthy_import_hands_its_verdict_to_a_copy_with_a_check(
    check, metadata, status, end, is_listed
):
    async with registry() as bed:
        await registers_itself(bed, metadata=metadata)
        await bed.api.request("POST", "/heartbeat/own", body={"status": status})
        await bed.once(pod(1, service_id="db", **check))

        await end(bed)

        assert bed.catalog.instance("db").status == (
            "healthy" if is_listed else "starting"
        )
        if end is deregister and status == "healthy":
            assert bed.catalog.state_of("shop") != "down"


async def test_another_service_gets_neither_the_id_of_a_waiting_copy_nor_a_refusal():
    async with registry(gate=gate_of("shop", "ops")) as bed:
        ask, cafe = bed.api.request, {"name": "cafe", "host": "10.0.0.9", "port": 80}
        await ask("POST", "/register", body=cafe, headers=by("ops"))
        await ask(
            "POST", "/register", body={**cafe, "name": "shop"}, headers=by("shop")
        )
        await bed.process("east", "ops").has(pod(9, name="cafe", service_id="db"))

        body = {**DB.body, "service_id": "db"}
        native = await ask("POST", "/register", body=body, headers=by("shop"))
        body = {"ID": "db", "Name": "shop", "Address": "10.0.0.2", "Port": 80}
        consul = await ask(
            "PUT", "/v1/agent/service/register", body=body, headers=by("shop")
        )

        assert (native.status, consul.status, bed.listed()) == (409, 200, [2, 9])
        assert bed.catalog.copies.get("db").name == "cafe"
