"""The kinds of releases. To add one, add a row to ``EQUAL`` or ``BAD``.

A kind is a list of traits. A trait changes a scenario, mostly by adding an effect on
the answers. A disturbance says nothing against the new version; a fault does.
"""

from collections import defaultdict
from collections.abc import Callable
from enum import StrEnum
from math import inf
from random import Random
from typing import NamedTuple

from tests.programs.canaries.scenario import (
    NEW,
    OLD,
    Effect,
    Reporting,
    Scenario,
    Try,
    any_scenario,
)

Trait = Callable[[Scenario], None]

# -- effects


def answers(status: int) -> Effect:
    return lambda one: setattr(one, "status", status)


def slower(factor: float = 1, plus_s: float = 0) -> Effect:
    return lambda one: setattr(one, "takes_s", one.takes_s * factor + plus_s)


def resets(one: Try) -> None:
    one.error = ConnectionResetError


fails, hangs, crawls = answers(500), slower(plus_s=inf), slower(10, 0.1)


def where(applies: Callable[[Try], bool], effect: Effect, share: float = 1) -> Trait:
    """Let a random share of some tries have an effect."""

    def trait(scenario: Scenario) -> None:
        def change(one: Try) -> None:
            if applies(one) and scenario.random.random() < share:
                effect(one)

        scenario.effects.append(change)

    return trait


def is_new(one: Try) -> bool:
    return one.process.version == NEW


def new(effect: Effect, share: float = 1) -> Trait:
    return where(is_new, effect, share)


def fixed(**fields: object) -> Trait:
    return lambda scenario: vars(scenario).update(fields)


def _draw(scenario: Scenario, name: str, low: float, high: float) -> float:
    value = scenario.random.uniform(low, high)
    scenario.notes.append(f"{name} {value:.3g}")
    return value


def _any_effect(scenario: Scenario, **effects: Effect) -> Effect:
    scenario.notes.append(name := scenario.random.choice(list(effects)))
    return effects[name]


# -- disturbances


def bursts(scenario: Scenario) -> None:
    scenario.burst_period_s = scenario.random.randint(3, 30)
    scenario.burst_part = scenario.random.choice((0.02, 0.1, 0.3))
    scenario.lasts(scenario.burst_period_s)


def rare_spikes(scenario: Scenario) -> None:
    scenario.burst_period_s, scenario.burst_part = 90, 1 / 9
    scenario.calls_per_s = min(scenario.calls_per_s, 111)  # 1,000 in a spike.
    scenario.lasts(90)


def many_errors(scenario: Scenario) -> None:
    scenario.error_share = round(scenario.random.uniform(0.05, 0.2), 3)


def many_404(scenario: Scenario) -> None:
    share = _draw(scenario, "share of 404", 0.1, 0.6)
    where(lambda one: one.status == 200, answers(404), share)(scenario)


def users(scenario: Scenario) -> None:
    """Their calls follow Zipf's law: the first user makes 10 to 19 % of them."""
    count = round(10 ** _draw(scenario, "log10 of users", 2, 4))
    total = sum(1 / rank for rank in range(1, count + 1))
    scenario.users = [1 / rank / total for rank in range(1, count + 1)]


def heavy_user(effect: Effect) -> Trait:
    def trait(scenario: Scenario) -> None:
        users(scenario)
        user = int(_draw(scenario, "rank of the user", 0, 3))
        where(lambda one: one.request.user == user, effect)(scenario)

    return trait


def one_user_in_100(scenario: Scenario) -> None:
    count = scenario.random.choice((100, 100, 300, 1_000, 10_000))
    scenario.notes.append(f"{count} users")
    scenario.users = [1 / count] * count
    where(lambda one: one.request.user % 100 == 0, fails)(scenario)


def sick_host(effect: Effect, share: float = 0) -> Trait:
    def is_sick(one: Try) -> bool:
        return one.process.number == 0 and not is_new(one)

    def trait(scenario: Scenario) -> None:
        scenario.old_instances = max(3, scenario.old_instances)
        where(is_sick, effect, share or _draw(scenario, "sick share", 0.2, 1))(scenario)

    return trait


def cold_starts(scenario: Scenario) -> None:
    cold_s = _draw(scenario, "cold seconds", 5, 30)
    effect = slower(_draw(scenario, "times slower", 3, 10))
    scenario.head_start_s = 1
    where(lambda one: one.at_s - one.process.started_s < cold_s, effect)(scenario)


def cold_caches(scenario: Scenario) -> None:
    scenario.head_start_s = 300
    where(lambda one: is_new(one) and one.process.calls <= 50, slower(5))(scenario)


def _blips(scenario: Scenario, change: Callable[[Try, float], None]) -> None:
    """Each instance has one about once a minute. ``change`` gets the time left."""
    length_s = _draw(scenario, "seconds of a blip", 0.2, 1)
    ends_s: dict[object, float] = defaultdict(lambda: -60.0)

    def effect(one: Try) -> None:
        while ends_s[one.process] <= one.at_s:
            ends_s[one.process] += length_s + scenario.random.expovariate(1 / 60)
        if (left_s := ends_s[one.process] - one.at_s) < length_s:
            change(one, left_s)

    scenario.effects.append(effect)


