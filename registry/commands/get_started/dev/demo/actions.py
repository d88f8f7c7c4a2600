"""Starts the demo shop, and runs the action for each key press.

An action may take a while, so it is a generator. The main loop resumes it after each
poll of the cluster. It yields what to tell the user, or None while it waits.
"""

import time
from collections import Counter
from collections.abc import Callable, Generator, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from registry.commands.asking.replicas import ask
from registry.commands.change.canary.asking import CanaryClient
from registry.commands.failures import CommandFailed
from registry.commands.get_started.dev.cluster import DevCluster, MemberState
from registry.commands.get_started.dev.demo import layout
from registry.commands.get_started.dev.demo.layout import (
    CANARY_PCT,
    CANARY_VERSION,
    ELECTING,
    ELECTION_TTL_S,
    HANGING,
    LEASE_S,
    POLICY,
    WITH_BAD_VERSION,
    WITH_CANARY,
    Command,
    Customers,
    DemoInstance,
    Program,
)
from registry.commands.get_started.dev.demo.processes import Processes
from registry.commands.get_started.dev.demo.survey import Survey, survey
from registry.commands.get_started.dev.view import ended, is_ready, leader_of, voters
from registry.wire.states import HealthState

OPEN_WITHIN_S = 90.0
WAIT_S = 30.0
# How long an action waits for a successful poll of the cluster. On a busy machine, a
# poll may get no response.
ANSWER_S = 3.0
# How long we wait for `registry canary` to exit. This is only a safety limit, as that
# command exits by itself, even if its rollback fails.
RELEASE_WITHIN_S = 600.0
RELEASE_OPTIONS = ("--steps", "25,50", "--every", "30s")


class Message(NamedTuple):
    """An event to show to the user, and a hint on how to observe it."""

    event: str
    advice: str = ""


Action = Iterator[Message | None]
NOTHING_LEFT = "Press r to bring everything back."
NO_LEADER = Message(
    "The registry has no leader at the moment.",
    "If two replicas are down, press r to bring them back.",
)


