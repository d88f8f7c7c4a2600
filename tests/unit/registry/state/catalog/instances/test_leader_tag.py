"""The catalog shows the tag `leader` on the holder of an election, and stores none."""

import pytest

from bench.fakes.clock import FakeClock
from bench.fakes.consensus import FakeConsensus
from registry.discovery.reads import Discovery
from registry.state.catalog.commands import Dismiss
from registry.state.catalog.instances.instances import Instances
from registry.state.catalog.limits import MAX_TAGS
from registry.state.keys.records import Terms, Tie
from registry.state.locks.commands import ReleaseLock, TakeLock
from tests.support.catalog_driver import T0_MS, CatalogDriver


class Driver(CatalogDriver):
    def add(self, service_id, port, *tags, name="db", **more):
        return self.register(service_id, name, "10.0.0.1", port, tags=tags, **more)

    def elect(self, service_id, name="db", rights=None):
        terms = Terms(15.0, ties=(Tie(service_id, listed_in=name),), owner="me")
        lock = f"leader:{name}"
        self.apply(TakeLock(session_id=lock, terms=terms, at_ms=T0_MS, rights=rights))
        assert self.catalog.elections.get(name).is_led_by((service_id,))

    def resign(self, name="db"):
        self.apply(ReleaseLock(name=f"leader:{name}", owner="me", at_ms=T0_MS))

    def restored(self):
        other = Driver()
        list(other.machine.restore(iter(self.machine.snapshot())))
        other.index = self.index
        return other

    def leaders(self, name="db"):
        """Return the ids with the tag in a plain list, which a snapshot must repeat."""
        ours, theirs = self.instances(name), self.restored().instances(name)
        assert ours == theirs
        return [
            one.registration.service_id
            for one in ours
            if "leader" in map(str.lower, one.registration.tags)
        ]


def test_own_tags_are_hidden_from_the_first_leader_until_a_dismissal():
    d = Driver()
    d.add("a", 1)
    d.add("b", 2, "Leader", "blue")
    d.add("c", 3, "leader", name="other")
    assert d.leaders() == ["b"]

    d.elect("a")
    d.add("d", 4, "leader")
    assert (d.leaders(), d.leaders("other")) == (["a"], ["c"])
    d.resign()
    assert d.leaders() == []
    d = d.restored()
    d.apply(Dismiss(name="db", expected=0, at_ms=T0_MS))

    assert d.leaders() == ["b", "d"]
    assert d.instance("b").registration.tags == ("Leader", "blue")


def test_own_tags_stay_hidden_when_all_instances_expire_and_are_revived():
    d = Driver()
    d.add("a", 1, "leader")
    d.add("b", 2, "leader")
    d.elect("a")
    d.resign()
    for each in "ab":
        d.expire(each)
    d = d.restored()
    for each in "ab":
        d.renew(each, at_ms=T0_MS + 1)

    assert (len(d.instances("db")), d.leaders()) == (2, [])


@pytest.mark.parametrize("leaves_first", [False, True])
def test_lead_ends_when_its_id_registers_at_another_address(leaves_first):
    d = Driver()
    d.add("a", 1)
    d.elect("a")
    d.add("a", 1, "again")
    assert d.leaders() == ["a"]
    if leaves_first:
        d.deregister("a")
    d.add("a", 2)

    assert (d.leaders(), d.catalog.elections.get("db").address) == ([], "10.0.0.1:1")
    assert d.machine.locks.delay_of("leader:db").cause == "not_listed"
    d.resign()
    d.elect("a")


def test_tag_follows_a_leader_that_registers_again_or_moves_under_schema_12():
    d = Driver(schema=12)
    d.add("a", 1)
    d.add("b", 2)
    d.elect("a")
    for port in (1, 3):
        d.add("a", port, *map(str, range(MAX_TAGS)))
        d.renew("a", at_ms=T0_MS + port)
        assert d.leaders() == ["a"]
        assert "leader" not in d.catalog.registration("a").tags
    d.resign()

    assert d.catalog.elections.get("db").address == "10.0.0.1:3"


