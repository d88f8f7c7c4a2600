"""`registry dev` without its processes: environment, folder, and what it shows."""

import io
import shlex
import signal
import sys
from collections.abc import Sequence
from pathlib import Path

import pytest
from click.testing import CliRunner
from rich.console import Console

from bench.launchers.dev_ports import free_base
from registry.commands.failures import CommandFailed
from registry.commands.get_started.dev import dev
from registry.commands.get_started.dev.clients import shell_lines
from registry.commands.get_started.dev.cluster import (
    LOG_BYTES_KEPT,
    NODE_IDS,
    DevDirectory,
    DevReplica,
    MemberState,
    child_environment,
    plan,
    serve_command,
)
from registry.commands.get_started.dev.view import (
    RESTART,
    DevView,
    LogTail,
    example_lines,
    headline,
    is_ready,
    last_log_lines,
    leader_of,
)
from registry.config.load import load
from tests.support.fakes import cluster_documents

MEMBERS = plan(8100)
WRITE, READ = example_lines(MEMBERS)


def test_ports_are_those_of_the_documentation() -> None:
    assert [m.http_port for m in MEMBERS] == [8100, 8110, 8120]
    assert [m.raft_port for m in MEMBERS] == [8101, 8111, 8121]


def test_xds_is_served_only_on_request(tmp_path: Path) -> None:
    directory = DevDirectory(tmp_path, NODE_IDS)
    found = [
        child_environment(members[1], members, directory, {}).get(
            "SERVICE_REGISTRY_XDS_BIND"
        )
        for members in (MEMBERS, plan(8100, xds=True))
    ]

    assert found == [None, "127.0.0.1:8112"]


def test_xds_without_its_extra_is_refused_before_the_start(tmp_path, monkeypatch):
    monkeypatch.setitem(sys.modules, "envoy", None)

    done = CliRunner().invoke(dev, ["--xds", "--data-dir", str(tmp_path / "dev")])

    assert done.exit_code == 1
    assert "--xds needs the package extra grpc" in done.output
    assert "[server,grpc]" in done.output
    assert not (tmp_path / "dev").exists()


def test_replicas_get_a_valid_configuration_of_their_own(tmp_path: Path) -> None:
    directory = DevDirectory(tmp_path, NODE_IDS)
    outside = {
        "HOME": "/home/me", "HEALTH_CHECK_INTERVAL": "1",
        "SERVICE_REGISTRY_SINGLE": "1", "SERVICE_REGISTRY_RAFT_BIND": "0.0.0.0:1",
        "SERVICE_REGISTRY_LOG_LEVEL": "debug", "KUBERNETES_SERVICE_HOST": "10.0.0.1",
    }  # fmt: skip

    environ = child_environment(MEMBERS[1], MEMBERS, directory, outside)
    loaded = load(environ, directory=tmp_path)

    assert loaded.warnings == ()
    assert loaded.config.cluster.node_id == "b"
    assert loaded.config.cluster.advertise == "http://127.0.0.1:8110"
    assert loaded.config.cluster.raft_bind == ("127.0.0.1", 8111)
    assert loaded.config.cluster.data_dir == str(tmp_path / "b")
    assert loaded.config.log_level == "debug"
    assert loaded.config.connection_drain_seconds == 0
    assert loaded.config.health_check.interval_seconds == 1