class Demo:
    """Controls the replicas and the shop, and holds their state from the last poll."""

    def __init__(self, cluster: DevCluster, processes: Processes, folder: Path) -> None:
        self.replicas: Sequence[MemberState] = ()
        self.shop = Survey()
        self.is_open = False
        self._cluster = cluster
        self._processes = processes
        self._release_log = folder / "release.log"
        self._hosts = layout.choose_hosts()
        self._instances = layout.instances(self._hosts)
        self._releases = 0
        # The instance of the bad version, and the command that releases it. Both are
        # kept until the user presses `r`.
        self._bad: DemoInstance | None = None
        self._release: Command | None = None

    def look(self) -> None:
        self.replicas = self._cluster.states()
        leader = leader_of(self.replicas)
        urls = (m.url for m in self._cluster.members if m.node_id == leader)
        self.shop = survey(next(urls, ""))
        self._processes.refresh()

    def open(self) -> Action:
        """Start the shop. Raises CommandFailed if it does not come up."""
        yield Message("Starting the replicas and the shop …")
        for condition, then in (
            (lambda: is_ready(self.replicas), self._instances),
            (lambda: self._is_whole() and self._has_set_policies(), [Customers()]),
        ):
            if not (yield from _until(condition, OPEN_WITHIN_S)):
                folder = self._release_log.parent
                raise CommandFailed(f"the demo did not start; its logs are in {folder}")
            self._processes.start(then)
        self.is_open = True
        yield Message(
            f"The shop is open: {len(self._instances)} instances on"
            f" {len(self._hosts)} hosts. Press a key to break something.",
            "See: registry services",
        )

    def kill_instance(self) -> Action:
        running = [one for one in self._running() if one.service == WITH_CANARY]
        if not running:
            yield Message(f"{WITH_CANARY} has no instance left.", NOTHING_LEFT)
            return
        self._processes.kill(running[:1])
        effect = "Callers retry at the others." if running[1:] else "It was the last."
        yield Message(
            f"Killed {running[0].name}. {effect}",
            f"Its lease expires within {LEASE_S:g} s. See: registry why {WITH_CANARY}",
        )

    def kill_host(self) -> Action:
        running = self._running()
        if not running:
            yield Message("All hosts are down.", NOTHING_LEFT)
            return
        host = max(one.host for one in running)
        victims = [one for one in running if one.host == host]
        self._processes.kill(victims)
        left = {one.service for one in self._running()}
        gone = [one.service for one in victims if one.service not in left]
        effect = f" {gone[0]} has no other." if gone else ""
        yield Message(
            f"Killed the host {host} with {len(victims)} of the instances.{effect}",
            f"Leases expire within {LEASE_S:g} s."
            f" See: registry why {gone[0] if gone else host}",
        )

    def hang(self) -> Action:
        self._processes.hangs = True
        yield Message(
            f"{HANGING} hangs, but still sends heartbeats. Its callers time out.",
            "Find the cause in about a minute. See: registry why web",
        )

    def kill_registry_leader(self) -> Action:
        yield from _until(lambda: bool(leader_of(self.replicas)), ANSWER_S)
        former = leader_of(self.replicas)
        if former is None:
            yield NO_LEADER
            return
        self._cluster.kill(former)
        killed = f"Killed the registry's leader, replica {former}."
        voting = voters(self.replicas)
        if 2 * (len(ended(voting)) + 1) > len(voting):
            yield Message(
                f"{killed} One replica alone takes no writes.",
                f"Calls go on, but {ELECTING} loses its leader. See: registry doctor",
            )
            return
        advice = "The shop's calls do not pass through it. See: registry status"
        yield Message(f"{killed} The others hold an election.", advice)
        if (yield from _until(lambda: leader_of(self.replicas) not in (None, former))):
            yield Message(
                f"{killed} {leader_of(self.replicas)} has taken over.", advice
            )

    def kill_elected(self) -> Action:
        if not (yield from _until(lambda: bool(self.shop.rows), ANSWER_S)):
            yield NO_LEADER
            return
        former = self.shop.leading_host
        running = [one for one in self._running() if one.service == ELECTING]
        leaders = [one for one in running if one.host == former]
        if not leaders:
            waiting = f"Wait for the election. See: registry why {ELECTING}"
            event = f"{ELECTING} has no leader at the moment."
            yield Message(event, waiting if running else NOTHING_LEFT)
            return
        self._processes.kill(leaders)
        killed = f"Killed the leader of {ELECTING} on {former}."
        advice = f"See: registry history {ELECTING}"
        if running == leaders:
            yield Message(f"{killed} It was the last.", advice)
            return
        expiry = f"Its lock expires within {ELECTION_TTL_S:g} s."
        yield Message(f"{killed} Payments fail.", f"{expiry} {advice}")
        if (yield from _until(lambda: self.shop.leading_host not in ("", former))):
            event = f"The instance on {self.shop.leading_host} leads {ELECTING} now."
            yield Message(event, advice)

    def release_bad_version(self) -> Action:
        advice = f"See: registry canary {WITH_BAD_VERSION}"
        if not (yield from _until(lambda: bool(self.shop.rows), ANSWER_S)):
            yield NO_LEADER
            return
        if self._is_releasing():
            yield Message("A bad version is being released already.", advice)
            return
        if not any(one.service == WITH_BAD_VERSION for one in self._running()):
            yield Message(f"{WITH_BAD_VERSION} has no instance left.", NOTHING_LEFT)
            return
        self._processes.stop(filter(None, [self._bad]))
        bad = self._bad = layout.bad_instance(self._hosts, self._releases)
        self._releases += 1
        self._processes.start([bad])
        name = f"{bad.service} {bad.version}"
        yield Message(
            f"Started {name}, which fails {bad.failure_ratio:.0%} of its calls."
        )
        yield from _until(lambda: bad.version in self.shop.versions or self._bad != bad)
        if self._bad != bad:
            return
        arguments = ("canary", bad.service, bad.version, *RELEASE_OPTIONS)
        release = self._release = Command(arguments, str(self._release_log))
        self._processes.start([release])
        yield Message(
            f"Running: {release.name}",
            f"{bad.version} fails {bad.failure_ratio:.0%} of its calls. {advice}",
        )
        yield from _until(lambda: not self._is_running(release), RELEASE_WITHIN_S)
        if self._bad == bad:
            self._release = None
            yield Message(outcome_in(self._release_log.read_text("utf-8")), advice)

    def restore(self) -> Action:
        bad, release = self._bad, self._release
        self._bad = self._release = None
        hung, self._processes.hangs = self._processes.hangs, False
        replicas = self._cluster.restart_exited()
        missing = [one for one in self._instances if not self._is_running(one)]
        self._processes.start([*missing, Customers()])
        if not (replicas or missing or bad or hung):
            yield self._when_back("Everything is running.")
            return
        yield Message("Bringing everything back …")
        # On SIGTERM, `registry canary` rolls its release back.
        yield from self._stop(release)
        yield from self._stop(bad)
        if (yield from _until(lambda: is_ready(self.replicas) and self._is_whole())):
            yield self._when_back("Everything is back.")

    def _when_back(self, event: str) -> Message:
        """Return the message to show after everything has been started again.

        If recent failures still count against a service, the message says so.
        """
        troubled = [
            name
            for name, row in self.shop.rows.items()
            if row.state != HealthState.HEALTHY
        ]
        if not troubled:
            return Message(event, "Press another key to break it.")
        return Message(
            f"{event} Recent failures can count for three minutes.",
            f"See: registry why {troubled[0]}",
        )

    def _stop(self, program: Program | None) -> Action:
        if program is None:
            return
        self._processes.stop([program])
        if not (yield from _until(lambda: not self._is_running(program))):
            self._processes.kill([program])

    def _is_running(self, program: Program) -> bool:
        return self._processes.is_running(program)

    def _running(self) -> list[DemoInstance]:
        every = filter(None, (*self._instances, self._bad))
        return [one for one in every if self._is_running(one)]

    def _is_releasing(self) -> bool:
        """True if a canary release of the bad version is in progress.

        That includes the time in which the bad version's instance runs, but is not
        listed yet.
        """
        if self._release is not None:
            return True
        bad = self._bad
        is_new = bad is not None and bad.version not in self.shop.versions
        return is_new and bad in self._running()

    def _is_whole(self) -> bool:
        """True if all instances are up and listed, and the election has a winner."""
        wanted = Counter(one.service for one in self._instances)
        return (
            all(map(self._is_running, self._instances))
            and all(self.shop.row(name).listed == n for name, n in wanted.items())
            and bool(self.shop.leading_host)
        )

    def _has_set_policies(self) -> bool:
        urls = [member.url for member in self._cluster.members]
        service = CanaryClient(urls, WITH_CANARY)
        with suppress(CommandFailed):
            for name in layout.SERVICES:
                ask(urls, "PUT", f"/services/{name}/policy", POLICY, has="service_name")
            service.read()
            service.share(CANARY_VERSION, CANARY_PCT)
            return True
        return False


