"""`consul lock`, as a lock and as a semaphore, with the commands of the docs."""

import os
import signal
import time
from itertools import accumulate, count

import orjson
import pytest

from bench.launchers.deadlines import expect_within
from bench.launchers.programs import Program
from bench.launchers.waiting import TRIES, at_best_s, wait_until
from tests.clients.lock_site import BALANCER_S, LockSite
from tests.clients.running import SOURCES, installed
from tests.clients.site import PROMISED_S

pytestmark = pytest.mark.clients

TITLE = "`consul lock`"
# A session of `consul lock` lives for 30 s after a renewal, which comes every 7.5 s.
SESSION_S, RENEWAL_S = 30.0, 7.5
# When a cut-off job must get its SIGTERM, as the SIGKILL follows 5 s later.
LATEST_END_S = SESSION_S - RENEWAL_S - 5.0


class Jobs:
    """The contenders for the page's command that allows ``limit`` holders."""

    def __init__(self, site: LockSite, limit: int) -> None:
        self._site, self.limit = site, limit
        self._folder = site.folder / f"jobs-{limit}"
        self._folder.mkdir()
        self._events = self._folder / "events"
        self._events.touch()
        site.at_end((self._folder / "all.done").touch)
        for name in ("report.sh", "export.sh"):
            (self._folder / name).symlink_to(SOURCES / "locks" / "job.sh")
        # The programs that run, or wait for the lock.
        self.programs: dict[str, Program] = {}
        self._numbers = count()

    def add(self, url: str) -> str:
        """Start a contender, and return its name once it holds or waits."""
        site, name = self._site, f"job{next(self._numbers)}"
        settings, *commands = site.snippet(TITLE, "sh", url).splitlines()
        script = f"cd '{self._folder}'\n{settings}\nexec {commands[self.limit - 1]}"
        path = f"{installed('conda') / 'bin'}{os.pathsep}{os.environ['PATH']}"
        is_free, sessions = len(self.running) < self.limit, self._sessions()
        self.programs[name] = site.run("sh", "-c", script, NAME=name, PATH=path)
        wait_until(lambda: bool(self._sessions() - sessions), f"the session of {name}")
        if is_free:
            wait_until(lambda: name in self.running, f"the start of {name}")
        return name

    def _sessions(self) -> set[str]:
        listed = orjson.loads(self._site.ask("GET", "/v1/session/list").body)
        return {session["ID"] for session in listed}

    @property
    def running(self) -> set[str]:
        """Return the jobs that run. Asserts that there were never too many."""
        events = self._events.read_text().split()
        counts = accumulate(1 if event[0] == "+" else -1 for event in events)
        assert max(counts, default=0) <= self.limit, events
        return {e[1:] for e in events if e[0] == "+" and f"-{e[1:]}" not in events}

    def finish(self, name: str) -> None:
        (self._folder / f"{name}.done").touch()
        wait_until(lambda: name not in self.running, f"the end of {name}")

    def expect_full(self) -> None:
        wait_until(lambda: len(self.running) == self.limit, "the next job")

    def hand_over_s(self) -> float:
        """Let a job finish, and return how long its place stays empty."""
        self.finish(name := min(self.running))
        ended_s = time.monotonic()
        self.expect_full()
        took_s = time.monotonic() - ended_s
        self.programs.pop(name).assert_succeeds()
        return took_s


def start_both(site: LockSite, url: str) -> tuple[Jobs, Jobs]:
    """Return the lock and the semaphore, with all places taken."""
    both = Jobs(site, 1), Jobs(site, 2)
    for jobs in both:
        for _ in range(jobs.limit):
            jobs.add(url)
    return both


def end_of_jobs_s(site: LockSite, both: tuple[Jobs, Jobs], cut_s: float) -> float:
    wait_until(lambda: not any(jobs.running for jobs in both), "the end of the jobs")
    took_s = time.monotonic() - cut_s
    site.tell(f"ended {took_s:.1f} s after the cut")
    return took_s


def expect_no_change(both: tuple[Jobs, Jobs], seconds: float) -> None:
    end_s, before = time.monotonic() + seconds, [jobs.running for jobs in both]
    while time.monotonic() < end_s:
        assert [jobs.running for jobs in both] == before
        time.sleep(0.1)
    for jobs in both:
        assert len(jobs.running) == jobs.limit
        for program in jobs.programs.values():
            program.assert_running()


@pytest.mark.realtime
def test_place_is_handed_over_within_a_second(lock_site: LockSite) -> None:
    site = lock_site
    site.start_for(TITLE)
    for jobs in start_both(site, site.replica.url):
        for number in range(2 * TRIES):
            jobs.add(site.cluster.urls[number % 3])
        took_s = at_best_s(jobs.hand_over_s, PROMISED_S)
        site.tell(f"-n {jobs.limit}: handed over in {took_s:.2f} s")
        expect_within(PROMISED_S, took_s, "the hand-over")
        while jobs.programs:
            wait_until(lambda jobs=jobs: bool(jobs.running), "the next job")
            for name in jobs.running:
                jobs.finish(name)
                jobs.programs.pop(name).assert_succeeds()
    wait_until(lambda: site.ask("GET", "/v1/session/list").body == b"[]", "no session")


def test_jobs_and_contenders_survive_the_leader(lock_site: LockSite) -> None:
    site = lock_site
    site.start_for(TITLE)
    both = start_both(site, site.replica.url)
    for jobs in both:
        jobs.add(site.replica.url)

    site.kill_leader()
    expect_no_change(both, SESSION_S + RENEWAL_S)
    for jobs in both:
        jobs.hand_over_s()


@pytest.mark.realtime
@pytest.mark.parametrize("is_leader", [False, True], ids=["follower", "leader"])
def test_job_at_a_cut_off_replica_ends_before_the_next_can_begin(
    lock_site: LockSite, is_leader: bool
) -> None:
    site = lock_site
    site.start_for(TITLE)
    lost = site.cluster.leader() if is_leader else site.replica
    both = start_both(site, lost.url)
    waiting = [{jobs.add(site.other_replica.url)} for jobs in both]

    cut_s = time.monotonic()
    site.cut_off(lost)
    assert end_of_jobs_s(site, both, cut_s) < LATEST_END_S
    wait_until(lambda: [jobs.running for jobs in both] == waiting, "the next jobs")
    site.tell(f"the next ran {time.monotonic() - cut_s:.1f} s after the cut")


def test_jobs_behind_the_balancer_survive_the_loss_of_any_replica(
    lock_site: LockSite,
) -> None:
    site = lock_site
    site.start_for(TITLE)
    url = site.balancer()
    both = start_both(site, url)
    for jobs in both:
        jobs.add(url)

    site.restart_all()
    for jobs in both:
        jobs.hand_over_s()
    # Only holders are left. A contender gives up at its first error.
    site.lose_each_replica(lambda: expect_no_change(both, BALANCER_S))


@pytest.mark.realtime
def test_balancer_ends_the_jobs_when_no_replica_answers(lock_site: LockSite) -> None:
    site = lock_site
    site.start_for(TITLE)
    both = start_both(site, site.balancer())

    cut_s = time.monotonic()
    for replica in site.cluster:
        replica.send(signal.SIGSTOP)
    assert end_of_jobs_s(site, both, cut_s) < LATEST_END_S
