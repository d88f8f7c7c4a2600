"""How the crashes that the catalog notices change the verdict on a canary."""

from random import Random
from types import SimpleNamespace

import pytest

from registry.routing.canaries.plans import Planner
from registry.routing.canaries.verdicts import crashes
from registry.routing.canaries.verdicts.comparisons import Comparisons
from registry.state.catalog.commands import (
    NoteVersions,
    ServiceCounts,
    SetPolicy,
    VersionCounts,
)
from tests.support.stories import Story


class Release(Story):
    """The old instances are o0, o1 and so on. The new ones are a, n1, n2 and so on."""

    def __init__(self, old=2, new=1):
        super().__init__()
        self._listen()
        self.old = [f"o{n}" for n in range(old)]
        self.new = ["a", *(f"n{n}" for n in range(1, new))]
        for one in self.old:
            self._v1(one)
        self._s(7_200)
        for one in self.new:
            self._up(one)
        self._begin()

    def _listen(self):
        clock = SimpleNamespace(wall_ms=lambda: self.now_ms, now_s=lambda: 0)
        self.comparisons = Comparisons(self.catalog, clock)
        self.machine.listeners = (self.comparisons,)

    def _plan(self, step, *arguments):
        policies, view = self.catalog.policies, self.catalog.service("web")
        present = (policies.in_force("web"), policies.release("web"))
        planner = Planner("web", view, *present, "round_robin")
        policy, release = step(planner, *arguments, self.now_ms)
        self.apply(SetPolicy(name="web", policy=policy, release=release, at_ms=1))

    def _begin(self):
        self._plan(Planner.share, "v2", 50)

    def _abort(self):
        self._plan(Planner.roll_back, "v2")

    def _s(self, seconds):
        self.now_ms += int(seconds) * 1_000

    def _restart(self, *each):
        for one in each:
            self._crash(one)
        self.now_ms += 1
        for one in each:
            self._up(one, version="v1" if one in self.old else "v2")

    def _calls(self, count=1_000):
        each = (VersionCounts("v1", 1_000), VersionCounts("v2", int(count)))
        step_ms = self.catalog.policies.release("web").step_ms
        counts = ServiceCounts("web", 2_000, step_ms, each)
        self.apply(NoteVersions(versions=(counts,), instances=(), at_ms=self.now_ms))

    def judged(self):
        found = self.comparisons.of("web").get("v2")
        return found and found.verdict


def again(story, times=4):
    return " ".join(story.format(n=n, next=n + 1) for n in range(times))


LOOP, WAITS = again("s:14 restart:a"), "unstable"
KILLED = "s:10 beat:k{n} s:4 VERB:k{next} s:11 expire:k{n}"
STORIES = {
    "reported": (LOOP, "worse"),
    "failing checks": (again("s:12 fail s:2 pass"), "worse"),
    "same address": (
        "beside:k0 leave " + again(KILLED.replace("VERB", "beside")),
        "worse",
    ),
    "new address": ("up:k0 leave " + again(KILLED.replace("VERB", "up"), 7), "worse"),
    "slow loop": (again("s:300 restart:a", 7), "worse"),
    "late loop": (f"s:3000 {LOOP}", "worse"),
    "an old one loops": (again("s:7 restart:o0 s:7 restart:o0 restart:a"), "worse"),
    "bad luck where all crash": (
        "s:99 restart:o0 s:99 restart:o1 s:99 " + again("s:14 restart:a", 3),
        WAITS,
    ),
    "an old one looped before the release, and is gone": (
        f"abort leave {again('s:14 restart:o0')} s:14 crash:o0 s:30 up begin",
        "good",
    ),
    "one crash each": ("s:99 restart:o0 s:99 restart:o1 s:99 restart:a", "good"),
    "only an old one": (again("s:14 restart:o0"), "good"),
    "all fail together": (again("s:14 restart:a:o0:o1", 9), WAITS),
    "between two crashes": ("s:60 restart:a s:70", WAITS),
    "one crash": ("s:14 restart:a s:30", "good"),
    "one late crash": ("s:3000 restart:a s:180", "good"),
    "two crashes": (again("s:300 restart:a", 2) + " s:310", WAITS),
    "stops": (again("s:14 leave up"), "good"),
    "fails as it stops": (again("s:14 fail leave up"), "good"),
    "drained": (again("s:14 drain crash up undrain"), "good"),
    "registers again": (again("s:14 beat up"), "good"),
    "slow starts": (again("starting:k{n} s:9 fail:k{n} s:5 pass:k{n}"), "good"),
    "fixed": (f"{LOOP} abort after:minutes begin", "good"),
    "fixed at a new address": (f"{LOOP} abort s:14 crash s:60 up:n1 begin", "good"),
    "still crashing": (f"{LOOP} abort s:60 begin", WAITS),
    "dismissed": (f"{LOOP} abort s:60 dismiss begin", "good"),
    "replica restarts": (f"{LOOP} restore listen", WAITS),
}


@pytest.mark.slow
@pytest.mark.parametrize(("story", "verdict"), STORIES.values(), ids=STORIES)
def test_verdict_on_a_canary_whose_calls_succeed(story, verdict):
    assert Release().tell(f"{story} calls").judged() == verdict


def test_crash_loop_is_worse_without_any_call():
    found = Release().tell(LOOP).comparisons.of("web")["v2"]

    assert (found.verdict, found.compared) == ("worse", ("crashes",))
    assert found.reason == "it crashed 4 times, or 4.0 per instance; the others 0.0"


def test_verdict_follows_a_crash_without_new_calls():
    release = Release()
    steps = ("calls", "s:1 restart:a", "s:30")

    assert [release.tell(one).judged() for one in steps] == ["good", WAITS, "good"]


def test_a_crash_shows_before_there_are_enough_calls():
    assert Release().tell("calls:5 s:1 crash").judged() == WAITS


def test_host_with_many_instances_is_one_event():
    release = Release(20, 8)

    release.tell("s:60 " + again("s:3 restart:n{next}", 7) + " s:180 calls")

    assert release.judged() == "good"


def test_many_new_instances_that_crash_together_are_worse_than_two_old_ones():
    release = Release(2, 20)
    crash = ":".join(["restart", *release.new])

    assert release.tell(f"s:60 {crash} s:59 calls").judged() == WAITS
    assert release.tell(again(f"s:14 {crash}")).judged() == "worse"


def test_only_the_last_crashes_are_kept(monkeypatch):
    monkeypatch.setattr(crashes, "MAX_CRASHES", 2)

    assert Release().tell(f"{LOOP} calls").judged() == WAITS


def is_blamed(random, old, new, per_host, life_s):
    """Let the hosts of two equal versions fail at random for half an hour."""
    release = Release(old, new)
    each, end_ms = release.old + release.new, release.now_ms + 1_800_000
    hosts = [each[n : n + per_host] for n in range(0, len(each), per_host)]
    while True:
        release.now_ms += int(1_000 * random.expovariate(len(hosts) / life_s))
        if release.now_ms > end_ms:
            return False
        release._restart(*random.choice(hosts))
        if release.judged() == "worse":
            return True


@pytest.mark.slow
@pytest.mark.parametrize("fleet", [(20, 1, 1), (2, 20, 1), (20, 1, 10), (20, 20, 5)])
def test_equal_versions_on_spot_machines_are_rarely_blamed(fleet):
    assert sum(is_blamed(Random(n), *fleet, life_s=1_800) for n in range(100)) <= 1
