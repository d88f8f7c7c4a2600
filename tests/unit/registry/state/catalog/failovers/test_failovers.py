"""The copies of other datacenters, and the rules of ``catalog.failovers``."""

from dataclasses import replace

import msgspec
import pytest

from registry.health.leases.sessions.expiry import is_intact
from registry.model import BreakerState, Check, Copy, Status
from registry.state.catalog import commands
from registry.state.catalog.indexes import STANDS_FOR
from registry.state.catalog.limits import LIMITS
from registry.state.catalog.outcomes import Code
from registry.state.keys.records import Tie
from tests.support.catalog_driver import KEY, T0_MS, CatalogDriver
from tests.support.oracles import catalog_invariants
from tests.support.oracles.catalog_copy import CatalogCopy
from tests.support.random_links import remote_copy


class Linked(CatalogDriver):
    """Checks the invariants and the listeners after each command."""

    def __init__(self, limits=LIMITS):
        super().__init__(limits)
        self._copy = CatalogCopy(self.machine)
        self.link("west")

    def apply(self, command):
        outcome = super().apply(command)
        catalog_invariants.check(self.machine.state)
        assert self._copy.missed() == []
        return outcome

    def link(self, datacenter, *, at_ms=T0_MS, **fields):
        name, fields = f"@{datacenter}", {"failover": ("*",), "client": "link"} | fields
        report = commands.SyncReport(
            kind="datacenter", holder="a", ttl_seconds=60.0, **fields
        )
        former = self.catalog.syncs.records.get(name)
        expected = former.position if former else 0
        self.apply(
            commands.ReportSync(
                name=name, report=report, expected=expected, at_ms=at_ms
            )
        )

    def copy(self, service_id, host="far-1", name="web", **more):
        term = self.catalog.syncs.records[f"@{service_id.partition('@')[2]}"].term
        return remote_copy(service_id, name, host, (term, 1), **more)

    def put(self, *arguments, **more):
        return self.apply(self.copy(*arguments, **more)).code

    def end_link(self, name):
        position = self.catalog.syncs.records[name].position
        self.apply(
            commands.EndSync(name=name, expected=position, removes_record=True, at_ms=0)
        )

    def listed(self, name="web"):
        view = self.catalog.service(name)
        return [one.registration.service_id for one in view.listed] if view else []


@pytest.fixture
def east():
    return Linked()


@pytest.fixture
def with_north():
    east = Linked(replace(LIMITS, copies_ended=1))
    east.link("north", order=1)
    for service_id in ("a@north", "a@west", "b@west"):
        east.put(service_id)
    assert east.listed() == ["b@west"]
    return east


def test_a_service_fails_over_only_while_it_lists_no_instance(east):
    east.register("own")
    east.put("a@west")
    assert east.listed() == ["own"]

    east.drain()
    assert (east.listed(), east.catalog.service_index("web")) == (
        ["a@west"],
        east.index,
    )

    east.undrain()
    assert (east.listed(), east.catalog.service_index("web")) == (["own"], east.index)


def test_a_link_fails_over_only_the_services_that_it_names(east):
    east.link("west", failover=("d*",))
    east.put("a@west")
    east.put("b@west", name="db")

    assert list(east.catalog.failovers.entries) == ["db"]


def test_stand_ins_replace_cut_off_instances_whose_leader_keeps_its_lead(east):
    east.register("own")
    east.set_breaker(KEY, BreakerState.HALF_OPEN)
    assert (east.listed(), east.catalog.is_panic("web")) == (["own"], True)

    east.put("a@west")
    assert (east.listed(), east.catalog.is_panic("web")) == (["a@west"], False)
    assert not east.catalog.own_service("web").listed
    assert is_intact(east.catalog, Tie("own", listed_in="web"))

    east.set_breaker(KEY, BreakerState.CLOSED)
    assert east.listed() == ["own"]


def test_a_panic_from_before_the_upgrade_fails_over_at_its_next_change(east):
    east.machine.agreed(12)
    east.register("own")
    east.put("a@west")
    east.set_breaker(KEY, BreakerState.HALF_OPEN)
    east.machine.agreed(13)

    east.set_breaker(KEY, BreakerState.OPEN)
    assert east.listed() == ["a@west"]


def test_under_schema_12_a_forced_breaker_fails_over_but_panic_does_not(east):
    east.machine.agreed(12)
    east.register("own")
    east.put("a@west")
    east.set_breaker(KEY, BreakerState.FORCED_OPEN)
    assert east.listed() == ["a@west"]

    east.set_breaker(KEY, BreakerState.HALF_OPEN)
    assert east.listed() == ["own"]