class Key(NamedTuple):
    meaning: str
    action: Callable[[Demo], Action]


QUIT = "q"
KEYS = {
    "i": Key("kill an instance", Demo.kill_instance),
    "h": Key("kill a host", Demo.kill_host),
    "s": Key(f"make {HANGING} hang", Demo.hang),
    "b": Key("release a bad version", Demo.release_bad_version),
    "l": Key("kill the registry's leader", Demo.kill_registry_leader),
    "e": Key(f"kill the {ELECTING}'s leader", Demo.kill_elected),
    "r": Key("bring everything back", Demo.restore),
}


def outcome_in(output: str) -> str:
    """Find the line that reports the outcome in `registry canary`'s output."""
    lines = output.splitlines() or ["The release has ended without a word."]
    errors = (line for line in lines if line.startswith("Error: "))
    return next(errors, lines[-1]).removeprefix("Error: ")


def _until(
    condition: Callable[[], bool], within_s: float = WAIT_S
) -> Generator[None, None, bool]:
    """Wait until ``condition()`` is true. Return False after ``within_s`` seconds.

    An action uses this with ``yield from``. The main loop resumes the action after each
    poll of the cluster, and the condition is then checked again.
    """
    deadline_s = time.monotonic() + within_s
    while not condition():
        if time.monotonic() > deadline_s:
            return False
        yield
    return True
