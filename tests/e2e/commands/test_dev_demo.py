"""`registry dev --demo` and `--secure`, through the real command."""

import os
import re
import signal
import subprocess
import termios
from pathlib import Path

import pytest

from bench.launchers.demo import demo, demo_environment, processes_of
from bench.launchers.dev import COMMAND, dev
from bench.launchers.dev_ports import free_base
from bench.launchers.http import ask
from bench.launchers.waiting import wait_until
from tests.support.machine.installed import install
from tests.support.pages import Shell, block_with
from tests.support.processes.terminal import in_terminal

pytestmark = [pytest.mark.e2e, pytest.mark.before_release]

PAGE = "docs/getting-started/try-it.md"


def pasted(output: str, beginning: str) -> str:
    """Return the printed commands that begin so, as a script."""
    return "".join(re.findall(rf"^  ({beginning} .*\n)", output, re.MULTILINE))


def test_secure_demo_serves_customers_and_leaves_nothing_at_q(tmp_path: Path) -> None:
    data = tmp_path / "demo"
    with demo(data, "--secure") as running:
        running.wait_for("succeeded, 0 failed")
        said = Shell(tmp_path).run(
            pasted(running.output, "export") + pasted(running.output, "curl")
        )
        running.press("q")

        assert running.process.wait(30.0) == 0
        assert processes_of(data) == []
    assert '"payments"' in said
    assert running.output.count(" is healthy: ") == 7
    assert (data / "secure/admin.token").read_text().strip() not in running.output
    assert not (data / "a").exists()


def test_each_key_does_what_it_says(tmp_path: Path) -> None:
    data, shell = tmp_path / "demo", Shell(tmp_path)

    def typed(command: str) -> str:
        return shell.run(f"source {data}/env; {command} 2>&1")

    with demo(data, "--secure", "--dns", "--xds") as running:
        assert typed("registry doctor").startswith("all is well")
        assert "2.1.0 gets 10 % of the calls" in typed("registry canary shop")
        assert "adaptive" in typed("registry policy shop")

        running.press("b", "1.5.0 is rolled back: it does worse than the others")
        running.press("i", "Killed shop", "shop is degraded: 2 listed")
        assert "no heartbeat for 6 s" in typed("registry why shop")
        running.press("e", "Killed the leader of ledger", "leads ledger now")
        running.press("h", "Killed the host", "payments is down")
        assert "callers: checkout" in typed(
            block_with("bash", "why payments", PAGE).strip()
        )
        running.press("l", "exited (SIGKILL)", "has taken over")
        running.press("l", "One replica alone takes no writes")
        running.press("r", "Everything is back")

        assert "3 of 3 replicas answer" in typed("(registry doctor || true)")
        wait_until(
            lambda: running.output.rpartition("customers: ")[2].split()[2] == "0",
            "customers without failures",
        )


def test_one_command_finds_the_service_that_hangs(tmp_path: Path) -> None:
    data, shell = tmp_path / "demo", Shell(tmp_path)

    def typed(command: str, *, has_stderr: bool = True) -> str:
        errors = "&1" if has_stderr else "/dev/null"
        return shell.run(f"source {data}/env; {command} 2>{errors}")

    with demo(data, "--secure") as running:
        running.wait_for("succeeded, 0 failed")
        running.press("s", "stock hangs", "web is degraded")

        found = "web probably fails because stock hangs"
        wait_until(
            lambda: typed("registry why web").startswith(found), found, deadline_s=60
        )
        assert "because stock hangs" in typed("registry doctor").splitlines()[0]
        assert "because" not in typed("registry why web", has_stderr=False)
        running.press("r", "Everything is back", "succeeded, 0 failed")


@pytest.mark.parametrize("ending", ["q", "\x03", signal.SIGTERM])
def test_terminal_takes_single_keys_and_is_restored(
    tmp_path: Path, ending: str | signal.Signals
) -> None:
    data = tmp_path / "demo"
    command = [*COMMAND, "--demo", f"--base-port={free_base()}", f"--data-dir={data}"]
    # The shell keeps the terminal open after the demo, and then waits for a line.
    script = [
        "bash",
        "-c",
        'trap : INT; "$@"; echo "exit code $?"; read',
        "-",
        *command,
    ]
    environ = demo_environment(data) | {"TERM": "xterm"}
    with in_terminal(script, environ=environ, columns=80) as terminal:
        terminal.read_until("The shop is open")
        terminal.press("i")
        terminal.read_until("Killed shop")
        if isinstance(ending, str):
            terminal.press(ending)
        else:
            children = ["pgrep", "-P", str(terminal.process.pid)]
            os.kill(int(subprocess.check_output(children)), ending)
        terminal.read_until("exit code 0")

        with open(
            f"/proc/{terminal.process.pid}/fd/0", "rb", opener=_no_control
        ) as tty:
            modes = termios.tcgetattr(tty)[3]
        assert modes & termios.ECHO
        assert modes & termios.ICANON
        assert processes_of(data) == [terminal.process.pid]


def _no_control(path: str, flags: int) -> int:
    return os.open(path, flags | os.O_NOCTTY)


@pytest.mark.xdist_group("installed")
def test_demo_runs_from_a_wheel_and_outlasts_its_input(
    wheel: Path, tmp_path: Path
) -> None:
    registry = str(install(str(wheel), tmp_path, extra="server") / "registry")
    (folder := tmp_path / "elsewhere").mkdir()
    (folder / "json.py").write_text("raise SystemExit('the wrong file')")
    with demo(tmp_path / "demo", command=(registry, "dev"), folder=folder) as running:
        running.press("b")
        running.process.stdin.close()

        running.wait_for("is rolled back: it does worse")


def test_catalog_and_token_outlast_switches_between_secure_and_open(
    tmp_path: Path,
) -> None:
    base, data, shell = free_base(), tmp_path / "dev", Shell(tmp_path)
    with dev(base, data, "--secure") as process:
        exports = pasted(data.with_suffix(".out").read_text(), "export")
        token = (data / "secure/admin.token").read_text()
        shell.run(f"{exports}registry register web 127.0.0.1 80 --ttl 0")
        no_token = f"{exports}unset SERVICE_REGISTRY_TOKEN_FILE\n"
        assert "token" in shell.run(f"{no_token}registry services 2>&1 && exit 1; :")
        process.terminate()
        process.wait(30.0)
    with dev(base, data):
        assert "was used with --secure" in data.with_suffix(".out").read_text()
        assert ask(f"http://127.0.0.1:{base}", "/services/web")["instances"]
        assert "3 of 3" in shell.run(f"registry doctor --url 127.0.0.1:{base}")
    with dev(base, data, "--secure"):
        assert "127.0.0.1:80" in shell.run(f"{exports}registry services web")
        assert shell.run(f"{exports}registry doctor").startswith("all is well")
    with dev(base, data, "--secure", "--fresh"):
        assert "web" not in shell.run(f"{exports}registry services")
    assert (data / "secure/admin.token").read_text() == token
