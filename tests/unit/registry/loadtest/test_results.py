"""A run names what ended it, and never blames the cluster for the generator."""

import pytest

from registry.loadtest.bench.mix import Mix
from registry.loadtest.bench.page import page
from registry.loadtest.bench.results import (
    Ended,
    Period,
    Result,
    judge_second,
    judge_step,
    summary,
)
from registry.loadtest.bench.run import next_growth
from registry.loadtest.bench.tally import Series, Tally


def tally(failure="", **values):
    found = Tally()
    for series, value in ({"lookups": 1, "cpu": 20, "delay": 1} | values).items():
        for _ in range(200):
            found.record(Series(series), value)
    if failure:
        found.fail(failure)
    return found


@pytest.mark.parametrize(
    ("measured", "said"),
    [
        (tally(lookups=180), "12,000 instances; at 15,000 the p99 of lookups was 18"),
        (tally(heartbeats=1_500), "at 15,000 the p99 of heartbeats was 1,5"),
        (tally("503 overloaded"), "failed (1 in all; most often: 503 overloaded)"),
        (tally(lookups=180, cpu=97), "generator was the limit at 15,000"),
        (tally(lookups=180, delay=70), "generator was the limit at 15,000"),
        (tally("no more local ports"), "generator was the limit at 15,000"),
    ],
)  # fmt: skip
def test_the_summary_names_the_limit(measured, said):
    with pytest.raises(Ended) as end:
        judge_step(measured, 100)

    assert said in summary(12_000, 15_000, end.value)


def test_a_missed_limit_waits_for_the_end_of_its_step_unless_the_cluster_suffers():
    judge_second(tally("503 overloaded", lookups=180), 100)

    with pytest.raises(Ended, match="heartbeats"):
        judge_second(tally(heartbeats=1_500), 100)


def test_tallies_add_up():
    total = tally(lookups=1)
    total.add(tally("502", lookups=50))

    assert total.percentile(Series.LOOKUPS, 50) == 1
    assert total.percentile(Series.LOOKUPS, 51) == pytest.approx(50, rel=0.03)
    assert total.failures == {"502": 1}


@pytest.mark.parametrize("points", [0, 1, 3])
def test_the_page_keeps_text_as_text_and_loads_nothing(points):
    periods = [Period.of(tally(), 5, n, 1) for n in range(points)]
    result = Result(
        ["http://a/<i>"], Mix(), 100, "<i>", steps=periods, timeline=periods
    )

    text = page(result, "<i>")

    assert not any(word in text for word in ("<i>", "<script", "src=", "href=", "url("))


def test_the_growth_slows_down_when_instances_wait_to_connect():
    assert next_growth(200, 5_000, tally(registrations=10)) > 200
    assert next_growth(200, 5_000, tally(registrations=400)) == 100
    assert next_growth(5, 5_000, tally(registrations=400)) == 5
    assert next_growth(200, 1_000, tally(registrations=10)) == 100


@pytest.mark.parametrize("failure", ["429 too_many_requests", "401 token_expired"])
def test_a_refused_token_says_nothing_about_the_cluster(failure):
    with pytest.raises(Ended) as ended:
        judge_step(tally(failure), 100)

    assert ended.value.limit == "token"
    assert "limit is unknown" in summary(0, 500, ended.value)


def test_no_series_has_a_stricter_limit_than_lookups():
    judge_step(tally(registrations=1_500), 2_000)

    with pytest.raises(Ended):
        judge_step(tally(registrations=2_500), 2_000)
