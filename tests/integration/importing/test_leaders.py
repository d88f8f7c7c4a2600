"""The tag of an election, in an import from Consul's API and in its exports."""

from registry.catalog.machine import Listener
from tests.integration.importing.rig import listed, rig_of

LOCK = "/locks/leader:db/0123456789abcdef"


async def test_a_copy_keeps_only_a_tag_that_was_set_by_hand():
    async with rig_of("consul") as rig:
        await rig.there.add("db", tags=["blue"])
        await rig.there.add("web", 2, tags=["leader"])
        await rig.there.request("PUT", LOCK, body={"service_id": "db-1"})
        await rig.start()

        copies = map(rig.here.context.catalog.registration, ("db-1", "web-2"))
        assert [copy.tags for copy in copies] == [("blue",), ("leader",)]


async def test_exports_never_show_two_leaders():
    counts = set()

    class Counter(Listener):
        def restored(self):
            pass

        def changed(self, keys):
            found = rig.there.context.catalog.service("db").every()
            counts.add(sum("leader" in one.registration.tags for one in found))

    async with rig_of("consul") as rig:
        for number in (1, 2):
            await rig.here.add("db", number)
        await rig.here.request("PUT", LOCK, body={"service_id": "db-2"})
        await rig.start(is_both_ways=True)
        rig.there.cases.machine.listen(Counter())

        await rig.here.request("DELETE", LOCK)
        await rig.here.request("DELETE", "/deregister/db-2")
        await rig.here.request("PUT", LOCK, body={"service_id": "db-1"})
        await rig.look()

        assert await listed(rig.there, "db?tag=leader") == ["10.0.0.1:80"]
        assert max(counts) == 1
