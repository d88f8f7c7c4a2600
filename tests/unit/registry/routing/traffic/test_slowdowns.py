"""A service is slow only if it has slowed down, and the slowest link is named."""

from random import Random

import pytest

from tests.support.paced_calls import Paced

WEB, JOB, CART = "web>shop", "job>shop", "cart>shop"
QUICK, SLOW = [15] * 100, [1_800] * 100
CHAIN = ("users>web", WEB, "shop>stock", "shop>ads")


async def test_one_sequential_caller_shows_it_after_a_minute_of_normal_calls():
    at = Paced(WEB)
    at.run(60, {WEB: [15] * 600})

    found = at.run(900, {WEB: [1_800] * 5})

    assert all(found[11:])
    assert not any(found[:9])
    state = at.states().of("shop")
    assert (state.health, state.problems) == ("healthy", [])
    assert state.slow.text == "p95 1.8 s, usually 15 ms"
    listed = await at.states().unwell(10)
    assert (listed.services, listed.slow, listed.counts["healthy"]) == ([], [state], 1)
    assert not (await at.states(lambda _: False).unwell(10)).slow_count
    assert at.run(10, {WEB: QUICK}) == [False]


def test_a_new_latency_is_usual_after_about_half_an_hour():
    at = Paced(WEB)
    at.run(3_600, {WEB: QUICK})

    found = at.run(2_400, {WEB: SLOW})

    assert all(found[10:180])
    assert not any(found[210:])


def test_callers_that_seldom_call_do_not_hide_it():
    at = Paced(WEB, JOB)
    at.run(120, {WEB: QUICK, JOB: [15] * 2})

    assert at.run(100, {WEB: SLOW, JOB: [1_800]})[-1]


@pytest.mark.parametrize(
    "phases",
    [
        pytest.param([(80, {WEB: SLOW}), (60, {WEB: QUICK})], id="cold start"),
        pytest.param([(600, {WEB: [200] * 100})], id="below the floor"),
        pytest.param([(600, {WEB: QUICK + SLOW[:90]})], id="a minority"),
        pytest.param([(900, {WEB: [1_800]})], id="few calls"),
        pytest.param([(600, {WEB: [15], JOB: SLOW})], id="a new caller"),
        pytest.param([(600, {JOB: SLOW + QUICK[:50]})], id="a new caller alone"),
        pytest.param([(600, {WEB: SLOW, CART: [15] * 2})], id="one of two callers"),
        pytest.param(
            [(10, {WEB: SLOW}), (300, {}), (30, {WEB: SLOW})], id="two cold starts"
        ),
        pytest.param(
            [(3_600, {JOB: SLOW}), (7_200, {WEB: QUICK}), (600, {JOB: SLOW})],
            id="a job that was usual last night",
        ),
    ],
)
def test_harmless_calls_are_not_slow(phases):
    at = Paced(WEB, JOB, CART)
    at.run(300, {WEB: QUICK, CART: QUICK})

    assert not any(found for phase in phases for found in at.run(*phase))


@pytest.mark.parametrize("most", [1, 3, 30])
def test_a_heavy_tail_is_not_slow(most):
    at, random = Paced(WEB), Random(most)

    def calls():
        count = random.randint(0, most)
        return {WEB: [random.lognormvariate(5, 2) for _ in range(count)]}

    assert not any(at.run(4 * 3_600, calls))


def slowed(*latencies_ms):
    at = Paced(*CHAIN)
    at.run(120, dict.fromkeys(CHAIN, QUICK))
    pairs = zip(CHAIN, latencies_ms, strict=True)
    at.run(120, {pair: [ms] * 100 for pair, ms in pairs})
    return at


@pytest.mark.parametrize(
    ("latencies_ms", "chain"),
    [
        ((2_100, 2_100, 1_800, 300), ["shop", "stock"]),
        ((400, 400, 15, 380), ["shop", "ads"]),
        ((1_800, 1_800, 300, 15), ["shop"]),
        ((1_800, 15, 15, 15), None),
    ],
)
def test_the_slowest_link_is_the_likely_cause(latencies_ms, chain):
    cause = slowed(*latencies_ms).states().of("web").likely_cause

    assert (cause and cause.chain) == chain


def test_the_text_names_the_way_but_no_hidden_link():
    at = slowed(1_800, 1_800, 1_800, 15)

    shown = at.states().of("web").likely_cause
    hidden = at.states(lambda name: name != "stock").of("web").likely_cause

    assert shown.text.startswith(
        "web is probably slow because stock is slow: it calls stock through shop;"
    )
    assert "stock" not in repr(hidden)


def test_a_cycle_of_slow_services_ends():
    pairs = (WEB, "shop>web")
    at = Paced(*pairs)
    at.run(120, dict.fromkeys(pairs, QUICK))
    at.run(120, dict.fromkeys(pairs, SLOW))

    assert at.states().of("web").likely_cause.chain == ["shop"]


async def test_slow_services_have_series_even_without_details():
    found = await slowed(15, 1_800, 1_800, 15).scrape(with_details=False)

    assert found['registry_service_slow{service_name="shop"}'] == 1
    assert found['registry_service_likely_cause{service_name="shop",cause="stock"}']
    assert not [name for name in found if '"web"' in name]


def test_short_lived_services_take_no_memory_here():
    pairs = [f"web>job-{n}" for n in range(50)]
    platform = Paced("web>shop", *pairs)

    platform.run(10, dict.fromkeys(pairs, (15,)))
    platform.run(60, {"web>shop": [15] * 20})

    assert [key[0] for key in platform.versions.slowdowns._paces] == ["shop"]
