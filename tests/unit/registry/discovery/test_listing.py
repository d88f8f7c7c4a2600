"""Which instances and services a read lists."""

from registry.discovery.reads import HEALTHY, InstanceFilter
from registry.model import Status
from tests.support.api.use_cases import UseCases

ALL = InstanceFilter(status=None)


async def test_only_healthy_instances_are_listed_by_default() -> None:
    cases = UseCases()
    await cases.register(port=1)
    sick = await cases.register(port=2)
    await cases.report(sick, Status.UNHEALTHY)

    assert _ports(cases, HEALTHY) == [1]
    assert _ports(cases, ALL) == [1, 2]
    assert _ports(cases, InstanceFilter(status=Status.UNHEALTHY)) == [2]


async def test_every_tag_must_match() -> None:
    cases = UseCases()
    await cases.register(port=1, tags=("blue", "fast"))
    await cases.register(port=2, tags=("blue",))

    assert _ports(cases, InstanceFilter(tags=("blue",))) == [1, 2]
    assert _ports(cases, InstanceFilter(tags=("blue", "fast"))) == [1]


async def test_a_list_of_tags_may_have_commas_and_so_may_a_tag() -> None:
    cases = UseCases()
    await cases.register(port=1, tags=("blue", "fast"))
    await cases.register(port=2, tags=("blue,fast",))
    await cases.register(port=3, tags=("blue",))

    assert _ports(cases, InstanceFilter(tags=("blue,fast",))) == [1, 2]
    assert _ports(cases, InstanceFilter(tags=("blue, fast",))) == [1]


async def test_zone_matches_exactly() -> None:
    cases = UseCases()
    await cases.register(port=1, zone="eu-1")
    await cases.register(port=2)

    assert _ports(cases, InstanceFilter(labels=(("zone", "eu-1"),))) == [1]
    assert _ports(cases, InstanceFilter(labels=(("zone", "eu"),))) == []
    assert _ports(cases, InstanceFilter(labels=(("zone", ""),))) == [2]


async def test_metadata_values_are_compared_as_json() -> None:
    cases = UseCases()
    await cases.register(
        port=1,
        metadata={"gpu": True, "cores": 8, "disk": "ssd", "load": 1e16, "low": 1e-7},
    )

    for pair in (
        ("gpu", "true"),
        ("gpu", "True"),  # as Python writes it
        ("cores", "8"),
        ("disk", "ssd"),
        ("load", "1e+16"),
        ("low", "1e-7"),
    ):
        assert _ports(cases, InstanceFilter(metadata=(pair,))) == [1]
    for pair in (("gpu", "1"), ("cores", "9"), ("none", "")):
        assert _ports(cases, InstanceFilter(metadata=(pair,))) == []


async def test_an_unknown_service_has_the_index_of_its_removal() -> None:
    cases = UseCases()
    service_id = await cases.register()
    index = await cases.registrar.deregister(service_id, deadline_s=cases.now_s)

    answer = cases.discovery.service("web", HEALTHY)

    assert answer.instances == ()
    assert answer.index == index == cases.discovery.service_index("web")


async def test_services_are_listed_by_name_in_pages() -> None:
    cases = UseCases()
    for port, name in enumerate(("c", "a", "b"), start=1):
        await cases.register(name, port)

    first = cases.discovery.services(after="", limit=2)
    second = cases.discovery.services(after="b", limit=2)
    between = cases.discovery.services(after="aa", limit=9)

    assert [s.service_name for s in first.services] == ["a", "b"]
    assert first.next == "b"
    assert [s.service_name for s in second.services] == ["c"]
    assert not second.next
    assert [s.service_name for s in between.services] == ["b", "c"]


async def test_the_list_counts_healthy_and_all_instances() -> None:
    cases = UseCases()
    await cases.register(port=1)
    await cases.report(await cases.register(port=2), Status.UNHEALTHY)

    counts = cases.discovery.services(after="", limit=10).services[0]

    assert (counts.instances, counts.healthy) == (2, 1)


def _ports(cases: UseCases, wanted: InstanceFilter) -> list[int]:
    answer = cases.discovery.service("web", wanted)
    return [i.registration.port for i in answer.instances]
