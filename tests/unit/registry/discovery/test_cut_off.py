"""Instances that are cut off are listed only on request, or if no others are left."""

from bench.fakes.clock import FakeClock
from bench.fakes.consensus import FakeConsensus
from registry.discovery.reads import EVERY, HEALTHY, Discovery, InstanceFilter
from registry.model import BreakerState, ServiceName
from registry.protocols.native.messages.render import instance_fields
from registry.state.catalog.commands import Key
from tests.support.catalog_driver import CatalogDriver

FIRST: Key = (ServiceName("web"), "web-1", 8500)


class Asked:
    """A catalog with two instances."""

    def __init__(self) -> None:
        self.log = CatalogDriver()
        self.log.register("a", tags=("blue",))
        self.log.register("b", host="web-2", tags=("blue",))
        consensus = FakeConsensus(self.log.machine, FakeClock())
        self.discovery = Discovery(consensus=consensus, machine=self.log.machine)

    def hosts(self, wanted: InstanceFilter) -> list[str]:
        """Return the hosts of the listed instances."""
        answer = self.discovery.service("web", wanted)
        return [i.registration.host for i in answer.instances]

    def shown(self) -> list[object]:
        """Return the field `breaker` of each instance in the list with every status."""
        answer = self.discovery.service("web", EVERY)
        return [instance_fields(i).get("breaker") for i in answer.instances]


async def test_a_cut_off_instance_is_listed_only_with_every_status() -> None:
    """Old clients do not know breakers, so their list must not contain it."""
    asked = Asked()
    assert asked.shown() == [None, None]
    asked.log.set_breaker(FIRST, BreakerState.OPEN)

    assert asked.hosts(HEALTHY) == ["web-2"]
    assert asked.hosts(InstanceFilter(tags=("blue",))) == ["web-2"]
    assert asked.hosts(EVERY) == ["web-1", "web-2"]
    assert asked.shown() == ["open", None]
    assert asked.discovery.services(after="", limit=1).services[0].healthy == 2


async def test_an_instance_is_listed_again_when_its_breaker_closes() -> None:
    asked = Asked()
    asked.log.set_breaker(FIRST, BreakerState.OPEN)
    asked.log.set_breaker(FIRST, BreakerState.CLOSED)

    assert asked.hosts(HEALTHY) == ["web-1", "web-2"]
    assert asked.shown() == [None, None]


async def test_breakers_never_empty_a_list() -> None:
    asked = Asked()
    asked.log.set_breaker(FIRST, BreakerState.OPEN)
    asked.log.deregister("b")

    assert asked.hosts(HEALTHY) == ["web-1"]


async def test_breakers_never_empty_a_filtered_list() -> None:
    asked = Asked()
    asked.log.register("c", host="web-3", tags=("green",))
    wanted = InstanceFilter(tags=("green",))
    asked.log.set_breaker((ServiceName("web"), "web-3", 8500), BreakerState.OPEN)

    assert asked.hosts(wanted) == ["web-3"]
    assert asked.hosts(HEALTHY) == ["web-1", "web-2"]


async def test_an_instance_that_is_forced_open_is_never_listed_as_healthy() -> None:
    asked = Asked()
    asked.log.register("c", host="web-3", tags=("green",))
    key: Key = (ServiceName("web"), "web-3", 8500)
    asked.log.set_breaker(key, BreakerState.FORCED_OPEN)

    assert asked.hosts(InstanceFilter(tags=("green",))) == []
