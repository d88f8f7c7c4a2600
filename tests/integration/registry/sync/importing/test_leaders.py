"""The tag of an election, in an import from Consul's API and in its exports."""

import pytest

from registry.state.catalog.machine import Listener
from tests.integration.registry.sync.importing.rig import listed, rig_of

LOCK = "/locks/leader:db/0123456789abcdef"


def tags(api, service_id):
    return api.context.catalog.registration(service_id).tags


class LeaderCount(Listener):
    """Notes the most instances of `db` that have had the tag at once."""

    def __init__(self, api):
        self.most, self._catalog = 0, api.context.catalog
        api.cases.machine.listen(self)

    def restored(self):
        pass

    def changed(self, keys):
        found = self._catalog.service("db").every()
        count = sum("leader" in one.registration.tags for one in found)
        self.most = max(self.most, count)


async def add_by_consul(api, service_id, **more):
    body = {"Name": "db", "ID": service_id, "Address": "10.0.0.1", "Port": 80} | more
    answer = await api.request("PUT", "/v1/agent/service/register", body=body)
    assert answer.status == 200


async def test_a_copy_has_the_tag_of_an_election_until_the_import_ends():
    async with rig_of("consul") as rig:
        await rig.there.add("db", tags=["blue"])
        await rig.there.request("PUT", LOCK, body={"service_id": "db-1"})
        await rig.start()
        assert tags(rig.here, "db-1") == ("blue", "leader")

        await rig.run.end()

        assert tags(rig.here, "db-1") == ("blue",)


@pytest.mark.slow
@pytest.mark.parametrize(
    "more", [{}, {"Port": 81}, {"Port": 0}, {"Check": {"TTL": "1m"}}], ids=str
)
async def test_a_tag_that_was_set_by_hand_outlasts_the_import(more):
    async with rig_of("consul") as rig:
        await add_by_consul(rig.there, "before")
        await add_by_consul(rig.there, "tagged", Tags=["leader"], **more)
        await add_by_consul(rig.there, "after")
        await rig.start()
        await rig.run.end()

        assert tags(rig.here, "tagged") == ("leader",)


@pytest.mark.slow
@pytest.mark.parametrize("is_restarted", [False, True])
@pytest.mark.parametrize("leaves", [False, True])
async def test_copies_never_show_two_leaders(leaves, is_restarted):
    async with rig_of("consul") as rig:
        for number in (1, 2):
            await rig.there.add("db", number)
        await rig.there.request("PUT", LOCK, body={"service_id": "db-2"})
        await rig.start()
        leaders = LeaderCount(rig.here)

        await rig.there.request("DELETE", LOCK)
        if leaves:
            await rig.there.request("DELETE", "/deregister/db-2")
        await rig.there.request("PUT", LOCK, body={"service_id": "db-1"})
        await (rig.start() if is_restarted else rig.look(1))

        assert await listed(rig.here, "db?tag=leader") == ["10.0.0.1:80"]
        assert len(await listed(rig.here, "db")) == 2
        assert leaders.most == 1


async def test_a_leader_that_moves_here_leaves_its_tag_behind():
    async with rig_of("consul") as rig:
        await add_by_consul(rig.there, "db-1", Check={"TTL": "1m", "Status": "passing"})
        await rig.there.request("PUT", LOCK, body={"service_id": "db-1"})
        await rig.start()
        assert tags(rig.here, "db-1") == ("leader",)

        await rig.here.request("PUT", "/v1/agent/check/pass/service:db-1")
        await rig.look()

        assert tags(rig.here, "db-1") == ()


async def test_exports_never_show_two_leaders():
    async with rig_of("consul") as rig:
        for number in (1, 2):
            await rig.here.add("db", number)
        await rig.here.request("PUT", LOCK, body={"service_id": "db-2"})
        await rig.start(is_both_ways=True)
        leaders = LeaderCount(rig.there)

        await rig.here.request("DELETE", LOCK)
        await rig.here.request("DELETE", "/deregister/db-2")
        await rig.here.request("PUT", LOCK, body={"service_id": "db-1"})
        await rig.look()

        assert await listed(rig.there, "db?tag=leader") == ["10.0.0.1:80"]
        assert leaders.most == 1
