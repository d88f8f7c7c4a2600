"""What a token can do to a sync: after it has lost a right, and to another's name."""

import pytest

from registry.client import Refused
from registry.state.catalog.commands import SCHEMA, EndSync
from registry.state.catalog.outcomes import Code
from registry.state.catalog.rules import SchemaOf
from registry.sync.source_listing import SourceListing
from tests.support.api.syncs import permit, pod, registry
from tests.support.api.tokens import by, gate_of

pytestmark = pytest.mark.usefixtures("token_kind")

BEFORE_AND_AFTER = pytest.mark.parametrize("schema", [SchemaOf.sync_rights - 1, SCHEMA])
SHOP, CAFE = pod(1, service_id="db"), pod(2, name="cafe")


async def losing_shop(bed, **options):
    permit(bed, shop="shop cafe")
    east = bed.process("east", "shop", **options)
    await east.has(SHOP, CAFE)
    permit(bed, shop="cafe", guest="shop cafe", policy="cafe")
    return east


async def shown(bed):
    return (await bed.api.get("/syncs", by("ops"))).json["syncs"]


async def end_lease(bed, position, **options):
    """Do what the leader does when the lease of this report is over."""
    command = EndSync(
        name="east", expected=position, removes_record=False, at_ms=0, **options
    )
    return await bed.api.cases.context.propose(command)


async def remove(bed, client, query=""):
    return await bed.api.request("DELETE", f"/syncs/east{query}", headers=by(client))


@BEFORE_AND_AFTER
@pytest.mark.parametrize(
    "now",
    [
        [],
        [pod(1, "not ready", service_id="db")],
        [pod(1, service_id="db", name="cafe")],
    ],
    ids=["crashed", "unhealthy", "renamed"],
)
async def test_a_sync_cannot_change_a_copy_after_losing_its_right(schema, now):
    async with registry(gate=gate_of("ops"), schema=schema) as bed:
        east = await losing_shop(bed)
        east.now = SourceListing([*now, CAFE], crash_of=lambda _: "exit code 3")

        await east.reconciler.reconcile()  # No report has told it yet.
        await east.round()

        assert (bed.listed(), bed.catalog.state_of("shop")) == ([1], "up")
        assert "removed" not in [one.result for one in east.changes]
        assert "may no longer register shop" in east.reconciler.problems()[0]
        (finding,) = (await shown(bed))[0]["findings"]
        assert "may no longer register shop" in finding["text"]
        assert ("upgrade finalize" in finding["text"]) == (
            schema < SchemaOf.sync_rights
        )


async def test_only_the_lost_copies_end_with_the_last_lease_that_covered_them():
    async with registry(gate=gate_of("ops")) as bed:
        east = await losing_shop(bed)
        last = bed.catalog.syncs.records["east"].position
        await east.round()
        await east.round()

        await end_lease(bed, last, only_unrenewed=True)

        assert (bed.listed(), bed.listed("cafe")) == ([], [2])
        assert (
            "lease_expired: the token of the sync"
            in bed.catalog.tombstones.get("db").cause
        )
        await east.round()
        assert 'register = ["cafe", "shop"]' in (await shown(bed))[0]["problems"][0]


async def test_a_right_that_comes_back_in_time_keeps_the_copy():
    async with registry(gate=gate_of("ops")) as bed:
        east = await losing_shop(bed)
        last, before = bed.catalog.syncs.records["east"], bed.catalog.registration("db")
        await east.round()

        permit(bed, shop="shop cafe")
        await east.round()

        late = await end_lease(bed, last.position, only_unrenewed=True)
        assert late.code is Code.RENEWED_SINCE
        assert (bed.catalog.registration("db"), east.reconciler.problems()) == (
            before,
            [],
        )


@pytest.mark.parametrize(
    ("before_s", "after_s", "of_sync_s"),
    [(60, 0, 0), (60, 900, 900), (60, 1, 60), (0, 1, 0)],
)
async def test_another_ttl_neither_prolongs_nor_ends_a_lost_copy(
    before_s, after_s, of_sync_s
):
    async with registry(gate=gate_of("ops")) as bed:
        east = await losing_shop(bed, ttl_s=before_s)
        await east.reconciler.report(is_stopping=True)

        await bed.process("east", "shop", ttl_s=after_s).has(CAFE)

        report = bed.catalog.syncs.records["east"].report
        assert [one.ttl_seconds for one in report.unrenewed] == [before_s]
        assert report.ttl_seconds == of_sync_s


async def test_a_token_cannot_end_lost_copies_by_removing_its_sync():
    async with registry(gate=gate_of("ops")) as bed:
        east = await losing_shop(bed)
        await east.reconciler.report(is_stopping=True)

        assert (await remove(bed, "shop")).code == "not_permitted"
        assert bed.listed() == [1]


async def test_a_standby_takes_over_only_if_its_token_has_the_lost_right():
    async with registry(gate=gate_of("ops")) as bed:
        east = await losing_shop(bed)
        await east.round()

        with pytest.raises(Refused, match="sync_held"):
            await bed.process("east", "shop").has(SHOP, CAFE)
        with pytest.raises(Refused, match="not_permitted"):
            await bed.process("east", "policy").has(SHOP, CAFE)
        await bed.process("east", "guest").has(SHOP, CAFE)

        assert bed.catalog.syncs.records["east"].report.unrenewed == ()
        assert (bed.listed(), (await shown(bed))[0]["problems"]) == ([1], [])


