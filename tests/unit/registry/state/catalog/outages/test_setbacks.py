"""Losses and outages as a platform causes them, and what they cost."""

import asyncio
import cProfile
import random

import pytest

from registry.health.leases.apply_times import ApplyTimes
from registry.health.leases.record_expiry import EACH_S, RecordExpiry
from registry.state.catalog.commands import (
    SCHEMA,
    Deregister,
    Drain,
    Lapse,
    Register,
    Renew,
    Undrain,
)
from registry.state.catalog.expiring import Retention
from registry.state.catalog.limits import Limits
from registry.state.catalog.rules import SchemaOf
from tests.support.simulation.virtual import virtually
from tests.support.stories import CRASHING, Story
from tests.unit.registry.routing.callers.world import World


class TimedStory(Story):
    """Its records lapse as the minutes pass."""

    def __init__(self, **limits):
        super().__init__(Limits(**limits))
        self._times = []

    def _minutes(self, count):
        self._times.append((self.now_ms, self.position + 1))
        self.now_ms += int(count) * 60_000
        for term in filter(None, Retention):
            old = [p for at_ms, p in self._times if at_ms <= self.now_ms - term * 1_000]
            self.apply(Lapse(term_seconds=term, before=max(old, default=0), at_ms=1))

    def _seconds(self, count):
        self.now_ms += int(count) * 1_000

    def _run(self, one):
        """One of many runs of a program at one address."""
        self._apart(one)
        self._beat(one)

    def _other(self):
        self.register("other", "other")
        self.apply(Deregister(service_id="other", crashed="code 3", at_ms=1))


OLD_PAIR = "up up:b minutes:90"
# A program is killed after 10 s, and comes back at a new address while it is listed.
HOPPING = (
    "up seconds:10 beat seconds:1 up:x seconds:10 beat:x seconds:1 up:y expire"
    " seconds:10 beat:y seconds:1 up:z expire:x seconds:14 expire:y"
)
UNRENEWED = "up seconds:15 up:x expire seconds:1 up:y seconds:15 expire:x expire:y"
STORIES = {
    HOPPING: "down crashing",
    f"expect:1 {HOPPING}": "down crashing",
    f"{HOPPING} expire:z": "down crashing",
    f"{HOPPING} minutes:3": "healthy",
    f"{HOPPING} dismiss": "healthy",
    f"{HOPPING} leave:z": "idle",
    f"up:b minutes:90 {HOPPING}": "degraded crashing",
    f"up:b minutes:90 {HOPPING} minutes:3": "healthy",
    f"expect:0 {HOPPING}": "healthy",
    f"{UNRENEWED} seconds:1 up:z seconds:15 up:w expire:z": "down crashing",
    # Instances that ran side by side are no crash loop, nor each other's successors.
    "up beat up:b beat:b up:c beat:c up:d seconds:15 expire expire:b expire:c": (
        "degraded lost"
    ),
    "up seconds:20 up:b seconds:15 beat seconds:15 expire": "degraded lost",
    "up minutes:3 up:b minutes:1 crash": "degraded lost",
    # A rollback, and a restart at another port, soon after a start.
    "up up:b seconds:40 up:c up:d seconds:2 crash crash:b": "healthy",
    "up seconds:35 beat seconds:1 up:b seconds:14 expire": "healthy",
    # A successor replaces only one instance.
    f"{OLD_PAIR} expire up:c minutes:5 expire:b": "degraded lost",
    f"{OLD_PAIR} expire minutes:30 up minutes:5 expire:b": "degraded lost",
    f"{OLD_PAIR} up:c leave minutes:2 up:d leave:b minutes:2 crash:c": "degraded lost",
    f"{OLD_PAIR} leave up minutes:1 expire:b": "degraded lost",
    f"{OLD_PAIR} fail minutes:1 up pass minutes:1 expire:b": "degraded lost",
    "up expire up up:b expire:b": "degraded lost",
    # Deployments that kill the old instances: slowly, or only some.
    f"{OLD_PAIR} up:c expire minutes:5 up:d expire:b": "healthy",
    f"{OLD_PAIR} up:c expire minutes:15 up:d expire:b": "healthy",
    f"{OLD_PAIR} up:c leave minutes:1 up:d expire:b": "healthy",
    f"{OLD_PAIR} starting:c pass:c fail minutes:20 expire": "healthy",
    f"{OLD_PAIR} up:x leave:x up:c expire": "healthy",
    # Later losses that are replaced do not keep an old one.
    "up up:b up:c expire:c minutes:40 expire up": "degraded lost",
    "up up:b up:c expire:c minutes:40 expire up minutes:40 expire up": "healthy",
    "up up:b up:c up:d expire:d minutes:40 expire:c minutes:40 expire up": (
        "degraded lost"
    ),
    # Instances that are drained or starting neither hide an outage nor keep one.
    "up up:b drain:b fail expire expire:b": "down lost",
    "up fail starting:b expire leave:b": "down lost",
    "up up:b fail fail:b expire": "down unhealthy",
    "up up:b drain:b fail leave": "idle",
    "up up:b drain:b fail watch leave": "down missed",
    "up fail starting:b leave": "down unhealthy",
    # A kill that a check has seen counts once, and that of a drained instance never.
    "up beat fail beside:x expire beat:x fail:x beside:y expire:x": "healthy",
    "up beat fail apart:x expire beat:x fail:x apart:y expire:x": "healthy",
    "up crash up crash up beat drain beside:x undrain expire": "healthy",
}