def test_another_spelling_that_lists_an_instance_stops_the_failover(east):
    east.put("a@west")
    east.register("other", "WEB")

    assert east.listed() == []


def test_a_token_without_the_right_to_a_name_cannot_stop_its_failover(east):
    east.register("own")
    east.register("other", "WEB", rights=())
    east.put("a@west")
    east.deregister("own")

    assert east.listed() == ["a@west"]


def test_the_order_of_the_links_can_change(with_north):
    with_north.link("west", order=2)

    assert with_north.listed() == ["a@north"]


def test_a_link_without_its_source_comes_last(with_north):
    with_north.link("west", source_age_s=15.0)

    assert with_north.listed() == ["a@north"]


def test_a_silent_link_gives_way_to_one_that_reports(with_north):
    with_north.link("north", order=1, at_ms=T0_MS + 20_000)
    assert with_north.listed() == ["b@west"]

    with_north.link("north", order=1, at_ms=T0_MS + 25_000)
    assert with_north.listed() == ["a@north"]

    with_north.link("west", at_ms=T0_MS + 26_000)
    assert with_north.listed() == ["b@west"]


def test_an_ended_link_gives_way_before_its_last_copy_is_gone(with_north):
    with_north.end_link("@west")

    assert with_north.listed("web@west") == ["b@west"]
    assert with_north.listed() == ["a@north"]


def test_no_stand_in_has_the_address_of_an_own_instance(east):
    east.register("own", initial_status=Status.STARTING)
    east.put("a@west", "web-1")
    assert east.catalog.failovers.get("web") is None

    east.deregister("own")
    assert east.listed() == ["a@west"]


@pytest.fixture
def twins(east):
    east.register("own")
    east.put("a@west", "web-1")
    return east


@pytest.mark.parametrize(("schema", "listed"), [(12, ["a@west", "b@west"]), (13, [])])
def test_no_stand_in_has_the_address_of_a_lost_instance(twins, schema, listed):
    twins.machine.agreed(schema)
    twins.register("second", host="web-2")
    twins.put("b@west", "web-2")
    twins.expire("own")
    twins.apply(commands.Deregister(service_id="second", crashed="kill", at_ms=0))
    assert (twins.listed(), twins.catalog.state_of("web")) == (listed, "down")

    twins.put("c@west")
    list(twins.machine.restore(iter(twins.snapshot())))
    assert twins.listed() == [*listed, "c@west"]
    assert twins.catalog.vacated("web") is twins.catalog.vacated("web")


@pytest.mark.parametrize(("end", "freed"), [("deregister", ["a@west"]), ("expire", [])])
def test_a_drain_keeps_stand_ins_out_after_its_instance_has_left(twins, end, freed):
    twins.drain()
    getattr(twins, end)("own")
    assert twins.listed() == []

    twins.undrain()
    assert twins.listed() == freed


def test_deregistering_an_expired_instance_frees_its_address(twins):
    twins.expire("own")
    twins.deregister("own")

    assert twins.listed() == ["a@west"]


def test_a_vacated_address_is_forgotten_only_after_the_outage(twins):
    twins.expire("own")
    twins.forget(before=twins.position + 1)
    assert twins.listed() == []
    assert twins.catalog.oldest_gone() == twins.position

    twins.register("new", host="web-2")
    twins.forget(before=twins.position)
    assert not twins.catalog.vacated("web")


def test_the_oldest_vacated_address_makes_room():
    east = Linked(replace(LIMITS, vacated=1))
    for name in ("web", "db"):
        east.register(name, name)
        east.put(f"{name}@west", "web-1", name)
        east.expire(name)

    assert (east.listed("web"), east.listed("db")) == (["web@west"], [])


def test_a_stand_in_never_leads(east):
    east.put("a@west", tags=("Leader", "blue"))

    assert east.instances()[0].registration.tags == ("blue",)
    assert not is_intact(east.catalog, Tie("a@west", listed_in="web@west"))
    assert not is_intact(east.catalog, Tie("a@west"))


def test_the_index_rises_when_a_service_of_only_stand_ins_ends(east):
    east.put("a@west")
    east.put("a@west", status=Status.DRAINING)

    assert east.catalog.names() == ()
    assert east.catalog.service_index("web") == east.index


def test_a_heartbeat_or_an_expiry_does_not_reach_a_copy(east):
    east.put("a@west")
    expiry = commands.Expire(items=east.expiries(["a@west"]), at_ms=T0_MS)

    assert east.renew("a@west") == (Code.UNKNOWN_SERVICE_ID,)
    assert east.apply(expiry).items == (Code.UNKNOWN_SERVICE_ID,)


