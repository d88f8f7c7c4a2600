"""Which copies are on their sync's machine, and so follow its maintenance."""

import asyncio
import json

import pytest
from msgspec.structs import replace

from registry.client import Refused
from registry.sync.files import source as files
from registry.sync.source_listing import SourceListing
from tests.integration.registry.sync.docker.fake_engine import FakeEngine
from tests.support.api.syncs import pod, registry

DEFINITIONS = {
    "consul.json": {"service": {"name": "shop", "address": "10.0.0.1", "port": 80}},
    "bare.json": {"name": "shop", "port": 80},
    "elsewhere.json": {"name": "shop", "host": "10.0.0.3", "port": 80},
}


async def maintenance(bed, machine, method="PUT"):
    path = f"/machines/{machine}/maintenance"
    answer = await bed.api.request(method, path, body={"reason": "kernel"})
    assert answer.status == 200


async def wanted_by(folder, definitions, **options):
    for name, definition in definitions.items():
        (folder / name).write_text(json.dumps(definition))
    source = files.FileSource(str(folder), "east", **options)
    following = asyncio.create_task(source.follow())
    await source.updated.wait()
    following.cancel()
    return source.listing().wanted


@pytest.mark.parametrize("machine", ["10.0.0.7", "Machine-Of-Docker", "172.18.0.2"])
async def test_a_container_in_a_network_is_on_the_machine_of_its_engine(machine):
    engine = FakeEngine()
    engine.add("shop")
    listing = await engine.listing(network="shop_back")
    async with registry() as bed:
        await bed.process().has(*listing.wanted)

        await maintenance(bed, machine)
        assert bed.listed() == []
        await maintenance(bed, machine, "DELETE")

        assert bed.listed() == [2]


async def test_only_definitions_with_their_own_host_are_elsewhere(tmp_path):
    async with registry() as bed:
        wanted = await wanted_by(tmp_path, DEFINITIONS, host="10.0.0.7")
        await bed.process().has(*wanted)
        assert bed.listed() == [1, 3, 7]

        await maintenance(bed, "10.0.0.7")

        assert bed.listed() == [3]


@pytest.mark.parametrize(("once", "listed"), [(False, 0), (True, 2)])
async def test_a_sync_finds_its_machine_unless_it_runs_in_a_pipeline(
    tmp_path, monkeypatch, once, listed
):
    async def own_address(_urls):
        return "10.0.0.9"

    monkeypatch.setattr(files, "own_address", own_address)
    monkeypatch.setattr(files, "is_in_container", lambda: False)
    monkeypatch.setattr("socket.gethostname", lambda: "vm-9")
    named = {"name": "shop", "host": "VM-9", "port": 80}
    definitions = {"a.json": DEFINITIONS["consul.json"], "b.json": named}
    async with registry() as bed:
        wanted = await wanted_by(tmp_path, definitions, urls=["x"], once=once)
        await bed.process().has(*wanted)

        await maintenance(bed, "10.0.0.9")

        assert len(bed.catalog.service("shop").listed) == listed


async def test_copies_of_an_older_sync_or_replica_get_their_machine():
    async with registry() as bed:
        east, local = bed.process(), pod(1).on("10.0.0.7")
        write, report = east.target.write, east.target.report

        async def older_report(*arguments):
            return replace(await report(*arguments), keeps_machines=False)

        async def older_write(sync, term, put, *more):
            return await write(sync, term, [replace(w, machine=()) for w in put], *more)

        east.target.write, east.target.report = older_write, older_report
        await east.has(local)
        await maintenance(bed, "10.0.0.7")
        await east.round()
        assert (bed.listed(), len(east.changes)) == ([1], 1)

        east.target.write, east.target.report = write, report
        await east.round()

        assert bed.listed() == []


async def test_a_maintenance_holds_while_a_restarted_sync_lacks_its_address():
    async with registry() as bed:
        first, second = bed.process(), bed.process()
        await first.has(pod(1).on("10.0.0.7", "vm-7"))
        await maintenance(bed, "10.0.0.7")
        await first.reconciler.report(is_stopping=True)

        await second.has(pod(1).on("", "vm-7"))
        assert bed.listed() == []
        await second.has(pod(1))

        assert bed.listed() == [1]


async def test_a_machine_has_a_bounded_number_of_names():
    async with registry() as bed:
        east = bed.process()
        many = pod(1).on(*(f"name-{number}" for number in range(8)))

        with pytest.raises(Refused, match="machine must be a list of at most 8"):
            await east.has(many)


async def test_an_operator_finds_failing_containers_under_their_machine():
    async with registry() as bed:
        failing = [pod(n, "it fails").on("10.0.1.7", "vm-7") for n in (1, 2, 3)]
        await bed.process().has(*failing, pod(4).on("10.0.1.8", "vm-8"))

        machines = (await bed.api.get("/machines?hosts=true")).json["machines"]
        assert [one["name"] for one in machines] == ["10.0.1.7", "10.0.1.8"]
        failures = (await bed.api.get("/failures")).json
        assert failures["summary"]["text"] == "3 of 3 failures are on the host 10.0.1.7"
        assert "it fails" in (await bed.findings("10.0.1.7"))["unhealthy"]


async def test_a_sync_that_cannot_tell_its_machines_address_says_so():
    engine = FakeEngine()
    engine.add("shop")

    listing = await engine.listing(network="shop_back", host="")

    assert "only by the name machine-of-docker: set --host" in listing.warnings[0]


async def test_a_dry_run_on_another_machine_shows_no_change():
    async with registry() as bed:
        await bed.process().has(pod(1).on("vm-7"))
        dry = bed.process(is_dry_run=True)
        dry.now = SourceListing([pod(1).on("laptop")])
        dry.changed()

        await dry.reconciler.read_copies()
        await dry.reconciler.reconcile()

        assert dry.changes == []


async def test_prometheus_targets_do_not_hold_up_the_definitions_beside_them(tmp_path):
    targets = {"targets.json": [{"targets": ["10.0.0.1:9100"]}]}

    assert len(await wanted_by(tmp_path, DEFINITIONS | targets, host="10.0.0.7")) == 3


async def test_the_end_of_a_maintenance_warns_if_the_sync_is_not_back():
    async with registry() as bed:
        east = bed.process()
        await east.has(pod(1).on("vm-7"))
        await maintenance(bed, "vm-7")
        await east.reconciler.report(is_stopping=True)

        answer = await bed.api.request("DELETE", "/machines/vm-7/maintenance")

        assert "the sync east was stopped" in answer.json["warnings"][0]
