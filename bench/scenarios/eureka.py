"""How long a killed service stays in `/eureka/apps`, here and at Netflix's server.

Each killed process is registered at both, so both see the same last heartbeat and the
same kill. Starts are spread over Eureka's eviction interval, and kills over the
interval of the heartbeats.
"""

import re
import sys
import time
from collections.abc import Callable, Mapping
from contextlib import ExitStack

import msgspec

from bench.launchers.cluster import process_cluster
from bench.launchers.eureka_server import DEFAULTS, SERVER, eureka_server
from bench.launchers.http import ask
from bench.launchers.programs import INSTALLED, Program, is_installed
from bench.launchers.waiting import wait_until
from bench.peers import eureka_instances
from bench.peers.processes import ports
from bench.runs.results import Figure, Outcome, figure
from bench.scenarios.sides import OURS
from bench.scenarios.stage import Stage

NAME = "eureka"
WORKLOAD = (
    "Processes with py-eureka-client (a heartbeat every 30 s, a lease of 90 s) are "
    "registered at three replicas and at Netflix's Eureka server with its defaults, "
    "among 100 living instances. Measured is the time from each SIGKILL until "
    "/eureka/apps no longer lists the instance as UP."
)
THEIRS = "Eureka"
CLIENT = "eureka-python"
TOO_SLOW = "Eureka's server, which starts slowly: left out with --quick"
LOOK_EVERY_S = 0.25
# For the whole run: Eureka's self-preservation would keep an instance for ever.
LONGEST_S = 600.0
_EVICTS = re.compile(rb"Lease expiration enabled</td>\s*<td>(true|false)")


class Size(msgspec.Struct, frozen=True):
    """The numbers of a run."""

    kills: int
    # Eureka stops evicting when 15 % of the heartbeats are missing.
    living: int
    heartbeat_s: int
    lease_s: int
    # Over which the starts are spread.
    starts_s: float


# The intervals are the client's defaults.
FULL = Size(8, 100, heartbeat_s=30, lease_s=90, starts_s=60.0)
TINY = Size(1, 1, heartbeat_s=1, lease_s=2, starts_s=0.0)


class _Victim(msgspec.Struct):
    port: int
    start_at_s: float
    # From its registration to its kill.
    life_s: float
    program: Program | None = None
    registered_s: float | None = None
    killed_s: float | None = None
    # By side.
    listed_for_s: dict[str, float] = {}


def run(stage: Stage) -> Outcome:
    """Start both servers and the living instances, then kill one after another."""
    if not (is_installed(SERVER) and is_installed(CLIENT)):
        return Outcome(
            NAME, WORKLOAD, absent=("Eureka: `make install-clients` gets it",)
        )
    size = TINY if stage.quick else FULL
    with ExitStack() as stack:
        stage.tell("the servers start")
        cluster = stack.enter_context(process_cluster(stage.folder))
        urls = {OURS: cluster.others(cluster.leader())[0].url}
        if not stage.quick:
            urls[THEIRS] = stack.enter_context(eureka_server(stage.folder, DEFAULTS))
        free = stack.enter_context(ports(size.kills + size.living))

        def start(app: str, *its_ports: int) -> Program:
            settings = {
                "renewal_interval_in_secs": size.heartbeat_s,
                "duration_in_secs": size.lease_s,
            }
            arguments = (
                msgspec.json.encode(settings).decode(),
                ",".join(urls.values()),
            )
            program = Program(
                [sys.executable, "-P", eureka_instances.__file__, *arguments, app]
                + [str(port) for port in its_ports],
                # Otherwise it loads all root certificates anew for each heartbeat.
                {
                    "PYTHONPATH": str(INSTALLED / CLIENT),
                    "SSL_CERT_DIR": str(stage.folder),
                },
                stage.folder / f"{app}-{its_ports[0]}.log",
            )
            stack.callback(program.kill)
            return program

        living = start("living", *free[size.kills :])
        wait_until(lambda: _has_registered(living), "the living", deadline_s=LONGEST_S)
        victims = _plan(size, free[: size.kills])
        preserved_s = _watch(stage, size, urls, victims, start)
        lost = len(set(free[size.kills :]) - _listed(urls[OURS]))
    figures = _our_figures(size, victims, lost)
    if stage.quick:
        return Outcome(NAME, WORKLOAD, (), figures, (TOO_SLOW,))
    return Outcome(NAME, WORKLOAD, (), figures + _theirs(victims, preserved_s), ())