def pauses(scenario: Scenario) -> None:
    _blips(scenario, lambda one, left_s: slower(plus_s=left_s)(one))


def failing_blips(scenario: Scenario) -> None:
    _blips(scenario, lambda one, _: fails(one))


def dependency(scenario: Scenario) -> None:
    whole_s = sum(scenario.every_s(pct / 100) for pct in scenario.steps)
    from_s = _draw(scenario, "outage from", 0, whole_s)
    until_s = from_s + _draw(scenario, "for", 4, 30)
    effect = _any_effect(scenario, fails=fails, hangs=hangs, crawls=crawls)
    share = min(1, _draw(scenario, "share", 0.2, 1.5))
    where(lambda one: from_s <= one.at_s < until_s, effect, share)(scenario)


def long_polls(scenario: Scenario) -> None:
    """Callers give a poll up if nothing has happened within their patience."""

    def polls(one: Try) -> None:
        one.takes_s += scenario.random.expovariate(1 / scenario.patience_s)

    share = _draw(scenario, "share of polls", 0.05, 0.5)
    scenario.gives_up, scenario.patience_s = True, scenario.random.choice((5, 30))
    scenario.lasts(2 * scenario.patience_s)
    where(lambda one: one.request.content > 1 - share, polls)(scenario)


def broken_caller(scenario: Scenario) -> None:
    scenario.callers += scenario.callers[:1] * 2
    effect = _any_effect(scenario, resets=resets, fails=fails, gets_401=answers(401))
    where(lambda one: one.request.caller == 0, effect)(scenario)


def reporting(*ways: Reporting) -> Trait:
    def trait(scenario: Scenario) -> None:
        count = max(len(ways), len(scenario.callers))
        scenario.callers = list(ways * count)[:count]

    return trait


def queues(scenario: Scenario) -> None:
    """An instance is busy 60 % of the time at the usual load."""
    scenario.effects.append(lambda one: slower(0.4 / (1 - 0.6 * one.load))(one))


def rare_crashes(scenario: Scenario) -> None:
    scenario.old_instances = max(2, scenario.old_instances)
    for version in (OLD, NEW):
        scenario.crashes_after_s[version] = lambda: scenario.random.expovariate(
            1 / 1800
        )


poison = where(lambda one: one.request.content < 0.02, resets)
released = reporting(Reporting.RELEASED)
picks = reporting(Reporting.SINGLE)

# -- faults


def crash_loop(scenario: Scenario) -> None:
    scenario.crashes_after_s[NEW] = lambda: scenario.random.uniform(13, 15)
    scenario.lasts(30)


def fails_late(scenario: Scenario) -> None:
    def is_late(one: Try) -> bool:
        return is_new(one) and one.pct == scenario.steps[-1] and one.step_part > 0.5

    scenario.lasts(30)
    where(is_late, fails, 0.2)(scenario)


def three_times_slower(scenario: Scenario) -> None:
    """The verdict ignores a difference below 25 ms, so the service is not that fast."""
    scenario.median_s = max(0.02, scenario.median_s)
    new(slower(3))(scenario)


def slow_tail(scenario: Scenario) -> None:
    new(slower(plus_s=20 * scenario.median_s), 0.1)(scenario)


def mixture(table: dict[str, tuple], names: str, most: int) -> Trait:
    """Add the traits of some of these kinds. Of `a|b`, it takes only one."""

    def trait(scenario: Scenario) -> None:
        random = scenario.random
        for choices in random.sample(names.split(), random.randint(min(2, most), most)):
            name = random.choice(choices.split("|"))
            scenario.notes.append(name.upper())
            for one in table[name][1:]:
                one(scenario)

    return trait


