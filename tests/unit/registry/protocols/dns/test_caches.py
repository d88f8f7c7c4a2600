"""An answer lasts until its service changes, no longer, and in bounded memory."""

import gc
import tracemalloc
from collections.abc import Callable, Iterable
from random import Random

import dns.message
import pytest

from registry.model import BreakerState, Status
from registry.protocols.dns import caller_notes, known_names, listings
from registry.protocols.dns.listings import Listings
from registry.protocols.dns.zone import Zone
from registry.state.catalog.policies.policy import Policy
from tests.support.dns_bed import DnsBed, id_of
from tests.support.examples import examples

WEB = "web.service.consul"
ONE, TWO = "10.0.0.1", "10.0.0.2"
CACHE_BYTES = "registry_dns_cache_bytes"


@pytest.fixture
def work(monkeypatch) -> list[str]:
    """Gets an entry whenever a name is looked up, or records are rendered."""
    done: list[str] = []

    def counted(method: Callable) -> Callable:
        return lambda *given: done.append(method.__name__) or method(*given)

    monkeypatch.setattr(Zone, "look_up", counted(Zone.look_up))
    monkeypatch.setattr(Listings, "_render", counted(Listings._render))
    return done


def ask_all(bed: DnsBed, pattern: str, numbers: Iterable[int], kind: str = "A") -> None:
    """Ask for a name with each number in place of its ``#####``."""
    packet = dns.message.make_query(f"{pattern}.consul", kind).to_wire()
    for number in numbers:
        bed.server.responder.over_udp(packet.replace(b"#####", b"%05d" % number), b"")


def filled(services: int, prefix: str = "service", host: str = "10.0.0.%d") -> DnsBed:
    bed = DnsBed()
    for number in range(services):
        name = f"{prefix}-{number:05d}"
        for instance in range(5):
            bed.add(host % instance, name=name, tags=("blue",))
            bed.hosts.resolved(host % instance, (bytes([10, 0, 0, instance]),), "")
        bed.driver.catalog.service(name)  # The view belongs to the catalog.
    return bed


def test_heartbeats_and_other_services_cost_no_name_its_answer(work) -> None:
    bed = DnsBed()
    key = bed.add("web-1", name="web.prod", tags=("blue",))
    bed.hosts.resolved("web-1", (bytes([10, 0, 0, 1]),), "")
    names = (
        "web.prod.service",
        "blue.web.prod.service",
        "_web.prod._tcp",
        "web-1.node",
    )
    assert [bed.found(f"{name}.consul") for name in names] == [[ONE]] * 4
    work.clear()

    bed.driver.renew(id_of(key))
    other = bed.add("db-1", name="db.prod")
    bed.hosts.resolved("db-1", (bytes([10, 0, 0, 2]),), "")
    bed.driver.set_status(id_of(other), Status.UNHEALTHY)
    bed.driver.deregister(id_of(other))

    assert [bed.found(f"{name}.consul") for name in names] == [[ONE]] * 4
    assert work == []


def test_a_node_that_comes_back_has_not_the_former_address_of_its_host() -> None:
    bed = DnsBed()
    key = bed.add("web-1")
    bed.hosts.resolved("web-1", (bytes([10, 0, 0, 1]),), "")
    assert bed.found("web-1.node.consul") == [ONE]

    bed.driver.deregister(id_of(key))
    assert bed.found("web-1.node.consul") == "NXDOMAIN"
    bed.add("web-1")
    assert bed.found("web-1.node.consul") == "SERVFAIL"


def test_i10_a_known_name_is_servfail_while_the_replica_has_not_caught_up() -> None:
    bed = DnsBed()
    bed.add(ONE)
    assert bed.found(WEB) == [ONE]

    bed.is_caught_up = False

    assert bed.found(WEB) == "SERVFAIL"


def test_a_restored_snapshot_changes_what_names_mean() -> None:
    bed, other = DnsBed(), DnsBed()
    bed.add(ONE, tags=("blue",))
    other.add(TWO, name="blue.web")
    assert bed.found(f"blue.{WEB}") == bed.found(f"{ONE}.node.consul") == [ONE]

    bed.restore(other)

    assert bed.found(f"blue.{WEB}") == [TWO]
    assert bed.found(f"{ONE}.node.consul") == "NXDOMAIN"


def test_the_name_of_a_barred_service_follows_the_claims_of_other_services() -> None:
    bed = DnsBed()
    senior = bed.add(ONE, name="Web", rights=("Web",))
    bed.add(TWO, rights=("web",))
    bed.driver.deregister(id_of(senior))
    vip = (("eureka", '{"vip_address": "web"}'),)
    other = bed.add(ONE, name="other", annotations=vip)
    assert bed.found(WEB) == "NODATA"

    bed.driver.deregister(id_of(other))

    assert bed.found(WEB) == "NXDOMAIN"