def test_id_takes_no_tag_to_another_service():
    d = Driver()
    d.add("a", 1)
    d.add("b", 2)
    d.elect("a")
    d.deregister("a")
    d.add("a", 1, name="other")

    assert (d.leaders(), d.leaders("other")) == ([], [])


def test_leader_speaks_for_an_address_with_newer_instances():
    d = Driver()
    d.add("shared", 1)
    d.add("own", 1, is_separate=True)
    d.add("newest", 1, is_separate=True)
    for leader in ("shared", "own"):
        d.elect(leader)
        d.renew(leader, at_ms=T0_MS + 1)
        assert d.leaders() == [leader]
        (preferred,) = d.catalog.service("db").preferring(lambda _: True).instances
        assert preferred.registration.service_id == leader
        d.resign()

    assert [one.registration.service_id for one in d.instances("db")] == ["newest"]


def test_restored_cluster_shows_no_leader():
    d = Driver()
    d.add("a", 1, "leader")
    d.elect("a")
    d.machine.begin_cluster_at(1_000)

    assert d.leaders() == []


def test_election_looks_at_no_other_instance(monkeypatch):
    d = Driver()
    for port in range(1, 50):
        d.add(f"id-{port}", port)
    monkeypatch.setattr(Instances, "slots_at", lambda *_: pytest.fail("walked"))
    for leader in ("id-1", "id-2"):
        d.elect(leader)
        d.resign()
    d.apply(Dismiss(name="db", expected=0, at_ms=T0_MS))

    assert d.catalog.elections.get("db") is None


def test_history_says_who_has_led_and_still_says_why_an_instance_has_gone():
    d = Driver()
    d.add("a", 1)
    d.elect("a")
    fence = d.position
    d.deregister("a")
    d.resign()

    assert [(line.after, line.cause) for line in d.catalog.history.of("db")[1:]] == [
        ("leader:elected", f"lead taken by 10.0.0.1:1 with fence {fence}: a"),
        ("", "deregistered"),
        ("leader:none", "lead ended: 10.0.0.1:1 has released it"),
    ]
    consensus = FakeConsensus(d.machine, FakeClock())
    discovery = Discovery(consensus=consensus, machine=d.machine)
    assert discovery.departure(("db", "10.0.0.1", 1)) == "deregistered"


def test_claim_on_the_dns_name_outlasts_a_vacancy_and_lapses_after_the_election():
    d = Driver()
    d.add("a", 1)
    d.elect("a", rights=())
    d.resign()
    d.forget(before=d.position + 1)
    d = d.restored()
    d.add("rival", 2, name="leader.db", rights=())
    assert d.catalog.barred("leader.db") == 1

    d.deregister("a")
    d.forget(before=d.position + 1)
    d.add("rival", 2, name="leader.db", rights=())
    assert d.catalog.barred_count == 0


def test_election_does_not_keep_a_spelling_for_barred_instances():
    d = Driver()
    d.add("senior", 1)
    d.add("trusted", 2, name="DB")
    d.add("barred", 3, name="DB", rights=())
    d.elect("trusted", "DB")
    d.deregister("trusted")
    d.resign("DB")

    assert d.catalog.senior_of("DB") == "db"


@pytest.mark.parametrize("tags", [(), ("leader",)])
def test_barred_leader_counts_once_and_only_while_it_leads(tags):
    d = Driver()
    d.add("senior", 1, name="leader.db")
    d.add("a", 2, *tags, rights=())
    d.elect("a", rights=())
    for each in (d, d.restored()):
        assert (each.catalog.barred("db"), each.catalog.barred_count) == (1, 1)
    d.resign()

    assert d.catalog.barred("db") == d.catalog.barred_count == len(tags)