# By name: the words in the manual's table, and the traits.
EQUAL: dict[str, tuple] = {
    "plain": ("nothing disturbs it",),
    "errors": ("5 to 20 % of all calls fail", many_errors),
    "usual-404": ("10 to 60 % of all calls get 404", many_404),
    "poison": ("2 % of the requests break connections, and are retried", poison),
    "bursts": ("calls come in bursts", bursts),
    "spikes": ("calls come for 10 s in every 90 s", rare_spikes),
    "user-in-100": ("one user in 100 always fails", one_user_in_100),
    "user-fails": ("a heavy user always fails", heavy_user(fails)),
    "user-404": ("a heavy user always gets 404", heavy_user(answers(404))),
    "user-slow": ("a heavy user is slow", heavy_user(crawls)),
    "host-fails": ("an old instance fails", sick_host(fails)),
    "host-hangs": ("an old instance hangs", sick_host(hangs)),
    "host-slow": ("an old instance is slow", sick_host(crawls)),
    "cold": ("instances are slow for their first 5 to 30 s", cold_starts),
    "cold-cache": ("instances are slow for their first 50 calls", cold_caches),
    "churn": ("cold instances replace others", cold_starts, fixed(replaced_each_s=60)),
    "rare-crashes": ("each instance crashes twice an hour", rare_crashes),
    "pauses": ("instances pause for up to 1 s", pauses),
    "blips": ("instances fail for up to 1 s", failing_blips),
    "queues": ("latency grows with load", queues),
    "dependency": ("a shared dependency fails for up to 30 s", dependency),
    "polls": ("some calls are long polls", long_polls),
    "fix": (
        "the old version fails 60 %",
        where(lambda one: not is_new(one), fails, 0.6),
    ),
    "caller": ("one caller is broken", broken_caller),
    "released": ("callers report fewer fields", released),
    "reporters": ("callers report in different ways", reporting(*Reporting)),
}
disturbances = mixture(
    EQUAL,
    "poison bursts user-in-100|user-fails|user-404|user-slow cold|churn pauses"
    " host-fails|host-hangs|host-slow dependency usual-404",
    4,
)
EQUAL["mixed"] = ("two to four disturbances", disturbances)

BAD: dict[str, tuple] = {
    "fails": ("fails 10 %", new(fails, 0.1)),
    "fails-all": ("fails always, so its breakers open", new(fails)),
    "resets": ("breaks 10 % of its connections", new(resets, 0.1)),
    "crashes": ("crashes every 14 s", crash_loop),
    "hangs": ("hangs in half of its calls", new(hangs, 0.5), fixed(gives_up=True)),
    "404": ("answers only 404", new(answers(404))),
    "429": ("answers half with 429", new(answers(429), 0.5)),
    "slow": ("takes five times as long, plus 50 ms", new(slower(5, 0.05))),
    "slow-3x": (
        "takes three times as long, where the median was 20 ms or more",
        three_times_slower,
    ),
    "slow-tail": ("takes 20 times the median in 10 %", slow_tail),
    "slow-functions": (
        "takes 500 ms longer; callers use /route and /report",
        new(slower(plus_s=0.5)),
        picks,
    ),
    "excused": (
        "fails 8 %; the old instances 0, 0, 0 and 30 %",
        fixed(old_instances=4, error_share=0),
        sick_host(fails, 0.3),
        new(fails, 0.08),
    ),
    "excused-hangs": (
        "hangs in 10 %; an old instance hangs, too",
        sick_host(hangs),
        new(hangs, 0.1),
    ),
    "excused-slow": ("is slow, like one old instance", sick_host(crawls), new(crawls)),
    "under-load": (
        "fails 20 %, but only with half of the traffic",
        where(lambda one: is_new(one) and one.pct >= 50, fails, 0.2),
    ),
    "late": ("fails 20 % from the middle of the last step", fails_late),
    "some-users": (
        "fails for a fifth of the users",
        users,
        where(lambda one: is_new(one) and one.request.user % 5 == 2, fails),
    ),
    "one-path": (
        "fails 5 %; the old version never",
        fixed(error_share=0),
        where(lambda one: is_new(one) and one.request.content < 0.05, fails),
    ),
    "fails-spikes": ("fails 10 %; calls come in spikes", rare_spikes, new(fails, 0.1)),
    "fails-released": (
        "fails 10 %; callers report fewer fields",
        released,
        new(fails, 0.1),
    ),
}
BAD["mixed-bad"] = (
    "one fault, and two to four disturbances",
    disturbances,
    mixture(BAD, "fails resets hangs 404 429 slow under-load", 1),
)

UNTIMED: dict[str, tuple] = {
    "untimed": (
        "takes 500 ms longer; callers send no latency",
        new(slower(plus_s=0.5)),
        reporting(Reporting.SINGLE_WITHOUT_LATENCY),
    ),
}


class Truth(StrEnum):
    """What the new version is really like."""

    EQUAL = "equal"
    BAD = "bad"
    # No verdict can see the fault, so it must say that speed was not compared.
    UNTIMED = "bad, but invisible"


class Kind(NamedTuple):
    """One row of the manual's table."""

    truth: Truth
    words: str
    traits: list[Trait]


KINDS = {
    name: Kind(truth, words, traits)
    for truth, table in zip(Truth, (EQUAL, BAD, UNTIMED), strict=True)
    for name, (words, *traits) in table.items()
}


def kind_of(name: str) -> Kind:
    """Return a kind. The name may have a rate, as for ``scenario_of``."""
    return KINDS[name.partition("@")[0]]


def scenario_of(name: str, seed: int) -> Scenario:
    """Draw a scenario of a kind. `plain@200` is `plain` at 200 calls a second."""
    name, _, rate = name.partition("@")
    scenario = any_scenario(Random(f"{name} {seed}"), int(rate or 0))
    for trait in KINDS[name].traits:
        trait(scenario)
    return scenario
