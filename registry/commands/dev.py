"""`registry dev`: a local cluster of three durable replicas, in one view."""

import io
import json
import os
import signal
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import click
from rich.console import Console, Group, RenderableType
from rich.table import Table
from rich.text import Text

from registry.commands.dev_cluster import (
    HOST,
    NODE_IDS,
    POLL_TIMEOUT_S,
    PORT_STEP,
    DevCluster,
    DevDirectory,
    DevReplica,
    MemberState,
    plan,
    taken_ports,
    unused_settings,
)
from registry.commands.failures import CommandFailed
from registry.commands.live_view import Frame, fitted_table, show
from registry.commands.output import plain, say
from registry.commands.states import NO_HEADLINE, Headline, Headlines
from registry.config.rules import state_directory

REFRESH_S = 0.5
DEFAULT_BASE_PORT = 8100
LAST_BASE_PORT = 65_535 - 2 * PORT_STEP - 1
# If the ports are taken, free ones are looked for in steps of this size.
BASE_PORT_STEP = 100
MAX_BASE_PORTS_TRIED = 20
STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)

COLUMNS = ("", "state", "term", "index", "http", "raft", "pid")
# Left out of a narrow terminal, in this order.
OPTIONAL_COLUMNS = ("raft", "pid", "index", "term")
LOG_LINES = 5
LOG_LINES_ON_SCREEN = 2
MAX_LOG_LINE_CHARS = 400
RESTART = "to restart the stopped replicas: ctrl-C, then start again"

LogTail = Callable[[str, int], list[str]]


@click.command()
@click.option("--fresh", is_flag=True, help="Begin with an empty catalog.")
@click.option(
    "--base-port",
    type=click.IntRange(1, LAST_BASE_PORT),
    default=DEFAULT_BASE_PORT,
    show_default=True,
    help="8100 means HTTP on 8100, 8110 and 8120, and Raft on 8101, 8111 and 8121.",
)
@click.option(
    "--data-dir",
    type=click.Path(path_type=Path, file_okay=False),
    help="Default: service-registry/dev in the XDG state folder.",
)
@click.option("--xds", is_flag=True, help="Serve xDS over gRPC at each HTTP port +2.")
@click.option("--dns", is_flag=True, help="Serve DNS at each HTTP port +3.")
def dev(
    fresh: bool, base_port: int, data_dir: Path | None, xds: bool, dns: bool
) -> None:
    """Run three durable replicas on this machine until ctrl-C."""
    if unused := unused_settings(os.environ):
        text = f"the local cluster does not use {', '.join(unused)}"
        say(f"warning: {text}; `registry serve` takes all settings", err=True)
    members = plan(base_port, xds=xds, dns=dns)
    taken = taken_ports(members)
    if taken:
        advice = _other_ports(base_port, xds, dns)
        lines = [f"the ports are not free; {advice}", *taken]
        raise CommandFailed("\n  ".join(lines))
    if xds:
        places = (f"{HOST}:{member.xds_port}" for member in members)
        say(f"xDS over gRPC: {', '.join(places)}")
    if dns:
        places = (f"{HOST}:{member.dns_port}" for member in members)
        say(f"DNS: {', '.join(places)}")
    try:
        path = data_dir or state_directory(os.environ) / "dev"
    except ValueError as error:
        raise CommandFailed(str(error)) from None
    directory = DevDirectory(path.absolute(), NODE_IDS)
    directory.open(fresh=fresh)
    try:
        all_ended = run(DevCluster(members, directory), directory)
    finally:
        directory.close()
    if all_ended:
        raise CommandFailed("all replicas have ended")


def _other_ports(base_port: int, xds: bool, dns: bool) -> str:
    """Say what to type instead, with the next base port that is free."""
    bases = range(base_port + BASE_PORT_STEP, LAST_BASE_PORT, BASE_PORT_STEP)
    tried = bases[:MAX_BASE_PORTS_TRIED]
    free = (base for base in tried if not taken_ports(plan(base, xds=xds, dns=dns)))
    option = f"--base-port {next(free, DEFAULT_BASE_PORT)}"
    option += " --xds" * xds + " --dns" * dns
    return f'choose others: make run ARGS="{option}" (registry dev {option})'


