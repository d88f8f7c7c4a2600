"""A link whose source is away, new, or no other datacenter at all."""

import asyncio

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer
from click.testing import CliRunner
from structlog.testing import capture_logs

from registry.client import Refused
from registry.client.credentials import Authorization
from registry.commands.root import root
from registry.config.settings import Config, ConsulConfig
from registry.sync.datacenter import source
from registry.sync.datacenter.replicas import Replicas, Unreadable
from registry.sync.errors import UnusableSetting
from registry.sync.following import Follower
from registry.sync.target_registry import TargetRegistry
from tests.integration.registry.sync.datacenter.sites import copies, datacenters
from tests.support.api.crowds import run
from tests.support.api.syncs import Bed
from tests.support.until import until


async def shown(api):
    return (await api.get("/syncs")).json["syncs"][0]


async def test_an_election_is_no_error_but_a_longer_silence_is():
    async with datacenters() as (sites, east, west):
        await west.add("shop")
        link = await sites.link(east, "west", west).round()
        west.consensus.silent_leader(2.0)
        link.clock.advance(source.MAX_WAIT_S - 1)
        await link.round()
        assert (await shown(east))["state"] == "current"

        link.clock.advance(1)
        link.source.check_time()  # It also fails while a request hangs.
        await link.reconciler.report()

        found = await shown(east)
        assert (found["state"], found["copies"]) == ("stale", 1)
        assert found["age_seconds"] >= source.MAX_WAIT_S
        assert "behind its leader" in found["source_error"]


async def test_a_replica_without_its_leader_is_passed_over():
    async with datacenters() as (sites, east, west):
        cut_off = await sites.add("w")
        await cut_off.add("old")
        cut_off.consensus.silent_leader(2.0)
        await west.add("shop")

        await sites.link(east, "west", cut_off, west).round()

        assert list(copies(east)) == ["shop-1@west"]


async def test_a_new_process_carries_on_the_age_and_brings_its_settings():
    async with datacenters() as (sites, east, west):
        await west.add("shop")
        await (await sites.link(east, "west", west).round()).stop()
        west.consensus.silent_leader(2.0)
        Bed(east).later(600)
        link = sites.link(east, "west", west, failover=["shop"], order=3)
        await link.read()
        assert link.source.name == ""  # So it does not report yet.

        link.clock.advance(7200)  # As a standby, say.
        await link.round()
        await link.round()

        found = await shown(east)
        assert 600 <= found["age_seconds"] < 900
        assert (found["datacenter"], found["failover"], found["order"]) == (
            "west", ["shop"], 3,
        )  # fmt: skip
        assert east.context.catalog.failovers.get("shop").datacenter == "west"


async def test_copies_outlast_a_new_source_and_a_restart_for_a_time():
    async with datacenters() as (sites, east, west):
        for number in (1, 2, 3):
            await west.add("shop", number)
        await (await sites.link(east, "west", west).round()).stop()
        new = await sites.add("w2")
        link = await sites.link(east, "west", new).round()
        await new.add("shop", 1)
        await new.add("shop", 2, service_id="other")
        await link.round()
        await link.stop()

        link = await sites.link(east, "west", new).round()
        await new.request("DELETE", "/deregister/shop-1")
        await link.round()
        assert sorted(copies(east)) == ["other@west", "shop-3@west"]
        assert "a new or restored cluster" in (await shown(east))["problems"][0]

        link.clock.advance(source.GRACE_S)
        await link.round()
        assert (list(copies(east)), link.reconciler.problems()) == (["other@west"], [])


@pytest.mark.parametrize("cluster_id", ["w2", "w"], ids=["founded", "rewound"])
async def test_a_running_link_notices_that_its_source_has_lost_its_data(cluster_id):
    async with datacenters() as (sites, east, west):
        await west.add("shop")
        link = await sites.link(east, "west", west, await sites.add(cluster_id)).round()
        west.consensus.silent_leader(2.0)

        await link.round()

        assert list(copies(east)) == ["shop-1@west"]
        assert "a new or restored cluster" in link.reconciler.problems()[0]


async def test_copies_that_a_new_source_lacks_take_no_calls_from_another_link():
    async with datacenters() as (sites, east, west):
        north, new = await sites.add("n"), await sites.add("w2")
        for source_site in (west, north):
            await source_site.add("shop")
        await sites.link(east, "north", north, failover=["*"], order=1).round()
        link = await sites.link(east, "west", west, new, failover=["*"]).round()
        west.consensus.silent_leader(2.0)

        await (await link.round()).round()
        assert east.context.catalog.failovers.get("shop").datacenter == "north"

        await new.add("shop")
        await (await link.round()).round()
        assert east.context.catalog.failovers.get("shop").datacenter == "west"


