"""`registry dev --demo` without its processes: folder, keys, actions and view."""

import io
import os
import socket
import termios
from collections.abc import Iterable, Iterator
from dataclasses import replace
from pathlib import Path

import pytest
from rich.console import Console

from registry.commands.failures import CommandFailed
from registry.commands.get_started.dev.clients import ClientSetup
from registry.commands.get_started.dev.cluster import (
    DEMO_MARKER,
    NODE_IDS,
    DevCluster,
    DevDirectory,
    MemberState,
    plan,
)
from registry.commands.get_started.dev.credentials import Credentials
from registry.commands.get_started.dev.demo import layout
from registry.commands.get_started.dev.demo.actions import (
    KEYS,
    Demo,
    Message,
    outcome_in,
)
from registry.commands.get_started.dev.demo.keyboard import Keyboard
from registry.commands.get_started.dev.demo.processes import Running
from registry.commands.get_started.dev.demo.programs import DemoHosts
from registry.commands.get_started.dev.demo.survey import Row, Survey
from registry.commands.get_started.dev.demo.view import (
    Calls,
    DemoView,
    Moment,
    RecentCalls,
)
from tests.support.pages import block_with

MEMBERS = plan(8100)
ROLLED_BACK = (
    "catalog 1.5.0 is rolled back: it does worse than the others: 35.7 % of 28 calls"
    " failed; of the others' calls 0 %"
)


def test_demo_refuses_the_folder_of_a_plain_cluster(tmp_path: Path) -> None:
    plain = DevDirectory(tmp_path, NODE_IDS)
    plain.open(fresh=False)
    (plain.data("a") / "journal").write_text("x")
    plain.close()

    with pytest.raises(CommandFailed, match="holds the data of `registry dev`;"):
        DevDirectory(tmp_path, NODE_IDS, DEMO_MARKER).open(fresh=True)

    assert (plain.data("a") / "journal").exists()


async def test_hosts_are_names_where_only_one_loopback_address_exists(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def refuse(*_: object) -> None:
        raise OSError("Can't assign requested address")

    with monkeypatch.context() as as_on_macos:
        as_on_macos.setattr(socket.socket, "bind", refuse)
        hosts = layout.choose_hosts()

    assert len(set(hosts)) == 3
    for host in hosts:
        assert [one["host"] for one in await DemoHosts().resolve(host)] == ["127.0.0.1"]


def test_pipe_gives_keys_and_its_end_is_no_key() -> None:
    reading, writing = os.pipe()
    os.write(writing, b"i\nx h\n")
    os.close(writing)

    with Keyboard("ihq", reading) as keyboard:
        assert [keyboard.read(0) for _ in range(3)] == ["ih", "", ""]
    os.close(reading)


@pytest.fixture
def terminal() -> Iterator[tuple[int, int]]:
    ends = os.openpty()
    yield ends
    for end in ends:
        os.close(end)


def test_terminal_needs_no_enter_and_ignores_pasted_commands(
    terminal: tuple[int, int],
) -> None:
    user, program = terminal
    before = termios.tcgetattr(program)

    with Keyboard("ihq", program) as keyboard:
        keyboard.read(0)
        os.write(user, b"registry why shop")
        assert keyboard.read(5) == ""
        os.write(user, b"h")
        assert keyboard.read(5) == "h"

    assert termios.tcgetattr(program) == before


class FakeProcesses:
    def __init__(self) -> None:
        self.alive = set(layout.instances(layout.choose_hosts()))

    def is_running(self, program: layout.Program) -> bool:
        return program in self.alive

    def kill(self, programs: Iterable[layout.Program]) -> None:
        self.alive -= set(programs)


@pytest.mark.parametrize(
    ("key", "first", "last"),
    [
        ("i", "Callers retry at the others", "shop has no instance left."),
        ("h", "payments has no other", "All hosts are down."),
    ],
)
def test_repeated_key_kills_until_nothing_is_left(
    key: str, first: str, last: str, tmp_path: Path
) -> None:
    cluster = DevCluster(MEMBERS, DevDirectory(tmp_path, NODE_IDS))
    demo = Demo(cluster, FakeProcesses(), tmp_path)

    messages = [message for _ in range(4) for message in KEYS[key].action(demo)]

    assert first in messages[0].event
    assert messages[3].event == last
    assert max(len(line) for message in messages for line in message) <= 80


def test_outcome_of_a_release_is_the_commands_own_verdict() -> None:
    progress = " 0:04  step 1 of 2, 25 %: 16 calls\n"

    assert outcome_in(f"{progress}Error: {ROLLED_BACK}\n  a hint\n") == ROLLED_BACK
    assert outcome_in(f"{progress}catalog is promoted\n") == "catalog is promoted"


def test_only_the_calls_of_the_last_seconds_count() -> None:
    recent = RecentCalls()
    seen = [recent.add(Running({}, 20 * s, min(s, 2)), s) for s in range(9)]

    assert seen[2] == Calls(40, 2)
    assert seen[8] == Calls(100, 0)


def moment(*, exited: str = "") -> Moment:
    replicas = [
        MemberState(m, 1, -9 if m.node_id == exited else None, None) for m in MEMBERS
    ]
    shop = Survey(dict.fromkeys(layout.SERVICES, Row("degraded", 1, "long " * 40)))
    message = Message(ROLLED_BACK, "See: registry canary catalog")
    return Moment(replicas, shop, Calls(90, 10), message, is_open=True)


def view(now: Moment, before: Moment, folder: str = "/demo") -> DemoView:
    setup = ClientSetup.of(MEMBERS, Credentials(Path(folder, "secure")))
    return DemoView(now, before, setup, Path(folder, "env"), lambda *_: [])


@pytest.mark.parametrize("folder", ["/demo", "/var/folders" * 8])
def test_screen_fits_into_80_by_24(folder: str) -> None:
    out = io.StringIO()
    screen = view(moment(exited="a"), Moment(), folder).screen(80, 24)
    Console(width=80, file=out).print(screen)
    lines = [line.rstrip() for line in out.getvalue().splitlines()]

    assert len(lines) < 24
    assert "console: http://127.0.0.1:8110" in lines
    assert "customers  90 succeeded, 10 failed in the last 5 s" in lines
    shown = block_with("text", "kill a host", "docs/getting-started/try-it.md")
    assert {line for line in shown.splitlines() if "kill a" in line} <= set(lines)


def test_in_a_pipe_only_changes_are_lines() -> None:
    before = moment()
    rows = {**before.shop.rows, "payments": Row("down", 0, "it was lost")}
    now = replace(before, shop=Survey(rows), calls=Calls(80, 20), news=[Message("Hit")])

    assert view(before, before).lines() == []
    assert view(now, before).lines() == [
        "payments is down: 0 listed; it was lost",
        "Hit",
    ]