@pytest.mark.parametrize(
    "wrong",
    [
        {"name": "web"},
        {"name": "web@north"},
        {"service_id": "b"},
        {"service_id": "b@north"},
        {"copy": None},
        {"copy": None, "service_id": "b"},
        {"copy": Copy("pods", "", "", "")},
        {"check": Check()},
        {"machine": ("node-1",)},
        {"exclusive": True},
    ],
)
def test_a_copy_that_does_not_fit_its_link_is_refused(east, wrong):
    east.put("a@west")
    command = msgspec.structs.replace(east.copy("b@west", "far-2"), **wrong)

    assert east.apply(command).code is not Code.OK


def test_our_ids_and_nodes_do_not_lead_to_a_copy(east):
    east.put("a@west", annotations=(("consul.node", "n1"), (STANDS_FOR, "own")))

    assert not east.catalog.instances.annotated.of("consul.node", "n1")
    assert not east.catalog.substitutes("own")


def test_copies_do_not_count_as_ours(east):
    east.put("a@west")
    catalog = east.catalog

    assert (
        catalog.instances.service_count,
        catalog.instances.count,
        catalog.registrations,
    ) == (0, 0, 0)
    assert not catalog.history.has_had_instances()


def test_copies_that_flap_leave_our_history_and_tombstones():
    east = Linked(replace(LIMITS, history=2, remote_history=2, ended=1))
    east.register("own", "db")
    east.deregister("own")
    for _ in range(3):
        east.link("west", failover=())
        east.put("a@west")
        east.end_link("@west")

    lines = east.catalog.history.latest(9, datacenters=["west"])
    assert [name for name, _ in lines] == ["web@west"] * 2 + ["db"] * 2
    assert east.catalog.tombstones.get("own") is not None


@pytest.mark.parametrize(
    ("limit", "code"),
    [
        ({"registrations": 4}, Code.TOO_MANY_REGISTRATIONS),
        ({"services": 4}, Code.TOO_MANY_SERVICES),
        ({"bytes": 900}, Code.TOO_MANY_BYTES),
    ],
)
def test_links_leave_half_of_the_catalog_to_our_services(limit, code):
    east = Linked(replace(LIMITS, **limit))
    codes = [east.put(f"{name}@west", name=name) for name in "abc"]

    assert codes == [Code.OK, Code.OK, code]
    assert east.register("own").code is Code.OK
    assert east.put("a@west", name="a", status=Status.UNHEALTHY) is Code.OK


def test_a_restored_cluster_is_failed_over_at_its_first_index(east):
    east.put("a@west")
    restored = CatalogDriver()
    list(restored.machine.restore(iter(east.snapshot())))
    restored.machine.begin_cluster_at(900)

    assert restored.instances() == east.instances()
    assert restored.catalog.service("web").index == 900


def test_the_own_view_of_a_service_has_no_stand_ins(east):
    for name in ("a", "b"):
        east.register(name, is_separate=True)
        east.put(f"{name}@west")
    east.drain()
    assert east.listed() == ["b@west"]

    own = east.catalog.own_service("web")
    assert [one.registration.host for one in own.instances] == ["web-1"]
    assert (own.listed, list(own.crowds)) == ((), [KEY])


@pytest.mark.parametrize("schema", [12, 13])
def test_a_new_bar_raises_the_index_only_once_all_replicas_do_that(east, schema):
    east.machine.agreed(schema)
    east.put("a@west", name="Web")
    before = east.catalog.service("Web").index

    east.register("own", initial_status=Status.STARTING)

    view = east.catalog.service("Web")
    assert view.listed[0].registration.bars[0].senior == "web"
    assert view.index == (east.index if schema == 13 else before)


def test_a_spelling_that_shares_the_name_here_fails_over_without_a_bar(east):
    east.register("own", initial_status=Status.STARTING)
    east.register("other", "Web", initial_status=Status.STARTING)
    east.put("a@west", name="Web")

    assert (east.listed("Web"), east.catalog.senior_of("Web")) == (["a@west"], "")


def test_a_stand_in_is_barred_only_while_its_link_needs_a_token(east):
    east.register("own", initial_status=Status.STARTING)
    east.put("a@west", name="Web")

    for client, senior in (("", ""), ("link", "web"), ("", "")):
        east.link("west", client=client)

        view = east.catalog.service("Web")
        assert bool(view.listed[0].registration.bars) == bool(senior)
        assert (east.catalog.senior_of("Web"), view.index) == (senior, east.index)