def follower(api, name, *sources):
    target = TargetRegistry([api.url], Authorization([api.url]), None)
    link = source.DatacenterSource(name, Replicas([one.url for one in sources]))
    link.max_logged = 2
    return Follower(link, target, 60.0), target.transport


@pytest.mark.parametrize(
    ("name", "said"), [("dc1", "name of this datacenter"), ("west", "very cluster")]
)
async def test_a_link_to_its_own_datacenter_ends_with_an_error(name, said):
    async with datacenters() as (_, east, west):
        link, transport = follower(east, name, west if name == "dc1" else east)
        with pytest.raises(UnusableSetting, match=said):
            await link.run()
        await transport.close()


async def test_a_dry_run_without_any_copy_is_refused_like_the_link():
    async with datacenters() as (sites, east, _):
        link = sites.link(east, "west", east, is_dry_run=True)
        await link.read()
        with pytest.raises(Refused, match="link_to_itself"):
            await link.reconciler.reconcile()


async def test_a_waiting_link_gets_a_change_and_logs_only_the_first_copies():
    async with datacenters() as (_, east, west):
        for number in range(1, 6):
            await west.add("shop", number)
        link, transport = follower(east, "west", west)
        with capture_logs() as lines:
            running = asyncio.create_task(link.run())
            await until(lambda: len(copies(east)) == 5 and west.context.watchers.count)
            await west.add("shop", 6)
            await until(lambda: link.condition().changes["added"] == 6)
            running.cancel()
            await asyncio.wait([running])
        await transport.close()

    assert [line["event"] for line in lines].count("Copy added") == 3
    assert [line["count"] for line in lines if "count" in line] == [3]
    assert sum("calls itself dc1" in line.get("warning", "") for line in lines) == 1


@pytest.mark.parametrize(
    ("status", "body", "said"),
    [
        (404, '{"code": "not_found"}', "version 0.4.0 or newer at its source"),
        (200, "<html>", "does not come from a service registry"),
    ],
)
async def test_a_source_that_cannot_export_is_named(status, body, said):
    async def answer(_):
        return web.Response(status=status, text=body)

    app = web.Application()
    app.router.add_get("/export", answer)
    async with TestServer(app) as server:
        replicas = Replicas([f"http://127.0.0.1:{server.port}"])
        with pytest.raises(Unreadable, match=said):
            await replicas.page(None, waits=False)
        await replicas.close()


@pytest.mark.parametrize("status", [404, 503])
async def test_a_gateway_may_pass_only_the_export(tmp_path, status):
    async with datacenters() as (_, _, west):
        export = (await west.get("/export")).body

    async def gateway(request):
        is_export = request.path == "/export"
        return web.Response(body=export) if is_export else web.Response(status=status)

    (file := tmp_path / "token").write_text("secret")
    app = web.Application()
    app.router.add_get("/{path}", gateway)
    async with TestServer(app) as server:
        replicas = Replicas([f"http://127.0.0.1:{server.port}"], token_file=str(file))
        assert (await replicas.page(None, waits=False)).first
        assert not replicas.denies("shop")
        await replicas.close()


async def test_options_that_look_like_typing_errors_are_named_without_an_alert():
    async with datacenters() as (sites, east, _):
        config = Config(consul=ConsulConfig(datacenter="west"))
        west = await sites.add("w2", config=config)
        await west.add("shop")

        await sites.link(east, "wset", west, failover=["sh*", "dbb"]).round()

        found = await shown(east)
        assert [one["text"] for one in found["findings"]] == [
            "the link to wset reads a cluster that calls itself west",
            "the link to wset has no copy of dbb, to fail over to",
        ]
        assert found["problem_count"] == 0


async def test_a_standby_hears_that_it_would_change_the_failover():
    async with datacenters() as (sites, east, west):
        await sites.link(east, "west", west, failover=["shop"]).round()

        with pytest.raises(Refused, match=r"is for shop; if .* takes over, for \*"):
            await sites.link(east, "west", west, failover=["*"]).round()


async def test_the_command_line_tells_the_age_of_a_broken_links_copies():
    async with datacenters() as (sites, east, west):
        await west.add("shop")
        await sites.link(east, "west", west).round()
        Bed(east).later(600)

        command = ["services", "shop@west", "--url", east.url]
        result = await asyncio.to_thread(CliRunner().invoke, root, command)

        assert result.stderr.count("s ago: its link is not current") == 1


async def test_a_link_warns_if_a_primary_could_fail_over():
    async with datacenters() as (_, east, west):
        await west.add("db", 1, tags=("primary",))
        await west.add("shop", 2)
        link = ("sync", "datacenter", "west", "--from", west.url, "--dry-run")

        every = await run(east, *link, "--failover")
        some = await run(east, *link, "--failover-for", "shop")

    assert "a failover of db would send writes to the primary in west" in every.stderr
    assert (some.exit_code, "primary" in some.stderr) == (0, False)
