"""Which services have metrics of their own, and what these say."""

import asyncio
import re

from registry.diagnosis.service_states.series import MAX_DOWN
from tests.support.catalog_driver import OnEvents
from tests.support.service_metrics import Platform

PREVIEWS = [f"preview-{number:03}" for number in range(MAX_DOWN)]


def named(scraped, metric):
    return set(
        re.findall(rf'^{metric}{{service_name="(.*?)"', "\n".join(scraped), re.M)
    )


async def test_a_service_shows_its_state_instances_and_calls():
    at = Platform()
    for one in "abc":
        at.up(one=one)
    at.lose(one="c")
    at.checked("shop-b", "unhealthy", "check_failed: 503")
    at.expect(3)
    at.call(100, 6)
    at.wait(10)

    scraped = await at.scrape()

    of_shop = {
        series.removeprefix("registry_service_").replace('service_name="shop"', ""): v
        for series, v in scraped.items()
        if v and "shop" in series
    }
    assert of_shop == {
        'state{,state="degraded"}': 1,
        **{
            f'problem{{,state="degraded",problem="{code}"}}': 1
            for code in ("lost", "unhealthy", "too_few", "calls_fail")
        },
        **{f'instances{{,kind="{k}"}}': 1 for k in ("listed", "unhealthy", "lost")},
        "expected_instances{}": 3,
        "calls_per_second{}": 20,
        "error_ratio{}": 0.06,
        **{f'latency_seconds{{,percentile="{p}"}}': 0.0383 for p in (50, 95, 99)},
    }
    assert scraped['registry_services_in_state{state="degraded"}'] == 1


async def test_trouble_comes_first_then_callers_and_the_rest_is_counted():
    at = Platform(max_services=3)
    for name in ("a", "b", "x-called", "y-degraded"):
        at.up(name)
    at.watch("x-called")
    at.expect(2, "y-degraded")
    at.die("z-down")

    scraped = await at.scrape()

    shown = {"z-down", "y-degraded", "x-called", "a"}
    assert named(scraped, "registry_service_state") == shown
    left_out = {k: v for k, v in scraped.items() if v and "left_out" in k}
    assert left_out == {'registry_services_left_out{state="healthy"}': 1}


async def test_a_service_without_a_leader_takes_the_series_of_a_degraded_one():
    at = Platform(max_services=1)
    at.up("called")
    at.watch("called")
    at.expect(2, "called")
    await at.scrape()
    at.up()
    at.lead()
    at.resign()

    labels = 'service_name="shop",state="degraded",problem="no_leader"'
    assert (await at.scrape())[f"registry_service_problem{{{labels}}}"] == 1


async def test_outages_do_not_take_the_places_of_degraded_services():
    at = Platform(max_services=1)
    at.expect(1)
    at.die(*PREVIEWS)

    assert named(await at.scrape(), "registry_service_state") == {*PREVIEWS, "shop"}


async def test_only_a_service_with_callers_takes_the_series_of_an_outage():
    at = Platform()
    at.die(*PREVIEWS)
    at.wait(1)
    at.die("a-newer-one", "checkout")
    at.watch("checkout")

    scraped = await at.scrape()

    assert named(scraped, "registry_service_down") == {*PREVIEWS[:-1], "checkout"}
    assert scraped['registry_services_left_out{state="down"}'] == 2
    assert scraped['registry_services_down{reason="ended"}'] == MAX_DOWN + 2


async def test_a_service_keeps_its_series_when_its_problem_changes():
    at = Platform(max_services=1)
    at.expect(1, "shop")
    await at.scrape()
    at.expect(1, "cart")

    assert named(await at.scrape(), "registry_service_problem") == {"shop"}


async def test_a_replica_that_has_not_caught_up_shows_no_service():
    at = Platform()
    at.die("shop")
    at.restart(caught_up=False)

    assert await at.scrape() == {}


async def test_a_scrape_lets_other_work_run():
    at = Platform()
    at.die(*PREVIEWS)
    scrape, turns = asyncio.ensure_future(at.scrape()), 0
    while not scrape.done():
        turns += 1
        await asyncio.sleep(0)

    assert turns > 10


async def test_each_version_shows_its_instances_share_calls_and_verdict():
    at = Platform()
    for one, version in zip("abcd", ("v1", "v1", "v1", "v2"), strict=True):
        at.up(one=one, version=version)
    assert not [one for one in await at.scrape() if "v2" in one]
    at.call_versions({"v1": 0, "v2": 100})

    scraped = await at.scrape()

    labels = 'service_name="shop",version="v2"'
    assert {
        series.removeprefix("registry_version_").replace(labels, ""): value
        for series, value in scraped.items()
        if labels in series
    } == {
        "listed_instances{}": 1,
        "share_ratio{}": 0.25,
        "calls_per_second{}": 100,
        "error_ratio{}": 0.2,
        "given_up_ratio{}": 0,
        **{f'latency_seconds{{,percentile="{p}"}}': 0.0383 for p in (50, 95, 99)},
        'verdict{,verdict="worse"}': 1,
    }
    assert not [one for one in await at.scrape(with_details=False) if "v2" in one]


async def test_versions_have_a_bounded_number_of_series_and_the_worse_one_is_kept():
    at = Platform(max_services=3)
    for name in ("a", "b", "c", "shop"):
        at.up(name, version="v1")
        at.call_versions({"v1": 0}, name)
    hashes = [f"{number:07x}" for number in range(12)]
    for version in hashes:
        at.up(one=version, version=version)
    at.call_versions(dict.fromkeys(hashes, 0) | {hashes[7]: 200})

    scraped = await at.scrape()

    shown = [one for one in scraped if one.startswith("registry_version_verdict")]
    assert [one.split('"')[1] for one in shown] == ["shop"] * 5 + ["a"]
    assert any(hashes[7] in one for one in shown)
    assert scraped["registry_versions_left_out"] == 8 + 1


async def test_a_failed_over_service_still_lacks_its_leader():
    at = Platform()
    at.link("shop")
    at.up()
    at.lead()
    at.lose()
    at.resign(how="not_listed")
    problem = '{service_name="shop",state="degraded",problem="no_leader"}'
    assert f"registry_service_problem{problem}" in await at.scrape()


async def test_failovers_do_not_take_the_series_of_other_degraded_services():
    at = Platform(max_services=1)
    at.link("cart")
    at.die("cart")
    at.expect(1)
    state = 'registry_service_state{service_name="shop",state="degraded"}'
    assert state in await at.scrape()


def test_a_failover_is_logged_but_no_change_of_a_remote_instance():
    at, events = Platform(), []
    at.machine.listen(OnEvents(events.extend))
    at.link("shop")
    at.up()
    assert [(one.what, one.name, one.transition.after) for one in events] == [
        ("failover", "shop", "failover:on"),
        ("registered", "shop", ""),
        ("failover", "shop", "failover:off"),
    ]