def test_replicas_do_not_look_for_modules_in_the_current_folder(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    directory = DevDirectory(tmp_path, NODE_IDS)
    outside = {"PYTHONPATH": f":/usr/share/mine:.:{tmp_path}"}

    environ = child_environment(MEMBERS[1], MEMBERS, directory, outside)

    assert environ["PYTHONPATH"] == "/usr/share/mine"
    assert serve_command()[1:] == ("-P", "-m", "registry", "serve")


def test_fresh_removes_only_what_dev_made(tmp_path: Path) -> None:
    directory = DevDirectory(tmp_path / "dev", NODE_IDS)
    directory.open(fresh=False)
    (directory.data("a") / "journal").write_text("x")
    directory.log("a").write_text("x")
    (tmp_path / "dev" / "mine").write_text("x")
    directory.close()

    directory.open(fresh=False)
    assert (directory.data("a") / "journal").exists()
    directory.close()
    directory.open(fresh=True)

    assert list(directory.data("a").iterdir()) == []
    assert not directory.log("a").exists()
    assert (tmp_path / "dev" / "mine").exists()
    directory.close()


def test_folder_with_other_files_is_refused(tmp_path: Path) -> None:
    (tmp_path / "a").mkdir()
    (tmp_path / "a" / "precious").write_text("x")

    with pytest.raises(CommandFailed, match="holds something else"):
        DevDirectory(tmp_path, NODE_IDS).open(fresh=True)

    assert (tmp_path / "a" / "precious").exists()


def test_second_dev_cannot_use_the_same_folder(tmp_path: Path) -> None:
    first, second = (DevDirectory(tmp_path, NODE_IDS) for _ in range(2))
    first.open(fresh=False)

    with pytest.raises(CommandFailed, match="second one needs a --data-dir"):
        second.open(fresh=True)

    first.close()
    second.close()


def test_unusable_folder_gives_a_short_message(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("x")

    with pytest.raises(CommandFailed, match=r"file.*(File exists|Not a directory)"):
        DevDirectory(tmp_path / "file", NODE_IDS).open(fresh=False)


def test_settings_that_have_no_effect_are_named(tmp_path: Path) -> None:
    """Otherwise a person would take an open cluster for one with tokens."""
    (tmp_path / "other").write_text("")  # So it refuses the folder, and starts nothing.
    settings = {
        "SERVICE_REGISTRY_TOKENS_FILE": "tokens.toml",
        "SERVICE_REGISTRY_LOG_LEVEL": "debug",
        "SERVICE_REGISTRY_URL": "http://localhost:8200",
    }
    arguments = ["--data-dir", str(tmp_path), "--base-port", str(free_base())]
    said = CliRunner().invoke(dev, arguments, env=settings)

    assert "does not use SERVICE_REGISTRY_TOKENS_FILE;" in said.output


def test_long_log_is_set_aside_at_the_start(tmp_path: Path) -> None:
    directory = DevDirectory(tmp_path, NODE_IDS)
    directory.open(fresh=False)
    directory.log("a").write_bytes(b"x" * (LOG_BYTES_KEPT + 1))
    directory.close()
    directory.open(fresh=False)

    assert not directory.log("a").exists()
    directory.close()


def state(
    member: DevReplica, role: str = "", *, term: int = 1, exit_code: int | None = None
) -> MemberState:
    """Return the state of one member; without a role it does not answer yet."""
    status = cluster_documents.status(
        member.node_id, role=role, term=term, index=7, leader=None, members=()
    )
    return MemberState(member, 1, exit_code, status if role else None)


def states(*roles: str) -> tuple[MemberState, ...]:
    """Return the states of all three."""
    return tuple(state(m, role) for m, role in zip(MEMBERS, roles, strict=True))


def no_log(_node_id: str, _lines: int) -> list[str]:
    """Return the end of an empty log."""
    return []


def long_log(_node_id: str, lines: int) -> list[str]:
    """Return lines that are wider than any terminal."""
    return [f"line {i} " + "x" * 300 for i in range(20)][-lines:]


def shown(
    states: Sequence[MemberState], *, width: int = 80, height: int = 24
) -> list[str]:
    """Return the lines of the screen, as a terminal of that size gets them."""
    out = io.StringIO()
    view = DevView(states, (), Path("/data/dev"), long_log)
    Console(width=width, file=out).print(view.screen(width, height))
    lines = [line.rstrip() for line in out.getvalue().splitlines()]
    assert max(map(len, lines)) <= width
    return lines


def changes(
    before: Sequence[MemberState], now: Sequence[MemberState], log_tail: LogTail
) -> list[str]:
    """Return the lines for a pipe."""
    return DevView(now, before, Path("/data/dev"), log_tail).lines()


def test_the_leader_is_the_one_of_the_newest_term() -> None:
    a, b, c = MEMBERS
    seen = [state(a, "leader", term=1), state(b, "leader", term=2), state(c)]

    assert leader_of(seen) == "b"
    assert leader_of(states("follower", "", "")) is None


def test_ready_needs_a_leader_and_all_replicas() -> None:
    assert is_ready(states("leader", "follower", "follower"))
    assert not is_ready(states("leader", "follower", ""))
    assert headline(states("follower", "follower", "")).plain.startswith(
        "there is no leader"
    )
    assert (
        "not all replicas are ready" in headline(states("leader", "follower", "")).plain
    )


def test_in_a_pipe_each_change_is_a_line() -> None:
    starting = states("", "", "")
    ready = states("leader", "follower", "follower")

    assert len(changes((), starting, no_log)) == 4
    assert changes(starting, starting, no_log) == []
    lines = changes(starting, ready, no_log)
    assert "a (http://127.0.0.1:8100): leader in term 1" in lines
    assert any("curl 127.0.0.1:8100/register" in line for line in lines)
    assert changes(ready, ready, no_log) == []


def test_ended_replica_is_shown_with_the_end_of_its_log() -> None:
    log = [
        '{"timestamp": "t", "level": "error", "service": "s", "message": "Disk full",'
        ' "path": "/x"}',
        "ImportError: no\x1b[2J",
        "[5]",
    ]
    dead = state(MEMBERS[0], exit_code=1)
    alive = states("leader", "follower", "follower")

    assert last_log_lines(dead, lambda _id, _n: log, 5) == [
        "error: Disk full path=/x", r"ImportError: no\x1b[2J", "[5]",
    ]  # fmt: skip
    lines = changes(alive, (dead, *alive[1:]), lambda _id, _n: log)
    assert lines[0].endswith("exited (1)")
    assert "  error: Disk full path=/x" in lines


def test_log_of_a_killed_replica_is_not_taken_for_the_reason() -> None:
    killed = state(MEMBERS[0], exit_code=-signal.SIGKILL)
    alive = states("leader", "follower", "follower")
    now = (killed, *alive[1:])

    assert last_log_lines(killed, long_log, 5) == []
    assert changes(alive, now, long_log) == [
        "a (http://127.0.0.1:8100): exited (SIGKILL)"
    ]
    assert not any("line 19" in line for line in shown(now))


def test_the_screen_shows_every_member() -> None:
    text = "\n".join(shown(states("leader", "follower", ""), width=120))

    for words in ("http://127.0.0.1:8120", "leader", "starting", "127.0.0.1:8101"):
        assert words in text
    assert WRITE in text
    assert READ in text


@pytest.mark.parametrize("base_port", [8100, 65_000])
def test_commands_to_copy_fit_into_80_columns(base_port: int) -> None:
    members = plan(base_port)
    lines = shown([state(member, "follower") for member in members])

    assert set(example_lines(members)) <= set(lines)


def test_narrow_terminal_breaks_a_command_as_a_shell_does() -> None:
    lines = shown(states("leader", "follower", "follower"), width=60)
    first = next(i for i, line in enumerate(lines) if line.startswith("curl"))

    assert lines[first : first + 2] == shell_lines(WRITE, 60)
    joined = "".join(lines[first : first + 2]).replace("\\", "")
    assert shlex.split(joined) == shlex.split(WRITE)


@pytest.mark.parametrize(("width", "height"), [(80, 24), (120, 40), (60, 24), (80, 16)])
def test_logs_of_ended_replicas_hide_nothing_else(width: int, height: int) -> None:
    dead = [state(member, exit_code=1) for member in MEMBERS[:2]]
    lines = shown([*dead, state(MEMBERS[2], "follower")], width=width, height=height)

    assert len(lines) <= height
    assert "2 of 3 are down: no writes until one is back" in lines
    assert RESTART in lines
    assert "data and logs: /data/dev" in lines
    assert any(line.startswith("curl 127.0.0.1:8120/register") for line in lines)
    assert "curl 127.0.0.1:8100/services/web" in lines
    room_for_all = height >= 24
    assert sum("line 19" in line for line in lines) == (2 if room_for_all else 0)
    assert sum("line 18" in line for line in lines) == (2 if room_for_all else 0)
    assert not any("line 17" in line for line in lines)


def test_narrow_terminal_drops_columns_but_breaks_no_address() -> None:
    dead = state(plan(65_000)[0], exit_code=-signal.SIGKILL)
    living = [state(member, "follower") for member in plan(65_000)[1:]]
    wide, narrow = (shown([dead, *living], width=width) for width in (100, 60))

    assert any("127.0.0.1:65001" in line for line in wide)
    assert not any("raft" in line or "127.0.0.1:65001" in line for line in narrow)
    for port in (65_000, 65_010, 65_020):
        assert any(f" http://127.0.0.1:{port}" in line for line in narrow)


def test_lost_majority_is_reported_once_in_a_pipe() -> None:
    alive = states("leader", "follower", "follower")
    one = (state(MEMBERS[0], exit_code=1), *alive[1:])
    two = (*one[:1], state(MEMBERS[1], exit_code=1), *alive[2:])
    told = "2 of 3 are down: no writes until one is back"

    assert told not in changes(alive, one, no_log)
    assert changes(one, two, no_log)[-2:] == [told, RESTART]
    assert changes(two, two, no_log) == []


def test_read_replicas_count_for_no_majority() -> None:
    replicas = plan(8100, 4)
    members = states("leader", "follower", "follower")
    dead_readers = [state(one, exit_code=1) for one in replicas[3:]]
    dead_members = [state(one, exit_code=1) for one in MEMBERS[:2]]
    alive = [state(one, "follower") for one in replicas[2:]]

    assert headline([*members, *dead_readers]).plain.startswith("a leads")
    assert headline([*dead_members, *alive]).plain.startswith("2 of 3 are down")
