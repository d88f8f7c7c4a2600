"""The reconciler of `registry sync` against a server, with a source that tests set."""

import asyncio
from contextlib import suppress

import pytest

from registry.client import Refused
from registry.discovery.registration.registrar import RegistrationDefaults
from registry.model import Status
from registry.state.catalog.commands import SCHEMA, EndSync, SetStatus
from registry.state.catalog.rules import SchemaOf
from registry.sync.following import Follower
from registry.sync.source_listing import SourceListing, WantedInstance
from tests.support.api.syncs import pod, registry
from tests.support.api.tokens import by, gate_of


async def test_copies_follow_their_source_and_say_where_they_come_from():
    async with registry() as bed:
        east = bed.process()
        await east.has(pod(1), pod(2, "not ready"), pod(3))
        assert bed.listed() == [1, 3]

        await east.has(pod(1, "not ready"), pod(2))

        (shown,) = (await bed.api.get("/services/shop")).json["instances"]
        assert (shown["sync"], shown["origin"]) == ("east", "pod prod/web-2")
        findings = await bed.findings()
        assert "not ready; it comes from pod prod/web-1" in findings["unhealthy"]
        assert "came from pod prod/web-3" in findings["gone"]


@pytest.mark.parametrize(
    ("schema", "state"), [(SchemaOf.outages - 1, "idle"), (SCHEMA, "down")]
)
async def test_a_crash_among_the_last_copies_is_an_outage(schema, state):
    async with registry(schema=schema) as bed:
        east = bed.process()
        await east.has(pod(1), pod(2))

        await east.has(crash_of=lambda origin: "exit code 3" * origin.endswith("1"))

        assert bed.catalog.state_of("shop") == state


async def test_at_rest_and_after_a_restart_only_the_lease_is_renewed():
    async with registry() as bed:
        pods = [pod(1), *(pod(n, host=f"h{n}") for n in range(2, 1100))]
        await bed.api.register(dict(pod(1).body))
        first, second = bed.process(), bed.process()
        await first.has(*pods)
        before = bed.catalog.index

        await first.round()
        assert bed.catalog.index == before + 1
        await first.reconciler.report(is_stopping=True)
        await second.round()  # Its first list is not complete.
        await second.has(*pods)

        assert bed.catalog.service_index("shop") <= before
        assert bed.catalog.counts("shop") == (1099, 1099)


@pytest.mark.parametrize("schema", [SchemaOf.sync_rights - 1, SCHEMA])
@pytest.mark.parametrize("is_copy_first", [True, False])
async def test_a_copy_gives_way_while_the_instance_has_registered_itself(
    is_copy_first, schema
):
    async with registry(schema=schema) as bed:
        east, api = bed.process(), bed.api
        if is_copy_first:
            await east.has(pod(1))
        await api.register({**pod(1).body, "service_id": "own"})
        await api.request("POST", "/heartbeat/own", body={"status": "unhealthy"})
        assert bed.listed() == []

        await east.has(pod(1))
        assert (bed.listed(), east.reconciler.problems()) == ([], [])

        await api.request("DELETE", "/deregister/own")
        await east.round()
        assert bed.listed() == [1]


async def test_a_sync_neither_takes_nor_ends_the_ids_of_others():
    async with registry(
        settings=RegistrationDefaults(ttl_seconds=60.0, exclusive=True)
    ) as bed:
        await bed.api.register({**pod(1).body, "service_id": "own"})
        east, west = bed.process(), bed.process("west")
        await west.has(pod(2, service_id="theirs"))

        await east.has(
            pod(3, service_id="own"), pod(4, service_id="theirs"), pod(1, name="admin")
        )
        term = bed.catalog.syncs.records["east"].term
        await east.target.write("east", term, (), ["own", "theirs"])

        assert (bed.listed(), bed.listed("admin")) == ([1, 2], [1])
        assert len(east.reconciler.problems()) == 2


async def test_a_copy_with_its_own_id_can_move_to_another_service():
    async with registry() as bed:
        east = bed.process()
        await east.has(pod(1, service_id="db"))

        await east.has(pod(1, service_id="db", name="cart"))

        assert (bed.listed(), bed.listed("cart")) == ([], [1])


