"""What `registry dev` shows: the replicas, and commands to copy."""

import io
import json
import signal
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from rich.console import Console, Group, RenderableType
from rich.table import Table
from rich.text import Text

from registry.commands.get_started.dev.clients import LOGIN, ClientSetup, shell_lines
from registry.commands.get_started.dev.cluster import (
    HOST,
    READ_REPLICA,
    DevReplica,
    MemberState,
)
from registry.commands.look.states import NO_HEADLINE, Headline
from registry.commands.printing.live_view import fitted_table
from registry.commands.printing.output import plain

COLUMNS = ("", "state", "term", "index", "http", "raft", "pid")
# The columns that are dropped, in this order, if the terminal is too narrow.
OPTIONAL_COLUMNS = ("raft", "pid", "index", "term")
LOG_LINES = 5
LOG_LINES_ON_SCREEN = 2
MAX_LOG_LINE_CHARS = 400
RESTART = "to restart the stopped replicas: ctrl-C, then start again"

LogTail = Callable[[str, int], list[str]]


@dataclass(frozen=True, slots=True)
class DevView:
    """The local cluster now, and at the previous poll."""

    now: Sequence[MemberState]
    before: Sequence[MemberState]
    data_dir: Path
    log_tail: LogTail
    services: Headline = NO_HEADLINE
    # The settings that a client needs with --secure; None without that option.
    secure: ClientSetup | None = None

    def screen(self, width: int, height: int) -> RenderableType:
        """Draw the state of the cluster, and example commands to copy.

        The commands are at the bottom, which the terminal cuts off if we draw too many
        lines. To keep them visible, the logs of exited replicas get only the lines that
        are left over.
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
        if ended(self.now):
            above.append(Text(RESTART, style="yellow", overflow="fold"))
        members = self._for_clients()
        commands = [
            part
            for line in self._commands(members)
            for part in shell_lines(line, width)
        ]
        below: list[RenderableType] = [
            Text(""),
            *(Text(line, style="cyan", overflow="fold") for line in commands),
            Text(f"in a browser: {members[0].url}", overflow="fold"),
            *(Text(line, overflow="fold") for line in self._login_lines()),
            Text(f"data and logs: {self.data_dir}", style="dim", overflow="fold"),
            Text("ctrl-C stops all", style="dim"),
        ]
        free_lines = height - sum(height_of(part, width) for part in above + below)
        return Group(*above, *self._ended_logs(free_lines), *below)

    def lines(self) -> list[str]:
        """Return lines about what has changed since the previous poll."""
        lines = [] if self.before else [f"data and logs: {self.data_dir}"]
        lines += changed_members(self.now, self.before, self.log_tail)
        down = len(ended(voters(self.now)))
        if down > max(len(voters(self.now)) // 2, len(ended(voters(self.before)))):
            lines += [headline(self.now).plain, RESTART]
        if is_ready(self.now) and not is_ready(self.before):
            lines.append(f"ready, {leader_of(self.now)} leads; try:")
            members = self._for_clients()
            lines += [f"  {line}" for line in self._commands(members)]
            lines.append(f"or open {members[0].url} in a browser")
            lines += self._login_lines()
        return lines

    def _for_clients(self) -> list[DevReplica]:
        """Sort the replicas for the example commands, with the running replicas first.

        Among the running replicas, read replicas come first.
        """
        ordered = sorted(
            self.now, key=lambda s: (s.exit_code is not None, not s.member.is_reader)
        )
        return [state.member for state in ordered]

    def _commands(self, members: Sequence[DevReplica]) -> list[str]:
        if self.secure is None:
            return example_lines(members)
        curl = self.secure.curl(f"{members[0].url}/services")
        return [*self.secure.exports(), curl, *_dns_lines(members[0])]

    def _login_lines(self) -> list[str]:
        return [] if self.secure is None else [f"  {LOGIN}"]

    def _ended_logs(self, free_lines: int) -> list[RenderableType]:
        """Draw a title and the last log lines for each replica that has exited."""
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


def changed_members(
    now: Sequence[MemberState], before: Sequence[MemberState], log_tail: LogTail
) -> list[str]:
    """Return a line for each replica whose phase has changed.

    For a replica that has exited, add the end of its log.
    """
    lines = []
    old_phases = {s.member.node_id: s.phase for s in before}
    for state in now:
        node_id = state.member.node_id
        if state.phase == old_phases.get(node_id):
            continue
        term = f" in term {state.status.term}" if state.status else ""
        lines.append(f"{node_id} ({state.member.url}): {state.phase}{term}")
        lines += [f"  {line}" for line in last_log_lines(state, log_tail)]
    return lines


def leader_of(states: Sequence[MemberState]) -> str | None:
    """Return the leader of the newest term; None if no replica leads."""
    leaders = [
        (state.status.term, state.member.node_id)
        for state in states
        if state.status is not None and state.status.role == "leader"
    ]
    return max(leaders)[1] if leaders else None


def is_ready(states: Sequence[MemberState]) -> bool:
    """True if there is a leader, and all replicas have caught up."""
    return leader_of(states) is not None and all(
        s.phase in ("leader", "follower", READ_REPLICA) for s in states
    )


def headline(states: Sequence[MemberState]) -> Text:
    """Summarize the state of the cluster in one line."""
    down, total = len(ended(voters(states))), len(voters(states))
    if down * 2 > total:
        text = f"{down} of {total} are down: no writes until one is back"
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
    # With TTL 0 the instance needs no heartbeats.
    body = "name=web&host=10.0.0.7&port=80&ttl_seconds=0"
    lines = [f"curl {write}/register -d '{body}'", f"curl {read}/services/web"]
    return [*lines, *_dns_lines(members[1])]


def _dns_lines(member: DevReplica) -> list[str]:
    port = member.dns_port
    return [] if port is None else [f"dig @{HOST} -p {port} web.service.consul SRV"]


def last_log_lines(
    state: MemberState, log_tail: LogTail, lines: int = LOG_LINES
) -> list[str]:
    """Return the end of an exited replica's log, with JSON lines shortened.

    After SIGKILL, return nothing. Such a replica had no time to log why it ended, and
    readers would mistake its last log lines for the reason.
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
            state.member.raft_port and f"{HOST}:{state.member.raft_port}",
            state.pid,
        )
        for state in states
    ]
    table = fitted_table(COLUMNS, rows, width, optional=OPTIONAL_COLUMNS)
    table.columns[0].style = "bold"
    return table


def voters(states: Sequence[MemberState]) -> list[MemberState]:
    return [state for state in states if not state.member.is_reader]


def ended(states: Sequence[MemberState]) -> list[MemberState]:
    return [state for state in states if state.exit_code is not None]


def height_of(part: RenderableType, width: int) -> int:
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
    except ValueError, KeyError, TypeError, AttributeError, IndexError:
        pass
    return plain(line)[:MAX_LOG_LINE_CHARS]
