"""The options of `registry dev`, and its main loop."""

import os
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from functools import partial
from importlib.util import find_spec
from pathlib import Path

import click

from registry.commands.arguments.options import Count
from registry.commands.failures import CommandFailed
from registry.commands.get_started.dev.clients import ClientSetup
from registry.commands.get_started.dev.cluster import (
    DEMO_MARKER,
    HOST,
    MARKER,
    POLL_TIMEOUT_S,
    PORT_STEP,
    READER_IDS,
    DevCluster,
    DevDirectory,
    DevReplica,
    MemberState,
    plan,
    taken_ports,
    unused_settings,
)
from registry.commands.get_started.dev.demo.loop import show_demo
from registry.commands.get_started.dev.view import DevView, ended
from registry.commands.look.states import Headlines
from registry.commands.printing.live_view import Frame, show
from registry.commands.printing.output import say
from registry.config.rules import state_directory
from registry.support.wording.extras import install_advice

REFRESH_S = 0.5
DEFAULT_BASE_PORT = 8100
LAST_BASE_PORT = 65_535 - 2 * PORT_STEP - 1
# If the ports are taken, we look for a free base port in steps of this size.
BASE_PORT_STEP = 100
MAX_BASE_PORTS_TRIED = 20
STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT)
OPEN_AGAIN = (
    "warning: this folder was used with --secure; without that option, every program"
    " on this machine can read and change its catalog"
)


@click.command()
@click.option(
    "--demo",
    is_flag=True,
    help="Also run a small shop that you can break with keys. It has a catalog of its"
    " own, which is deleted at the end.",
)
@click.option(
    "--secure",
    is_flag=True,
    help="Use tokens and TLS. The files are made once, and stay in the data folder.",
)
@click.option("--fresh", is_flag=True, help="Begin with an empty catalog.")
@click.option(
    "--base-port",
    type=Count(1, LAST_BASE_PORT),
    default=DEFAULT_BASE_PORT,
    show_default=True,
    help="8100 means HTTP on 8100, 8110 and 8120, and Raft on 8101, 8111 and 8121.",
)
@click.option(
    "--data-dir",
    type=click.Path(path_type=Path, file_okay=False),
    help="Default: service-registry/dev in the XDG state folder; with --demo,"
    " service-registry/demo.",
)
@click.option("--xds", is_flag=True, help="Serve xDS over gRPC at each HTTP port +2.")
@click.option("--dns", is_flag=True, help="Serve DNS at each HTTP port +3.")
@click.option(
    "--read-replicas",
    "readers",
    type=Count(0, len(READER_IDS)),
    default=0,
    help="Also run this many read replicas, with HTTP on 8130, 8140 and so on.",
)
def dev(
    base_port: int, data_dir: Path | None, readers: int,
    *, demo: bool, secure: bool, fresh: bool, xds: bool, dns: bool,
) -> None:  # fmt: skip
    """Run three durable replicas on this machine until ctrl-C.

    \b
    Examples:
      registry dev --demo
      registry dev --secure
      registry dev --fresh --dns --base-port 8200
    """
    if unused := unused_settings(os.environ):
        text = f"the local cluster does not use {', '.join(unused)}"
        say(f"warning: {text}; `registry serve` takes all settings", err=True)
    if xds and not all(map(find_spec, ("grpc", "envoy"))):
        advice = install_advice("server,grpc")
        raise CommandFailed(f"--xds needs the package extra grpc. To add it, {advice}")
    members = plan(base_port, readers, xds=xds, dns=dns, secure=secure)
    if taken := taken_ports(members):
        option = f"--base-port {_free_base_port(base_port, readers, xds, dns)}"
        option += " --xds" * xds + " --dns" * dns
        option += " --demo" * demo + " --secure" * secure
        option += f" --read-replicas {readers}" * bool(readers)
        advice = f'choose others: make run ARGS="{option}" (registry dev {option})'
        lines = [f"the ports are not free; {advice}", *taken]
        raise CommandFailed("\n  ".join(lines))
    if xds:
        places = (f"{HOST}:{member.xds_port}" for member in members)
        say(f"xDS over gRPC: {', '.join(places)}")
    if dns:
        places = (f"{HOST}:{member.dns_port}" for member in members)
        say(f"DNS: {', '.join(places)}")
    with closing(_directory(data_dir, members, demo=demo)) as directory:
        directory.open(fresh=fresh or demo)
        all_ended = _run_in(directory, members, demo=demo, secure=secure)
    if all_ended:
        raise CommandFailed("all replicas have ended")