async def test_what_is_unknown_or_refused_stays_unless_it_is_unhealthy():
    async with registry() as bed:
        east = bed.process()
        await east.has(pod(1), pod(2), pod(3))

        broken = (pod(1, name="no name"), pod(2, "not ready", weight=-1))
        await east.has(*broken, keeps="pod prod/web-3".__eq__)
        await east.round()

        assert bed.listed() == [1, 3]
        assert "pod prod/web-1: name must" in (await bed.findings())["sync_problems"]


async def test_an_edit_does_not_list_a_copy_whose_check_fails():
    async with registry() as bed:
        east, checked = bed.process(), {"service_id": "db", "health_endpoint": "/up"}
        await east.has(pod(1, **checked))
        assert bed.listed() == []  # It has not passed yet.
        verdict = SetStatus(
            service_id="db", generation=bed.catalog.registration("db").generation,
            status=Status.UNHEALTHY, cause="check_failed: 503", by_check=True, at_ms=0,
        )  # fmt: skip
        await bed.api.cases.context.propose(verdict)

        await east.has(pod(1, **checked, tags=["new"]))

        assert (bed.catalog.registration("db").tags, bed.listed()) == (("new",), [])


async def test_a_copy_that_lands_in_a_maintenance_gets_a_warning():
    async with registry() as bed:
        east = bed.process()
        await bed.api.request("PUT", "/machines/10.0.0.1/maintenance")

        await east.has(pod(1), pod(2))

        (warning,) = (text for change in east.changes for text in change.warnings)
        assert "the machine 10.0.0.1 is in maintenance" in warning


async def test_others_cannot_change_a_copy_for_good():
    async with registry() as bed:
        east, api = bed.process(), bed.api
        await east.has(pod(1, service_id="db"))

        check = {"Name": "late", "TTL": "10s", "ServiceID": "db"}
        added = await api.request("PUT", "/v1/agent/check/register", body=check)
        ended = await api.request("DELETE", "/deregister/db")
        await east.round()

        assert b"is a copy" in added.body
        assert "the sync east will list it again" in ended.json["warnings"][0]
        assert bed.listed() == [1]


async def test_a_standby_takes_over_from_a_silent_holder_and_fences_it():
    async with registry() as bed:
        first, second = bed.process(), bed.process()
        await first.has(pod(1))
        with pytest.raises(Refused, match="sync_held"):
            await second.has(pod(2))

        bed.later(16)
        await second.round()
        first.now = SourceListing([pod(3)])

        with pytest.raises(Refused, match="sync_held"):
            await first.reconciler.reconcile()
        assert bed.listed() == [2]


async def test_a_standby_takes_over_from_a_holder_that_has_lost_the_source():
    async with registry() as bed:
        first, second = bed.process(), bed.process()
        await first.has(pod(1))
        first.failed("no route")
        first.failed_at_s -= 16
        await first.round()

        await second.has(pod(2))

        assert bed.listed() == [2]


async def test_another_source_with_the_same_name_does_not_use_a_restart():
    async with registry() as bed:
        first, other = bed.process(), bed.process()
        first.identity, other.identity = "one cluster", "another cluster"
        await first.has(pod(1))
        await first.reconciler.report(is_stopping=True)
        bed.later(60)

        with pytest.raises(Refused, match="sync_name_taken"):
            await other.has(pod(2))
        assert bed.listed() == [1]


async def test_why_and_the_metrics_show_a_sync_that_is_stale_and_then_gone():
    async with registry() as bed:
        east = bed.process()
        await east.has(pod(1))
        east.now = SourceListing(())
        east.failed("403 Forbidden")
        await east.round()
        assert "403 Forbidden" in (await bed.findings())["sync_stale"]
        assert "1 of 1" in (await bed.findings("not-listed-yet"))["sync_problems"]

        bed.later(30)

        assert "sync_gone" in await bed.findings()
        metrics = (await bed.api.get("/metrics")).body.decode()
        assert 'registry_syncs{state="gone"} 1' in metrics
        assert 'registry_sync_age_seconds{sync="east"} 3' in metrics
        assert bed.listed() == [1]


async def expire(bed):
    position = bed.catalog.syncs.records["east"].position
    end = EndSync(name="east", expected=position, removes_record=False, at_ms=0)
    await bed.api.cases.context.propose(end)


