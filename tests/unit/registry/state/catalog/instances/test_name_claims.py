"""Which service keeps a name that can reach several (schema 12)."""

from dataclasses import replace

import pytest

from registry.model import InstanceDescription
from registry.state.catalog.commands import (
    SCHEMA,
    Deregister,
    Expire,
    Expiry,
    Forget,
    Register,
    Renew,
)
from registry.state.catalog.instances.name_claims import (
    SPELLING,
    WHOLE,
    WITH_PORT,
    permissions_that_matter,
)
from registry.state.catalog.limits import LIMITS
from registry.state.catalog.outcomes import Code
from registry.state.catalog.rules import SchemaOf
from tests.support.catalog_driver import CatalogDriver
from tests.support.oracles import catalog_invariants


class Names:
    def __init__(self, schema=SCHEMA, limits=LIMITS):
        self.driver = CatalogDriver(limits, schema)
        self.catalog = self.driver.catalog

    def apply(self, command):
        outcome = self.driver.apply(command)
        catalog_invariants.check(self.driver.machine.state)
        return outcome

    def add(self, name, *tags, rights=(), service_id="", **more):
        """Register with a token for this name and ``rights``; return the bars."""
        service_id = service_id or name
        command = Register(
            name, "10.0.0.1", 80, tags=tags, rights=rights, service_id=service_id,
            at_ms=1, ttl_seconds=30.0, **more,
        )  # fmt: skip
        assert self.apply(command).code is Code.OK
        bars = self.catalog.registration(service_id).bars
        return [(bar.tag, bar.senior) for bar in bars]

    def end(self, service_id):
        self.apply(Deregister(service_id=service_id, at_ms=2))

    def expire(self, service_id):
        lease = self.catalog.lease(service_id)
        item = Expiry(service_id, lease.registration.generation, lease.renewed_at)
        self.apply(Expire(items=(item,), at_ms=2))

    def a_day_passes(self):
        self.apply(Forget(before=(self.catalog.index + 1) << 8, at_ms=3))


@pytest.mark.parametrize(
    ("first", "second", "claim"),
    [
        (["shop"], ["Shop"], SPELLING),
        (["Shop"], ["shop"], SPELLING),
        (["db", "Primary"], ["primary.DB"], WHOLE),
        (["primary.db"], ["db", "primary"], "primary"),
        (["c", "a.b"], ["b.c", "a"], "a"),
        (["shop"], ["_shop._tcp"], WHOLE),
        (["db", "primary"], ["_primary", "_db"], "_db"),
        (["shop"], ["shop:8080"], WITH_PORT),
    ],
)
def test_the_later_service_is_barred_unless_its_token_covers_the_first(
    first, second, claim
):
    names = Names()
    assert names.add(*first) == []

    assert names.add(*second) == [(claim, first[0])]
    assert names.add(*first) == []
    for rights in ((first[0],), (f"{first[0][0]}*",)):
        described = InstanceDescription(second[0], "", 80, tags=tuple(second[1:]))
        needed = permissions_that_matter(("x", *rights), described)
        assert needed == rights
        assert names.add(*second, rights=needed) == []
    assert names.add(*second, rights=None) == []


def test_a_name_that_reaches_nothing_is_free():
    names = Names()
    names.add("shop", "blue")

    assert names.add("web.shop") == []


def test_a_service_that_was_let_in_does_not_bar_the_first_one():
    names = Names()
    names.add("shop")
    names.add("Shop", rights=None)

    assert names.add("shop", service_id="shop-2") == []
    assert names.add("Shop", service_id="Shop-2") == [(SPELLING, "shop")]


def test_a_name_is_kept_while_its_service_restarts_and_its_tag_moves():
    names = Names()
    names.add("shop")
    names.add("db", "primary")
    names.end("shop")
    names.add("db", "replica")

    assert names.add("Shop") == [(SPELLING, "shop")]
    assert names.add("primary.db") == [(WHOLE, "db")]
    assert names.add("shop") == names.add("db", "primary") == []


def test_a_name_is_free_a_day_after_its_service_has_left():
    names = Names()
    names.add("shop")
    names.add("Shop")
    names.end("shop")
    names.a_day_passes()

    assert names.catalog.oldest_gone() == 0
    assert names.add("Shop") == []
    assert names.add("shop") == [(SPELLING, "Shop")]