@pytest.mark.slow
@pytest.mark.parametrize("story", STORIES)
def test_the_state_of_a_service_follows_its_story(story):
    assert TimedStory().tell(story).said() == STORIES[story]


@pytest.mark.slow
def test_a_snapshot_after_each_step_leads_to_the_same_state():
    held = f"{CRASHING} other minutes:5 look other up minutes:1 declaring:0 expire"
    for story in (*STORIES, held):
        plain, restored = TimedStory(setbacks=2), TimedStory(setbacks=2)
        for step in story.split():
            chunks = restored.tell(f"{step} restore").snapshot()
            assert chunks == plain.tell(step).snapshot(), (story, step)


def test_a_service_whose_outage_was_forgotten_does_not_crash_for_ever():
    story = TimedStory(outages=1).tell(f"{CRASHING} up crash minutes:5 other")

    assert story.tell("up minutes:5").said() == "healthy"


def test_a_restored_cluster_keeps_its_records_for_one_more_term():
    story = TimedStory().tell(f"expect:2 {CRASHING} up restore")
    story.index += 2**36
    story.machine.begin_cluster_at(story.index)

    assert story.said() == "down crashing"
    assert story.tell("minutes:3").said() == "degraded too_few"


class Fleet(TimedStory):
    """Instances fail beside a steady one. A naive model keeps all their failures."""

    def __init__(self, size, **limits):
        super().__init__(**limits)
        self.times_ms = {f"host-{number}": [] for number in range(size)}
        for one in ("steady", *self.times_ms):
            self._up(one)

    def flap(self, hosts):
        for one in hosts:
            self._fail(one)
            self._pass(one)
            self.times_ms[one] = [*self._in_a_row(one), self.now_ms]
        return self

    def wait(self, minutes):
        self._minutes(minutes)
        for _ in range(len(self.times_ms) // 500):  # One command ends so many records.
            self._minutes(0)

    def _in_a_row(self, one):
        times_ms = self.times_ms[one]
        return times_ms if times_ms and self.now_ms - times_ms[-1] < 180_000 else []

    def expected(self):
        most = max(len(self._in_a_row(one)) for one in self.times_ms)
        return "degraded crashing" if most >= 3 else "healthy"


@pytest.mark.slow
@pytest.mark.parametrize("size", [1, 2, 7, 8, 9, 16, 17, 100, 3_000])
def test_any_number_of_flapping_instances_is_crashing(size):
    fleet, draw = Fleet(size), random.Random(size)
    hosts = list(fleet.times_ms)
    for said in ("healthy", "healthy", "degraded crashing"):
        assert fleet.flap(hosts).said() == said
        fleet.wait(2)
    fleet.wait(1)
    for _ in range(30):
        # A service's last 16 failures count together, so a small one fails as a whole.
        fleet.flap(draw.sample(hosts, min(size, max(16, size // 10))))
        assert fleet.said() == fleet.expected()
        fleet.wait(draw.choice((0, 1, 1, 2, 3)))
        assert fleet.said() == fleet.expected()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("steps", "said"),
    [
        ("restore", "degraded crashing"),
        ("dismiss fail:host-0 pass:host-0", "healthy"),
        ("leave:host-0", "healthy"),
        (" ".join(f"leave:host-{n}" for n in range(1, 61)) + " dismiss", "healthy"),
    ],
    ids=["restored", "dismissed", "left", "dismissed after the others left"],
)
def test_one_flapping_instance_shows_among_many_that_fail_once(steps, said):
    fleet = Fleet(61)
    first, *others = fleet.times_ms
    for turn in range(3):
        fleet.flap([first, *others[turn::3]])

    assert fleet.verdict().problems[0].address == "host-0:8500"
    assert fleet.tell(steps).said() == said


@pytest.mark.parametrize(("schema", "kept"), [(12, 0), (13, 5)])
def test_more_flapping_instances_than_records_are_crashing(schema, kept):
    fleet = Fleet(20, setbacks=5)
    fleet.machine.agreed(schema)

    fleet.flap([*fleet.times_ms] * 3)

    assert fleet.said() == ("degraded crashing" if kept else "healthy")
    assert len(fleet.catalog.setbacks.flaps) == kept


def calls_of(size, before, steps):
    """Count the calls of functions while each instance takes the steps."""
    story, profile = TimedStory(), cProfile.Profile()

    def take(words):
        for word in words.split():
            verb, _, prefix = word.partition(":")
            for number in range(size):
                getattr(story, f"_{verb}")(f"{prefix}host-{number}")
            story.now_ms += 100_000

    take(before)
    profile.runcall(take, steps)
    return sum(entry.callcount for entry in profile.getstats())


@pytest.mark.slow
@pytest.mark.parametrize(
    ("before", "steps"),
    [
        ("up", "expire"),
        ("up up:new", "expire"),
        ("up fail starting:new", "expire"),
        ("up fail", "maintain expire"),
        ("apart beat", "expire"),
        ("apart beat apart:new", "expire"),
        ("run", "expire"),
    ],
)
def test_the_work_for_many_instances_that_end_at_once_is_linear(before, steps):
    assert calls_of(200, before, steps) < 4.4 * calls_of(50, before, steps)


async def log_of_healthy_services(schema):
    """Return the log of a deployment in order, a finished job, and their callers."""
    world, times = World(), ApplyTimes()
    world.machine.agreed(schema)
    context, keys = world.a.context, (("web", "10.0.0.1", 80),)
    duty = asyncio.create_task(RecordExpiry(context, times, world.clock.now_s).run())
    new = Register(
        "web", "10.0.0.2", 80, service_id="new", at_ms=1, ttl_seconds=0.0,
        metadata={"registry-expect": "1", "owner": "shop team"},
    )  # fmt: skip
    await world.start()
    await world.start("job")
    for command in (
        new,
        Renew(service_ids=("web", "new"), at_ms=1),
        Drain(keys=keys, reason="deployment", at_ms=1),
        Deregister(service_id="web", at_ms=1),
        Undrain(keys=keys, cause="undrained", at_ms=1),
        Deregister(service_id="job", at_ms=1),
    ):
        await context.propose(command)
        times.note(world.catalog.index, world.clock.now_s())
        await world.run(10, lambda: world.b.ask("shop"))
    world.clock.advance(2 * Retention.WEEK)
    await asyncio.sleep(3 * EACH_S)
    duty.cancel()
    return world.consensus.proposed


@virtually
async def test_healthy_services_write_no_more_than_under_the_last_release():
    before = await log_of_healthy_services(SchemaOf.outages)

    assert await log_of_healthy_services(SCHEMA) == before