def _plan(size: Size, free: list[int]) -> list[_Victim]:
    """Each lives for one heartbeat and a part of the next, in a mixed order."""
    now_s = time.monotonic()
    return [
        _Victim(
            port,
            start_at_s=now_s + size.starts_s * number / size.kills,
            life_s=size.heartbeat_s
            * (1 + (3 * number % size.kills + 0.5) / size.kills),
        )
        for number, port in enumerate(free)
    ]


def _watch(
    stage: Stage,
    size: Size,
    urls: Mapping[str, str],
    victims: list[_Victim],
    start: Callable[[str, int], Program],
) -> float:
    """Start, kill and look until all are gone.

    Return for how long self-preservation was on while Eureka had an ended lease.
    """
    began_s = looked_s = time.monotonic()
    preserved_s, told = 0.0, 0
    while waiting := [one for one in victims if len(one.listed_for_s) < len(urls)]:
        if len(waiting) != told:
            told = len(waiting)
            stage.tell(f"{told} of {len(victims)} are not gone yet")
        time.sleep(LOOK_EVERY_S)
        listed = {side: _listed(url) for side, url in urls.items()}
        now_s = time.monotonic()
        if now_s > began_s + LONGEST_S:
            raise RuntimeError(f"still listed after {LONGEST_S:.0f} s: {waiting}")
        for victim in waiting:
            _advance(victim, now_s, listed, start)
        is_due = any(
            one.killed_s is not None and now_s > one.killed_s + size.lease_s
            for one in waiting
        )
        if is_due and THEIRS in urls and not _is_evicting(urls[THEIRS]):
            preserved_s += now_s - looked_s
        looked_s = now_s
    return preserved_s


def _advance(
    victim: _Victim,
    now_s: float,
    listed: Mapping[str, set[int]],
    start: Callable[[str, int], Program],
) -> None:
    having = {side for side, its_ports in listed.items() if victim.port in its_ports}
    if victim.program is None:
        if now_s >= victim.start_at_s:
            victim.program = start("killed", victim.port)
    elif victim.registered_s is None:
        if _has_registered(victim.program):
            victim.registered_s = now_s
    elif victim.killed_s is None:
        if now_s >= victim.registered_s + victim.life_s and having == listed.keys():
            victim.killed_s = time.monotonic()
            victim.program.kill()
    else:
        for side in listed.keys() - having:
            victim.listed_for_s.setdefault(side, now_s - victim.killed_s)


def _has_registered(program: Program) -> bool:
    program.assert_running()
    return "registered" in program.output.splitlines()


def _listed(url: str) -> set[int]:
    """Return the ports of the instances that a caller would use."""
    reply = ask(url, "/eureka/apps", headers={"Accept": "application/json"})
    if reply.status != 200:
        raise RuntimeError(f"{url} answered {reply.status}: {reply.body!r}")
    return {
        instance["port"]["$"]
        for app in msgspec.json.decode(reply.body)["applications"]["application"]
        for instance in app["instance"]
        if instance["status"] == "UP"
    }


def _is_evicting(url: str) -> bool:
    """Only Eureka's dashboard tells whether self-preservation is on."""
    found = _EVICTS.search(ask(url, "/").body)
    if found is None:
        raise RuntimeError("Eureka's dashboard does not say whether leases expire")
    return found[1] == b"true"


def _our_figures(size: Size, victims: list[_Victim], lost: int) -> tuple[Figure, ...]:
    ours = [one.listed_for_s[OURS] for one in victims]
    longest = f"the same, longest of {len(victims)} kills"
    return (
        figure(
            "living instances that are missing", [lost], "", floor=0, better="lower"
        ),
        figure("kill to the end of the listing, p50", ours, "s", better="lower"),
        figure(longest, [max(ours)], "s", floor=size.lease_s, better="lower"),
    )


def _theirs(victims: list[_Victim], preserved_s: float) -> tuple[Figure, ...]:
    theirs = [one.listed_for_s[THEIRS] for one in victims]
    return (
        figure("the same of Eureka, p50", theirs, "s", better="lower"),
        figure("Eureka's self-preservation was on", [preserved_s], "s", better="lower"),
    )