def _free_base_port(base_port: int, readers: int, xds: bool, dns: bool) -> int:
    """Return the next base port that is free."""
    bases = range(base_port + BASE_PORT_STEP, LAST_BASE_PORT, BASE_PORT_STEP)
    tried = bases[:MAX_BASE_PORTS_TRIED]
    free = (at for at in tried if not taken_ports(plan(at, readers, xds=xds, dns=dns)))
    return next(free, DEFAULT_BASE_PORT)


def _directory(
    given: Path | None, members: tuple[DevReplica, ...], *, demo: bool
) -> DevDirectory:
    try:
        path = given or state_directory(os.environ) / ("demo" if demo else "dev")
    except ValueError as error:
        raise CommandFailed(str(error)) from None
    node_ids = tuple(member.node_id for member in members)
    return DevDirectory(path.absolute(), node_ids, DEMO_MARKER if demo else MARKER)


def _run_in(
    directory: DevDirectory,
    members: tuple[DevReplica, ...],
    *,
    demo: bool,
    secure: bool,
) -> bool:
    credentials = directory.credentials
    if secure:
        credentials.prepare([member.certified_as for member in members])
    elif credentials.path.exists() and not demo:
        say(OPEN_AGAIN, err=True)
    cluster = DevCluster(members, directory)
    setup = ClientSetup.of(members, credentials if secure else None)
    if not (demo or secure):
        return run(cluster, directory)
    with setup.in_this_process():
        if not demo:
            return run(cluster, directory, setup)
        try:
            return _run(cluster, partial(show_demo, cluster, directory, setup))
        finally:
            directory.remove_catalog()


def run(
    cluster: DevCluster, directory: DevDirectory, secure: ClientSetup | None = None
) -> bool:
    """Start and show the cluster.

    Returns True if all replicas have exited, and False if a signal stopped the run.
    """
    return _run(cluster, lambda stop: show(_views(cluster, directory, secure, stop)))


def _run(cluster: DevCluster, watch: Callable[[threading.Event], None]) -> bool:
    with _stop_signals() as stop, cluster:
        watch(stop)
        if stop.is_set():
            say("stopping …")
            return False
    return True


@contextmanager
def _stop_signals() -> Iterator[threading.Event]:
    """Turn signals into an event; a second signal interrupts whatever is running."""
    received = threading.Event()

    def on_signal(_number: int, _frame: object) -> None:
        if received.is_set():
            raise KeyboardInterrupt
        received.set()

    former = {number: signal.signal(number, on_signal) for number in STOP_SIGNALS}
    try:
        yield received
    finally:
        for number, handler in former.items():
            signal.signal(number, handler)


def _views(
    cluster: DevCluster,
    directory: DevDirectory,
    secure: ClientSetup | None,
    stop: threading.Event,
) -> Iterator[Frame]:
    """Poll the cluster until a signal arrives or all replicas have exited."""
    before: tuple[MemberState, ...] = ()
    headlines = Headlines(POLL_TIMEOUT_S)
    while not stop.is_set():
        now = cluster.states()
        leaders = [state.member.url for state in now if state.phase == "leader"]
        services = headlines.ask(leaders)
        yield DevView(now, before, directory.path, directory.log_tail, services, secure)
        if len(ended(now)) == len(now):
            return
        before = now
        stop.wait(REFRESH_S)