def run(cluster: DevCluster, directory: DevDirectory) -> bool:
    """Start and show the cluster until a signal (False) or until all ended (True)."""
    with _stop_signals() as stop, cluster:
        show(_views(cluster, directory, stop))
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
    cluster: DevCluster, directory: DevDirectory, stop: threading.Event
) -> Iterator[Frame]:
    """Look at the cluster until a signal comes or all replicas have ended."""
    before: tuple[MemberState, ...] = ()
    headlines = Headlines(POLL_TIMEOUT_S)
    while not stop.is_set():
        now = cluster.states()
        leaders = [state.member.url for state in now if state.phase == "leader"]
        services = headlines.ask(leaders)
        yield DevView(now, before, directory.path, directory.log_tail, services)
        if len(_ended(now)) == len(now):
            return
        before = now
        stop.wait(REFRESH_S)


@dataclass(frozen=True, slots=True)
class DevView:
    """The local cluster now, and at the previous look."""

    now: Sequence[MemberState]
    before: Sequence[MemberState]
    data_dir: Path
    log_tail: LogTail
    services: Headline = NO_HEADLINE

    def screen(self, width: int, height: int) -> RenderableType:
        """Draw the cluster, and commands to copy.

        A terminal cuts off what does not fit at the bottom, where the commands are. So
        the logs of ended replicas get only the lines that are left over.
        """
        above: list[RenderableType] = [
            Text("service-registry, a local cluster of three", style="bold"),
            Text(""),
            _member_table(self.now, width),
            Text(""),
            headline(self.now),
        ]
        if self.services.text:
            above.append(Text(*self.services, no_wrap=True, overflow="ellipsis"))
        if _ended(self.now):
            above.append(Text(RESTART, style="yellow", overflow="fold"))
        # A copied command must go to a replica that can answer.
        running_first = sorted(self.now, key=lambda state: state.exit_code is not None)
        members = [state.member for state in running_first]
        commands = [
            part for line in example_lines(members) for part in shell_lines(line, width)
        ]
        below: list[RenderableType] = [
            Text(""),
            *(Text(line, style="cyan", overflow="fold") for line in commands),
            Text(f"in a browser: {members[0].url}", overflow="fold"),
            Text(f"data and logs: {self.data_dir}", style="dim", overflow="fold"),
            Text("ctrl-C stops all", style="dim"),
        ]
        free_lines = height - sum(_height(part, width) for part in above + below)
        return Group(*above, *self._ended_logs(free_lines), *below)

    def lines(self) -> list[str]:
        """Return what has changed."""
        lines = [] if self.before else [f"data and logs: {self.data_dir}"]
        old_phases = {s.member.node_id: s.phase for s in self.before}
        for state in self.now:
            node_id = state.member.node_id
            if state.phase == old_phases.get(node_id):
                continue
            term = f" in term {state.status.term}" if state.status else ""
            lines.append(f"{node_id} ({state.member.url}): {state.phase}{term}")
            lines += [f"  {line}" for line in last_log_lines(state, self.log_tail)]
        ended = len(_ended(self.now))
        if ended > max(len(self.now) // 2, len(_ended(self.before))):
            lines += [headline(self.now).plain, RESTART]
        if is_ready(self.now) and not is_ready(self.before):
            lines.append(f"ready, {leader_of(self.now)} leads; try:")
            members = [state.member for state in self.now]
            lines += [f"  {line}" for line in example_lines(members)]
            lines.append(f"or open {members[0].url} in a browser")
        return lines

    def _ended_logs(self, free_lines: int) -> list[RenderableType]:
        """Draw a title and some lines for each ended replica."""
        logs = [
            (state, lines)
            for state in self.now
            if (lines := last_log_lines(state, self.log_tail, LOG_LINES_ON_SCREEN))
        ]
        lines_each = min(free_lines // max(len(logs), 1) - 1, LOG_LINES_ON_SCREEN)
        if lines_each < 1:
            return []
        parts: list[RenderableType] = []
        for state, lines in logs:
            parts.append(Text(f"{state.member.node_id} {state.phase}:", style="red"))
            parts += [
                Text(f"  {line}", no_wrap=True, overflow="ellipsis")
                for line in lines[-lines_each:]
            ]
        return parts


def leader_of(states: Sequence[MemberState]) -> str | None:
    """Return the leader of the newest term; None if no replica leads."""
    leaders = [
        (state.status.term, state.member.node_id)
        for state in states
        if state.status is not None and state.status.role == "leader"
    ]
    return max(leaders)[1] if leaders else None


def is_ready(states: Sequence[MemberState]) -> bool:
    """Tell if there is a leader, and all replicas have caught up."""
    return leader_of(states) is not None and all(
        s.phase in ("leader", "follower") for s in states
    )


def headline(states: Sequence[MemberState]) -> Text:
    """Summarize the state of the cluster in one line."""
    ended, total = len(_ended(states)), len(states)
    if ended * 2 > total:
        text = f"{ended} of {total} are down: no writes until one is back"
        return Text(text, style="red")
    leader = leader_of(states)
    if leader is None:
        return Text("there is no leader at the moment", style="yellow")
    if not is_ready(states):
        return Text(f"{leader} leads; not all replicas are ready", style="yellow")
    return Text(f"ready, {leader} leads", style="green")


def example_lines(members: Sequence[DevReplica]) -> list[str]:
    """Return commands to copy: write through one replica, read through another."""
    write, read = (member.url.removeprefix("http://") for member in members[:2])
    body = "name=web&host=10.0.0.7&port=80&ttl_seconds=0"  # It needs no heartbeats.
    lines = [f"curl {write}/register -d '{body}'", f"curl {read}/services/web"]
    if (port := members[1].dns_port) is not None:
        lines.append(f"dig @{HOST} -p {port} web.service.consul SRV")
    return lines


def shell_lines(line: str, width: int) -> list[str]:
    """Break a command that is too wide, so that it can still be copied."""
    command, option, rest = line.partition(" -d ")
    if len(line) <= width or not option:
        return [line]
    return [f"{command} \\", f"-d {rest}"]


def last_log_lines(
    state: MemberState, log_tail: LogTail, lines: int = LOG_LINES
) -> list[str]:
    """Return the end of an ended replica's log, JSON lines shortened.

    A replica that was killed had no time to log a reason. The last lines of its log are
    about something else, and would be taken for the reason.
    """
    if state.exit_code is None or state.exit_code == -signal.SIGKILL:
        return []
    return [_shorten(line) for line in log_tail(state.member.node_id, lines)]


def _member_table(states: Sequence[MemberState], width: int) -> Table:
    rows = [
        (
            state.member.node_id,
            state.phase,
            state.status and state.status.term,
            state.status and state.status.index,
            state.member.url,
            f"127.0.0.1:{state.member.raft_port}",
            state.pid,
        )
        for state in states
    ]
    table = fitted_table(COLUMNS, rows, width, optional=OPTIONAL_COLUMNS)
    table.columns[0].style = "bold"
    return table


def _ended(states: Sequence[MemberState]) -> list[MemberState]:
    return [state for state in states if state.exit_code is not None]


def _height(part: RenderableType, width: int) -> int:
    console = Console(width=width, file=io.StringIO())
    return len(console.render_lines(part, pad=False))


def _shorten(line: str) -> str:
    try:
        event = json.loads(line)
        fields = {
            key: value
            for key, value in event.items()
            if key not in ("timestamp", "level", "service", "message", "node_id")
        }
        text = f"{event['level']}: {event['message']}"
        if "exception" in fields:
            text += f": {str(fields.pop('exception')).strip().splitlines()[-1]}"
        rest = " ".join(f"{key}={value}" for key, value in fields.items())
        line = f"{text} {rest}".rstrip()
    except (ValueError, KeyError, TypeError, AttributeError, IndexError):
        pass
    return plain(line)[:MAX_LOG_LINE_CHARS]