@BEFORE_AND_AFTER
@pytest.mark.parametrize(("copies", "query"), [([], ""), ([CAFE], "?force=true")])
async def test_an_administrator_takes_a_name_from_a_token(schema, copies, query):
    async with registry(gate=gate_of("ops"), schema=schema) as bed:
        permit(bed, guest="cafe", shop="shop")
        narrow, rightful = bed.process("east", "guest"), bed.process("east", "shop")
        narrow.kind = "files"
        await narrow.has(*copies)

        assert (await remove(bed, "ops", query)).json["removed"] == len(copies)

        with pytest.raises(Refused, match="an administrator has removed"):
            await narrow.round()
        assert (await remove(bed, "guest")).code == "unknown_sync"
        assert (await shown(bed), bed.listed("cafe")) == ([], [])
        await rightful.has(SHOP)
        assert bed.listed() == [1]


async def test_a_forced_removal_finishes_after_a_snapshot_is_installed(monkeypatch):
    async with registry(gate=gate_of("ops")) as bed:
        permit(bed, shop="shop")
        await bed.process("east", "shop").has(SHOP)
        machine, proposals = bed.api.cases.machine, bed.api.cases.context.proposals
        propose, proposed = proposals.propose, []

        async def restore_and_propose(command, **options):
            proposed.append(command)
            assert len(proposed) < 10, "the removal does not see its own writes"
            list(machine.restore(iter(machine.snapshot())))
            return await propose(command, **options)

        monkeypatch.setattr(proposals, "propose", restore_and_propose)

        assert (await remove(bed, "ops", "?force=true")).json.get("removed") == 1
        assert proposed
        assert bed.listed() == []


async def test_the_copies_of_a_running_sync_end_only_by_an_administrators_force():
    async with registry(gate=gate_of("ops")) as bed:
        permit(bed, guest="*", shop="shop")
        await bed.process("east", "shop").has(SHOP)

        assert "--force" in (await remove(bed, "ops")).json["detail"]
        assert (await remove(bed, "guest", "?force=true")).code == "sync_held"
        assert bed.listed() == [1]


async def test_a_stranger_neither_hides_nor_takes_a_sync_that_has_expired():
    async with registry(gate=gate_of("ops")) as bed:
        permit(bed, guest="cafe", shop="shop", policy="shop")
        await bed.process("east", "shop").has(SHOP)
        await end_lease(bed, bed.catalog.syncs.records["east"].position)

        assert (await remove(bed, "guest")).code == "not_permitted"
        with pytest.raises(Refused, match="not_permitted"):
            await bed.process("east", "guest").has(CAFE)
        await bed.process("east", "policy").has(SHOP)
        assert bed.listed() == [1]


MANY = " ".join(f"service-{number}" for number in range(1_000))


@pytest.mark.parametrize("is_stopped", [False, True])
@pytest.mark.parametrize(
    ("old", "new"),
    [("shop web-*", "web-* shop"), ("web-a* web-b", "web-*"), (MANY, MANY)],
    ids=["same", "wider", "many"],
)  # fmt: skip
async def test_a_sync_without_copies_goes_on_with_a_new_token(old, new, is_stopped):
    async with registry(gate=gate_of("ops")) as bed:
        permit(bed, shop=old)
        east = bed.process("east", "shop")
        await east.has()
        await east.reconciler.report(is_stopping=is_stopped)
        permit(bed, guest=new)

        successor = bed.process("east", "guest")
        if not is_stopped:  # The same process has read its file again.
            successor.reconciler._holder = east.reconciler._holder
        await successor.has()

        assert bed.catalog.syncs.records["east"].report.client == "guest"


@pytest.mark.parametrize(
    ("old", "new"),
    [("shop cafe", "shop"), ("web-*", "web-a*"), ("*", "shop"), (MANY, "shop")],
    ids=["fewer", "prefix", "all", "many"],
)  # fmt: skip
async def test_a_narrower_token_does_not_get_a_sync_without_copies(old, new):
    async with registry(gate=gate_of("ops")) as bed:
        permit(bed, shop=old, guest=new)
        await bed.process("east", "shop").has()
        bed.later(60)

        with pytest.raises(Refused, match="registry sync remove east"):
            await bed.process("east", "guest").has()
        assert (await remove(bed, "guest")).code == "not_permitted"


async def test_a_second_process_with_equal_rights_only_stands_by():
    async with registry(gate=gate_of("ops")) as bed:
        permit(bed, shop="shop", guest="shop")
        await bed.process("east", "shop").has()

        with pytest.raises(Refused, match="sync_held"):
            await bed.process("east", "guest").has()
        assert (await remove(bed, "guest")).code == "sync_held"


async def test_a_waiting_copy_is_within_the_rights_like_any_copy():
    async with registry(gate=gate_of("ops")) as bed:
        east = await losing_shop(bed)
        last = bed.catalog.syncs.records["east"].position
        own = {**SHOP.body, "service_id": "own"}
        await bed.api.request("POST", "/register", body=own, headers=by("guest"))
        east.now = SourceListing([CAFE])

        await east.reconciler.reconcile()
        await east.round()
        assert list(bed.catalog.copies.waiting) == ["db"]

        await end_lease(bed, last, only_unrenewed=True)
        assert not bed.catalog.copies.waiting