@pytest.mark.parametrize("is_all_there", [True, False])
async def test_a_machine_in_maintenance_is_switched_off_without_a_page(is_all_there):
    async with registry() as bed:
        east = bed.process()
        east.kind = "docker"
        await east.has(pod(1).on("vm"), pod(2).on("vm" if is_all_there else ""))
        await bed.api.request("PUT", "/machines/vm/maintenance", body={})

        async def pages():
            return b'age_seconds{sync="east"}' in (await bed.api.get("/metrics")).body

        east.failed("no socket")
        await east.round()
        seen = [await pages()]
        bed.later(120)
        seen.append(await pages())
        await expire(bed)

        assert [*seen, await pages()] == [not is_all_there] * 3
        await bed.api.request("DELETE", "/machines/vm/maintenance")
        assert await pages(), "the maintenance is over, and the sync is not back"


@pytest.mark.parametrize(
    ("kind", "copies", "end", "pages", "finding"),
    [
        ("docker", 0, "stopped", False, None),
        ("docker", 0, "stopped without its engine", False, None),
        ("files", 0, "killed", False, "had no copies"),
        ("docker", 1, "stopped", True, "its last report came"),
        ("docker", 1, "killed", True, "its last report came"),
        ("kubernetes", 0, "stopped", True, "its last report came"),
    ],
)
async def test_a_sync_that_has_ended_pages_only_if_it_leaves_something_outdated(
    kind, copies, end, pages, finding
):
    async with registry() as bed:
        east = bed.process()
        east.kind = kind
        await east.has(*map(pod, range(copies)))
        if "engine" in end:
            east.failed("no socket")
            await east.round()
            assert b'age_seconds{sync="east"}' in (await bed.api.get("/metrics")).body
        await east.reconciler.report(is_stopping=end != "killed")
        bed.later(120)

        for state in ("gone", "expired"):
            (shown,) = (await bed.api.get("/syncs")).json["syncs"]
            metrics = (await bed.api.get("/metrics")).body
            assert (shown["state"], b'age_seconds{sync="east"}' in metrics) == (
                state,
                pages,
            )
            texts = [one["text"] for one in shown["findings"]]
            assert finding in texts[0] if finding else not texts
            await expire(bed)


async def test_why_names_a_pod_that_has_also_registered_under_its_host_name():
    async with registry() as bed:
        await bed.process().has(pod(1))
        await bed.api.register({"name": "shop", "host": "web-1.prod", "port": 80})

        assert "pod prod/web-1" in (await bed.findings())["listed_twice"]


async def test_only_a_stopped_sync_is_removed_and_then_all_its_copies_end():
    async with registry() as bed:
        east = bed.process()
        await east.has(*(pod(n, host=f"h{n}") for n in range(600)))
        assert (await bed.api.request("DELETE", "/syncs/east")).code == "sync_held"
        await east.reconciler.report(is_stopping=True)

        answer = await bed.api.request("DELETE", "/syncs/east")

        assert (answer.json["removed"], bed.catalog.instances.count) == (600, 0)
        assert (await bed.api.get("/syncs")).json == {"syncs": []}


async def test_a_token_reaches_only_its_services_and_the_syncs_of_those():
    async with registry(gate=gate_of("shop", "ops", "guest")) as bed:
        ours, theirs = bed.process("east", "shop"), bed.process("west", "ops")
        await ours.has(pod(1), pod(2, name="cafe"))
        await theirs.has(pod(3, name="cafe"), problems=["secret.yaml is broken"])
        await theirs.reconciler.report(is_stopping=True)

        with pytest.raises(Refused, match="not_permitted"):
            await bed.process("west", "shop").has()
        with pytest.raises(Refused, match="not_permitted"):
            await ours.target.copies("west")
        term = bed.catalog.syncs.records["west"].term
        with pytest.raises(Refused, match="sync_held"):
            await ours.target.write("west", term, (), list(theirs.reconciler.known))
        removal = await bed.api.request("DELETE", "/syncs/west", headers=by("shop"))

        assert removal.code == "not_permitted"
        assert (bed.listed(), bed.listed("cafe")) == ([1], [3])
        assert "secret" not in str(await bed.findings("cafe", headers=by("guest")))