def test_a_barred_service_holds_no_tag_against_the_first_one():
    names = Names()
    names.add("shop")
    names.add("Shop", "blue")

    assert names.add("shop", "blue") == names.add("blue.shop", rights=("shop",)) == []


def test_eurekas_further_names_count_as_spellings():
    names = Names(SchemaOf.guarded_names - 1)
    names.add("vip", annotations=(("eureka", '{"app": "SHOP"}'),))
    names.driver.machine.agreed(SCHEMA)
    names.add("Cart")

    assert names.add("Shop") == [(SPELLING, "shop")]
    assert names.add("shop") == []
    said = ("eureka", '{"vip_address": "vip, CART"}')
    assert names.add("vip", annotations=(said,)) == [(SPELLING, "Cart")]


def test_a_partial_change_neither_lifts_nor_adds_a_bar():
    names = Names()
    names.add("shop")
    names.add("primary.shop")
    bars = names.add("Shop", "primary", rights=("shop",))
    assert bars == [("primary", "primary.shop")]

    for rights in (("shop",), None):
        assert names.add("Shop", "primary", rights=rights, keeps_bars=True) == bars


def test_a_name_with_a_port_stays_older_than_a_later_service_without_it():
    names = Names()
    names.add("shop")
    names.add("shop:80", rights=("shop",))
    names.end("shop")
    names.a_day_passes()
    names.add("Shop")

    assert names.add("shop:80") == []


def test_a_service_with_ever_new_tags_does_not_free_the_names_of_others():
    names = Names(limits=replace(LIMITS, left_claims=4, left_tags_of_service=2))
    names.add("shop")
    names.end("shop")
    for build in range(10):
        names.add("cart", f"build-{build}")

    assert names.add("Shop") == [(SPELLING, "shop")]


def test_services_that_shared_a_name_before_the_upgrade_keep_sharing_it():
    names = Names(SchemaOf.guarded_names - 1)
    assert names.add("shop") == names.add("Shop") == []
    names.driver.machine.agreed(SCHEMA)

    assert names.add("shop") == names.add("Shop") == []
    assert names.add("SHOP") == [(SPELLING, "Shop")]


def test_a_heartbeat_revives_a_bar_and_gains_no_name():
    names = Names(SchemaOf.guarded_names - 1)
    names.add("SHOP")
    names.expire("SHOP")
    names.driver.machine.agreed(SCHEMA)
    names.add("shop")
    names.add("Shop")
    names.expire("Shop")

    outcome = names.apply(Renew(service_ids=("Shop", "SHOP"), at_ms=5))

    assert outcome.items == (Code.REVIVED, Code.UNKNOWN_SERVICE_ID)
    assert names.catalog.senior_of("Shop") == "shop"


def test_the_oldest_names_without_a_registration_make_room():
    names = Names(limits=replace(LIMITS, left_claims=1))
    for name in ("cart", "shop"):
        names.add(name)
        names.end(name)

    assert (names.add("Cart"), names.add("Shop")) == ([], [(SPELLING, "shop")])


def test_a_tombstone_stays_when_another_tokens_service_takes_its_id():
    names = Names()
    names.add("shop", service_id="x")
    names.end("x")

    names.add("cart", service_id="x")

    (kept,) = names.catalog.substitutes("x")
    gone = names.catalog.tombstones.get(kept)
    assert (gone.registration.name, gone.cause) == ("shop", "deregistered")


@pytest.mark.parametrize(
    ("name", "rights"), [("shop", ()), ("cart", ("sh*",)), ("cart", None)]
)
def test_a_token_replaces_the_tombstones_of_its_own_services(name, rights):
    names = Names()
    names.add("shop", service_id="x")
    names.end("x")

    names.add(name, service_id="x", rights=rights)

    assert names.catalog.tombstones.latest() == []


def test_a_tombstone_that_loses_its_id_gets_one_that_is_free():
    names = Names()
    names.add("shop", service_id="x")
    names.end("x")
    first_choice = f"x~{(names.driver.index + 2) << 8:x}"
    names.add("cart", service_id=first_choice)
    names.add("cart", service_id="x")

    ((new_id, ended),) = names.driver.machine.state.tombstones.ended.entries.items()
    assert ended.registration.name == "shop"
    # Snapshots hold this id, so every version must choose the same.
    assert new_id == "x~19afbce06ae18de7"
    assert names.catalog.registration(first_choice).name == "cart"
