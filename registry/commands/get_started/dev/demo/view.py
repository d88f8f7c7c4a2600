"""What the demo shows. It fits into a terminal of 80 by 24."""

from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from rich.console import Group, RenderableType
from rich.text import Text

from registry.commands.get_started.dev.clients import (
    LOGIN,
    ClientSetup,
    shell_lines,
    shell_word,
)
from registry.commands.get_started.dev.cluster import MemberState
from registry.commands.get_started.dev.demo.actions import KEYS, QUIT, Message
from registry.commands.get_started.dev.demo.layout import SERVICES
from registry.commands.get_started.dev.demo.processes import Running
from registry.commands.get_started.dev.demo.survey import Survey
from registry.commands.get_started.dev.view import (
    LogTail,
    changed_members,
    headline,
    height_of,
)
from registry.commands.look.states import COLOURS
from registry.commands.printing.output import plain

TITLE = "service-registry, a demo shop on three replicas   "
RECENT_S = 5
MEANINGS = {key: one.meaning for key, one in KEYS.items()} | {QUIT: "quit"}
# The layout of the legend that explains the keyboard shortcuts. Each string is one
# column of the legend, and each letter is one shortcut.
KEY_COLUMNS = ("ihs", "le", "br")


class Calls(NamedTuple):
    """Counts of the customers' requests in the last few seconds."""

    succeeded: int = 0
    failed: int = 0

    @property
    def text(self) -> str:
        counts = f"{self.succeeded} succeeded, {self.failed} failed"
        return f"{counts} in the last {RECENT_S} s"

    @property
    def colour(self) -> str:
        return "red" if self.failed else "green" if self.succeeded else ""


class RecentCalls:
    """Turns running totals into the counts of the last RECENT_S seconds."""

    def __init__(self) -> None:
        self._totals: deque[tuple[float, Running]] = deque()

    def add(self, totals: Running, now_s: float) -> Calls:
        self._totals.append((now_s, totals))
        while len(self._totals) > 2 and self._totals[1][0] <= now_s - RECENT_S:
            self._totals.popleft()
        _, first = self._totals[0]
        return Calls(totals.succeeded - first.succeeded, totals.failed - first.failed)


@dataclass(frozen=True, slots=True)
class Moment:
    """The state of the demo at one poll."""

    replicas: Sequence[MemberState] = ()
    shop: Survey = field(default_factory=Survey)
    calls: Calls = field(default_factory=Calls)
    # The latest message, and all messages since the previous poll.
    message: Message = field(default_factory=lambda: Message(""))
    news: Sequence[Message] = ()
    is_open: bool = False

    @property
    def console(self) -> str:
        """The console's URL, at a running replica if there is one."""
        running_first = sorted(self.replicas, key=lambda s: s.exit_code is not None)
        return running_first[0].member.url if running_first else ""


@dataclass(frozen=True, slots=True)
class DemoView:
    """The demo now, and at the previous poll."""

    now: Moment
    before: Moment
    setup: ClientSetup
    # A file with the shell commands that set a client's environment variables
    # (``setup``). The commands are in a file because they do not fit on the screen.
    settings_file: Path
    log_tail: LogTail

    def screen(self, width: int, height: int) -> RenderableType:
        """Draw the demo. Blank lines are left out if the terminal is too short."""
        now = self.now
        event, advice = now.message
        sections = [
            [_line((TITLE, "bold"), (QUIT, "bold cyan"), " quits")],
            self._services(),
            [
                _line("customers  ", (now.calls.text, now.calls.colour)),
                _line("registry   ", _replicas(now.replicas)),
            ],
            _keys(),
            [Text(plain(event), "bold"), Text(advice, "cyan")],
            self._access_lines(width),
        ]
        # Count the lines that are left for blank lines between the sections. Subtract 1
        # for the line that holds the cursor.
        spare = height - 1 - sum(height_of(Group(*one), width) for one in sections)
        lines: list[Text] = []
        for later, section in zip(range(len(sections))[::-1], sections, strict=True):
            lines += [*section, *[Text("")] * (0 < later <= spare)]
        return Group(*lines)

    def lines(self) -> list[str]:
        """Return lines about what has changed since the previous poll."""
        now, before = self.now, self.before
        lines = [] if before.replicas else [f"logs: {self.settings_file.parent}"]
        lines += changed_members(now.replicas, before.replicas, self.log_tail)
        if before.is_open:
            lines += self._changes()
        elif now.is_open:
            lines += self._introduction()
        for event, advice in now.news:
            lines += [event, f"  {advice}"] if advice else [event]
        return lines

    def _introduction(self) -> list[str]:
        commands, console = self.setup.exports(), self.now.console
        if self.setup.is_secure:
            commands.append(self.setup.curl(f"{console}/services"))
        return [
            *map(self._service_line, SERVICES),
            "ready, type a key and Enter:",
            *(f"  {key}  {meaning}" for key, meaning in MEANINGS.items()),
            "in another terminal:",
            *(f"  {line}" for line in commands),
            f"console: {console}",
            *[f"  {LOGIN}"] * self.setup.is_secure,
        ]

    def _changes(self) -> list[str]:
        now, before = self.now, self.before
        lines = [
            self._service_line(name)
            for name in now.shop.rows
            if now.shop.row(name)[:2] != before.shop.row(name)[:2]
        ]
        if now.calls.colour != before.calls.colour:
            lines.append(f"customers: {now.calls.text}")
        if now.console != before.console:
            lines.append(f"console: {now.console}")
        return lines

    def _service_line(self, name: str) -> str:
        state, listed, note = self.now.shop.row(name)
        return f"{name} is {state}: {plain(listed)} listed{note and f'; {note}'}"

    def _services(self) -> list[Text]:
        lines = [_line((f"{'service':11}{'state':10}listed", "bold"))]
        for name in SERVICES:
            state, listed, note = self.now.shop.row(name)
            coloured = (f"{state:10}", COLOURS.get(state, "dim"))
            rest = f"{plain(listed):8}{note and plain(note)}"
            lines.append(_line(f"{name:11}", coloured, rest))
        return lines

    def _access_lines(self, width: int) -> list[Text]:
        command = f"source {shell_word(self.settings_file)}"
        label = "in another terminal, first: "
        if len(label + command) <= width:
            shell = [Text.assemble(label, (command, "cyan"))]
        else:
            parts = shell_lines(command, width)
            shell = [
                Text(label),
                *(Text(one, "cyan", overflow="fold") for one in parts),
            ]
        login = [Text(f"  {LOGIN}")] * self.setup.is_secure
        return [*shell, Text(f"console: {self.now.console}"), *login]


def _line(*parts: str | Text | tuple[str, str]) -> Text:
    return Text.assemble(*parts, no_wrap=True, overflow="ellipsis")


def _replicas(states: Sequence[MemberState]) -> Text:
    phases = ", ".join(f"{state.member.node_id} {state.phase}" for state in states)
    return Text(phases, headline(states).style)


def _keys() -> list[Text]:
    lines = [_line() for _ in KEY_COLUMNS[0]]
    for column in KEY_COLUMNS:
        width = max(len(MEANINGS[key]) for key in column)
        gap = "" if column == KEY_COLUMNS[0] else "   "
        for line, key in zip(lines, column, strict=False):
            line.append(gap + key, "bold cyan").append(f" {MEANINGS[key]:{width}}")
    return lines