async def test_a_dry_run_writes_nothing():
    async with registry() as bed:
        await bed.process().has(pod(1), pod(2))
        dry = bed.process(is_dry_run=True)
        dry.now = SourceListing([pod(2, tags=["new"]), pod(3), pod(4, port=0)])
        dry.changed()

        await dry.reconciler.read_copies()
        await dry.reconciler.reconcile()

        assert [one.result for one in dry.changes] == ["changed", "added", "removed"]
        assert (len(dry.reconciler.problems()), bed.listed()) == (1, [1, 2])


async def test_why_finds_a_pod_by_its_name_and_shows_only_problems_that_concern_it():
    async with registry() as bed:
        east = bed.process()
        problems = ["Service prod/cafe: no port", "Service prod/cart: no name"]
        await east.has(pod(1, "not ready"), problems=problems)
        await east.round()

        assert (await bed.findings("web-1")).keys() == {"none_healthy", "unhealthy"}
        assert "no name" in (await bed.findings("cart"))["sync_problems"]
        await east.has(pod(1), problems=["namespace prod: 403"])
        await east.round()
        assert "403" in (await bed.findings())["sync_problems"]


def in_file(file, number, **more):
    body = pod(number, **more).body
    return WantedInstance.of("east", (str(number),), f"file {file}", body)


async def test_a_refused_definition_keeps_no_other_service_of_its_file():
    async with registry() as bed:
        east, refused = bed.process(), in_file("a", 9, name="cart", weight=-1)
        await east.has(in_file("a", 1), refused)

        await east.has(in_file("a", 2), refused)

        assert bed.listed() == [2]


async def test_a_kept_copy_does_not_lose_its_id_to_a_rival():
    async with registry() as bed:
        east, keeps = bed.process(), "file a".__eq__
        await east.has(in_file("a", 1, service_id="db"))

        await east.has(in_file("b", 2, service_id="db"), keeps=keeps)

        assert bed.listed() == [1]


@pytest.mark.parametrize("identity", ["same", "other"])
async def test_a_process_without_a_list_renews_and_changes_nothing_else(identity):
    async with registry() as bed:
        first, second = bed.process(ttl_s=0.0), bed.process()
        first.identity = "same"
        await first.has(pod(1))
        await first.reconciler.report(is_stopping=True)
        await second.round()
        assert bed.catalog.syncs.records["east"].report.ttl_seconds == 0

        second.identity, second.now = identity, SourceListing([pod(2)])
        second.changed()
        with suppress(Refused):
            await second.reconciler.reconcile()

        assert bed.listed() == ([2] if identity == "same" else [1])


async def test_a_heartbeat_does_not_overrule_the_source():
    async with registry() as bed:
        await bed.process().has(pod(1, "not ready", service_id="db"))

        await bed.api.request("POST", "/heartbeat/db", body={"status": "healthy"})

        assert bed.listed() == []


async def test_another_token_gets_neither_an_empty_sync_nor_a_running_term():
    async with registry(gate=gate_of("shop", "ops")) as bed:
        owner, other = bed.process("west", "ops"), bed.process("west", "shop")
        await owner.has()
        holder = bed.catalog.syncs.records["west"].report.holder
        report = {"kind": "kubernetes", "holder": holder, "ttl_seconds": 60}

        with pytest.raises(Refused, match="not_permitted"):
            await other.target.report("west", report)
        await owner.has(pod(1))
        with pytest.raises(Refused, match="sync_held"):
            await other.target.report("west", report)


async def test_the_last_report_of_a_former_holder_takes_nothing_over():
    async with registry() as bed:
        former, once = bed.process(), bed.process(ttl_s=0.0)
        await former.has(pod(1))
        bed.later(20)
        await once.has(pod(1))
        await once.reconciler.report(is_stopping=True)

        with pytest.raises(Refused, match="sync_held"):
            await former.reconciler.report(is_stopping=True)


async def test_a_process_that_is_stopped_as_it_takes_the_lease_gives_it_back():
    async with registry() as bed:
        east = bed.process()
        east.follow, report = asyncio.Event().wait, east.target.report

        async def stopped_before_the_answer(*arguments):
            east.target.report = report
            await report(*arguments)
            running.cancel()
            await asyncio.Event().wait()

        east.target.report = stopped_before_the_answer
        running = asyncio.create_task(Follower(east, east.target, 60.0).run())
        await asyncio.wait([running])

        assert (await bed.api.get("/syncs")).json["syncs"][0]["state"] == "gone"