def change(bed: DnsBed, random: Random) -> None:
    driver, keys = bed.driver, bed.driver.catalog.instances.own_keys()
    if len(keys) < 2 or random.random() < 0.35:
        name = random.choice(("web", "Web", "blue.web", "Blue.web", "_web._tcp"))
        tags = random.choice(((), ("blue",), ("Blue", "green")))
        # With rights, a token is barred from the names that others had first.
        rights = random.choice((None, (name,)))
        bed.add(random.choice((ONE, TWO)), name=name, tags=tags, rights=rights)
        return
    key = random.choice(keys)
    status = random.choice((Status.HEALTHY, Status.UNHEALTHY))
    random.choice(
        [lambda: driver.deregister(id_of(key))] * 4
        + [
            lambda: driver.expire(id_of(key)),
            lambda: driver.set_status(id_of(key), status),
            lambda: driver.drain(key),
            lambda: driver.undrain(key),
            lambda: driver.set_breaker(key, BreakerState.OPEN),
            lambda: driver.set_policy(key[0], Policy()),
            lambda: driver.forget(before=driver.position),
        ]
    )()


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(examples(32)))
def test_after_each_change_the_answers_are_those_of_a_new_replica(seed: int) -> None:
    random, bed = Random(seed), DnsBed()
    names = ("web", "blue.web", "green.blue.web", "_web._tcp", "_web._blue")
    asked = [f"{name}.service.consul" for name in names]
    asked += ["_web._tcp.dc1.consul", f"{ONE}.node.consul"]

    for _ in range(20):
        change(bed, random)
        new = DnsBed()
        new.restore(bed)
        assert [*map(bed.found, asked)] == [*map(new.found, asked)]


def test_invented_names_take_no_memory_and_push_nothing_out(work) -> None:
    bed = filled(1)
    real = "service-00000.service.consul"
    bed.found(f"blue.{real}"), bed.found(real)
    size_bytes = bed.server.counters()[CACHE_BYTES]

    for invented in ("#####.service", "#####.service-00000.service", "000#####.addr"):
        ask_all(bed, invented, range(2_000))
    work.clear()

    assert len(bed.found(real)) == 5
    assert (work, bed.server.counters()[CACHE_BYTES]) == ([], size_bytes)


def test_invented_names_leave_room_for_noting_real_callers() -> None:
    bed, limit = DnsBed(), caller_notes.MAX_UNKNOWN_PER_S
    bed.add(ONE)
    bed.driver.deregister(id_of(bed.add(ONE, name="gone")))

    ask_all(bed, "#####.service", range(limit + 7))
    bed.found(WEB), bed.found("gone.service.consul")

    noted = [lookup[0] for lookup, _ in bed.lookups.take()]
    assert (noted[limit:], bed.lookups.dropped) == (["web", "gone"], 7)


def test_names_beyond_the_bound_are_still_followed(monkeypatch) -> None:
    monkeypatch.setattr(known_names, "MAX_NAMES_BYTES", 3_000)
    bed = filled(10)
    ask_all(bed, "service-#####.service", range(10))

    keys = bed.driver.catalog.instances.own_keys()
    for key in keys:
        bed.driver.deregister(id_of(key))

    answers = {bed.found(f"service-{n:05d}.service.consul") for n in range(10)}
    assert answers == {"NXDOMAIN"}


def test_the_caches_have_room_for_10_000_services_of_5_instances() -> None:
    bed = filled(10)

    for kind in ("A", "AAAA", "SRV"):
        ask_all(bed, "service-#####.service", range(10), kind)
    ask_all(bed, "_service-#####._tcp.service", range(10), "SRV")

    assert bed.server._names.size_bytes * 1_000 < known_names.MAX_NAMES_BYTES
    assert bed.server._listings.size_bytes * 1_000 < listings.MAX_RECORDS_BYTES


@pytest.mark.slow
@pytest.mark.parametrize("host", ["10.0.0.%d", "host-%d"])
@pytest.mark.parametrize(
    "prefix", ["s", f"{'x' * 63}.{'Y' * 57}"], ids=["short", "long"]
)
def test_the_accounted_memory_covers_the_real_one(prefix: str, host: str) -> None:
    bed = filled(200, prefix, host)
    tracemalloc.start()
    try:
        for name in (f"{prefix}-#####.service", f"blue.{prefix}-#####.service"):
            ask_all(bed, name, range(200), "SRV")
        bed.lookups.take()
        gc.collect()
        real_bytes = tracemalloc.get_traced_memory()[0]
    finally:
        tracemalloc.stop()

    assert 0.6 < real_bytes / bed.server.counters()[CACHE_BYTES] < 1.1
