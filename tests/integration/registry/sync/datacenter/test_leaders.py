"""A link shows the tag `leader` only where its source has the lead."""

from random import Random

import pytest

from registry.discovery.copies.export import ExportPages, Scope
from registry.state.catalog.machine import Listener
from tests.integration.registry.sync.datacenter.sites import copies, datacenters

LOCK = "/locks/leader:db/0123456789abcdef"


def leaders(api, name="db@west"):
    view = api.context.catalog.service(name)
    found = [one.registration for one in view.every()] if view else []
    return {f"{r.host}:{r.port}" for r in found if "leader" in r.tags}


async def elect(api, service_id):
    await api.request("DELETE", LOCK)
    return await api.request("PUT", LOCK, body={"service_id": service_id})


class MostLeaders(Listener):
    """Looks after each log entry."""

    def __init__(self, api):
        self.api, self.most = api, 0
        api.cases.machine.listen(self)

    def restored(self):
        pass

    def changed(self, keys):
        self.most = max(self.most, len(leaders(self.api)))


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
async def test_only_the_holder_has_the_tag_in_random_histories(seed):
    random = Random(seed)
    async with datacenters() as (sites, east, west):
        sources = [west, *[await sites.add(f"w{number}") for number in range(3)]]
        link = sites.link(east, "west", *sources, failover=["*"])
        seen = MostLeaders(east)
        # The model: the address of each id, and the id and address of the grant.
        places, grant = {}, None
        for _ in range(120):
            one, port = random.choice("abc"), random.randint(1, 4)
            steps = ("add", "elect", "resign", "remove", "refound", "restart")
            match random.choices(steps, (8, 8, 1, 2, 1, 1))[0]:
                case "add":
                    await west.add("db", service_id=one, port=port, separate=one == "c")
                    places[one] = f"10.0.0.1:{port}"
                    if grant and places.get(grant[0], grant[1]) != grant[1]:
                        grant = None
                case "elect":
                    await elect(west, one)
                    grant = (one, places[one]) if one in places else None
                case "resign":
                    await west.request("DELETE", LOCK)
                    grant = None
                case "remove" if places.pop(one, None):
                    await west.request("DELETE", f"/deregister/{one}")
                case "refound" if len(sources) > 1:
                    sources.pop(0).consensus.silent_leader(2.0)
                    west, places, grant = sources[0], {}, None
                case "restart":
                    await (await link.round()).stop()
                    link = sites.link(east, "west", *sources, failover=["*"])
            expected = {grant[1]} if grant and grant[0] in places else set()
            assert leaders(west, "db") == expected
            if random.random() < 0.5:
                await link.round()
                assert (leaders(east), leaders(east, "db")) == (expected, set())

        assert seen.most == 1


async def test_a_new_process_takes_only_the_elected_tag_from_the_copies_it_keeps():
    async with datacenters() as (sites, east, west):
        await west.add("db", tags=["blue"], metadata={"a": "b"}, version="2", weight=3)
        await west.add("web", 2, tags=["leader"])
        await elect(west, "db-1")
        await (await sites.link(east, "west", west).round()).stop()
        new = await sites.add("w2")

        link = await (await sites.link(east, "west", new).round()).round()

        kept = east.context.catalog.registration("db-1@west")
        assert (kept.tags, kept.version, kept.weight) == (("blue",), "2", 3)
        assert (kept.metadata, copies(east)["db-1@west"]) == ({"a": "b"}, "healthy")
        assert (leaders(east, "web@west"), len(link.changes)) == ({"10.0.0.2:80"}, 1)

        await new.add("web", 3)
        await new.request("PUT", "/locks/leader:web/me", body={"service_id": "web-3"})
        await link.round()
        assert leaders(east, "web@west") == {"10.0.0.3:80"}


async def test_a_page_is_not_complete_if_the_lead_passes_on_while_it_is_made():
    class Lane:
        async def paced(self, items):
            for item in items:
                await elect(west, "db-2")
                yield item

    async with datacenters() as (_, _, west):
        export = ExportPages(
            west.context.catalog, west.context.watch, Lane(), lambda _: b""
        )
        scope = Scope(("*",), ("*",))
        first = await export.page("w", scope, None)
        await west.add("db", 2)

        assert not (await export.page("w", scope, first.cursor)).is_complete
