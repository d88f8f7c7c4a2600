"""`registry lock` as a process. Its output ends when its last grandchild has ended."""

import asyncio
import os
import shlex
import signal
import sys
from asyncio.subprocess import Process
from collections.abc import Iterator
from contextlib import AbstractAsyncContextManager, suppress
from pathlib import Path

import pytest

from bench.launchers.replica import environment
from tests.support.api.harness import Harness, running
from tests.support.api.tokens import TOKENS, gate_of
from tests.support.processes.signals import heard
from tests.support.processes.terminal import in_terminal
from tests.support.programs import line, program
from tests.support.until import until

pytestmark = pytest.mark.slow
long = pytest.mark.before_release

LOCK = (sys.executable, "-m", "registry", "lock", "job")
# `timeout` moves into a process group of its own.
STUBBORN = "trap '' TERM; timeout 900 sh -c 'echo running; sleep 900' & sleep 900"


@pytest.fixture(autouse=True)
def _handlers() -> Iterator[None]:
    with heard():
        yield


def locked(
    api: Harness, script: str, options: str = "", **settings: str
) -> AbstractAsyncContextManager[Process]:
    command = (*LOCK, *options.split(), "--", "sh", "-c", script)
    return program(*command, SERVICE_REGISTRY_URL=api.url, **settings)


async def result(process: Process) -> tuple[int, str]:
    output, _ = await process.communicate()
    return await process.wait(), output.decode()


async def state(api: Harness) -> object:
    return (await api.get("/locks/job")).json["state"]


async def take(api: Harness) -> object:
    answer = await api.request("PUT", "/locks/job/other", body={"holder": "host7"})
    return answer.json["fence"]


async def test_the_lock_lasts_until_a_background_child_has_ended() -> None:
    script = "sleep 900 & echo $SERVICE_REGISTRY_LOCK_NAME $SERVICE_REGISTRY_LOCK_FENCE"
    async with running() as api, locked(api, f"{script} $!; exit 9") as process:
        told, _, pid = (await line(process)).rpartition(" ")
        assert f"(pid {pid}). The lock job stays held" in await line(process)
        held = (await api.get("/locks/job")).json
        assert (told, held["state"]) == (f"job {held['fence']}", "held")

        process.terminate()

        assert await result(process) == (9, "")
        assert await state(api) == "free"


@pytest.mark.parametrize(
    ("option", "code"), [("", 75), pytest.param("-E 0", 0, marks=long)]
)
async def test_a_held_lock_gives_cron_nothing_to_mail(option: str, code: int) -> None:
    async with running() as api:
        await take(api)
        async with locked(api, "echo ran", f"--wait 0 {option}") as process:
            assert await result(process) == (code, "")


async def test_all_processes_die_with_a_killed_supervisor() -> None:
    async with running() as api, locked(api, STUBBORN) as process:
        assert await line(process) == "running"

        process.kill()

        assert await result(process) == (-signal.SIGKILL, "")


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has tripwires")
async def test_all_processes_die_if_the_watchdog_is_killed_too() -> None:
    async with running() as api, locked(api, STUBBORN) as process:
        assert await line(process) == "running"
        own = Path(f"/proc/{process.pid}")

        def armed_ends() -> int:
            with suppress(FileNotFoundError):
                flags = [one.read_text().split()[3] for one in own.glob("fdinfo/*")]
                return sum(bool(int(one, 8) & os.O_ASYNC) for one in flags)
            return 0

        await until(lambda: armed_ends() == 4)  # It has found the group of `timeout`.
        watchdog = int((own / f"task/{process.pid}/children").read_text().split()[0])
        os.kill(watchdog, signal.SIGSTOP)
        process.kill()
        os.kill(watchdog, signal.SIGKILL)

        assert await result(process) == (-signal.SIGKILL, "")


async def test_a_broken_lock_ends_the_command() -> None:
    script = "trap 'echo told; exit' TERM; echo running; sleep 900 & wait"
    async with running() as api, locked(api, script) as process:
        assert await line(process) == "running"
        fence = (await api.get("/locks/job")).json["fence"]

        await api.request("DELETE", f"/locks/job?fence={fence}")

        code, output = await result(process)
    assert code == 76
    assert "told\n" in output
    assert output.count("broken by an administrator") == 1


@long
async def test_a_delayed_lock_is_an_error_as_no_machine_runs_the_job() -> None:
    async with running() as api:
        await api.request("DELETE", f"/locks/job?fence={await take(api)}")
        async with locked(api, "echo ran", "--wait 0 -E 0") as process:
            code, output = await result(process)

    assert code == 1
    assert output.startswith("Error: the command was not run: ")


@long
async def test_hold_keeps_the_lock_after_the_command() -> None:
    async with running() as api, locked(api, "echo $$; exit 5", "--hold 1h") as process:
        command = Path("/proc", await line(process))
        async with locked(api, "echo again", "--wait 1") as second:
            assert await result(second) == (75, "")
        assert not await asyncio.to_thread(command.exists)

        process.terminate()

        assert await result(process) == (5, "")
        assert await state(api) == "free"


@long
async def test_a_killed_watchdog_is_replaced() -> None:
    async with running() as api, locked(api, STUBBORN) as process:
        assert await line(process) == "running"
        listing = Path(f"/proc/{process.pid}/task/{process.pid}/children")

        def children() -> list[str]:
            return listing.read_text().split()

        before = children()
        os.kill(int(before[0]), signal.SIGKILL)
        await until(lambda: not {*children()} <= {*before})
        process.kill()

        assert (await result(process))[0] == -signal.SIGKILL


@long
async def test_a_token_without_the_right_is_refused() -> None:
    token = TOKENS["guest"][0]
    async with (
        running(gate=gate_of("guest")) as api,
        locked(api, "echo ran", SERVICE_REGISTRY_TOKEN=token) as process,
    ):
        code, output = await result(process)
    assert (code, "not_permitted" in output) == (1, True)


@long
async def test_without_a_token_the_setting_is_named() -> None:
    async with running(gate=gate_of("guest")) as api, locked(api, "true") as process:
        _, output = await result(process)
    assert "set SERVICE_REGISTRY_TOKEN_FILE" in output


@long
@pytest.mark.parametrize("is_held", [False, True], ids=["unreachable", "cut off"])
async def test_without_replicas_the_command_does_not_run(*, is_held: bool) -> None:
    async with running() as api:
        if not is_held:
            await api.server.stop()
        async with locked(api, STUBBORN, "--wait 0 --ttl 5") as process:
            if is_held:
                assert await line(process) == "running"
                await api.server.stop()

            assert (await result(process))[0] == (76 if is_held else 3)


@long
async def test_a_command_that_cannot_start_releases_the_lock() -> None:
    async with running() as api:
        async with program(*LOCK, "--url", api.url, "--", "no-such") as process:
            assert await result(process) == (127, "registry: no-such: not found\n")
        assert await state(api) == "free"


@long
async def test_a_terminal_works() -> None:
    def use(url: str) -> None:
        lock = shlex.join((*LOCK, "--url", url, "--", "sh", "-c"))
        ask = shlex.quote('echo ask$((1+1)); read x; echo "got $x"; exec sleep 900')
        environ = environment({"PS1": "prompt$? ", "HISTFILE": ""})
        # Alone the command gets the terminal at once, in a pipeline when it reads.
        for rest in ("", "| cat"):
            with in_terminal(("bash", "--norc", "-i"), environ=environ) as terminal:
                terminal.press(f"{lock} {ask} {rest}\n")
                terminal.read_until("ask2")
                terminal.press("it\n")
                terminal.read_until("got it")
                # The SIGCONT that comes with the terminal may undo the first ctrl-Z.
                terminal.press_until("\x1a", "not suspended")
                terminal.press("\x03")
                terminal.read_until("prompt130" if not rest else "lost\n^C")

        loop = f"for i in 1 2; do {lock} {ask}; done; exit 9"
        with in_terminal(("bash", "-c", loop), environ=environ) as terminal:
            terminal.read_until("ask2")
            terminal.press("\x03")
            assert terminal.wait() == -signal.SIGINT

    async with running() as api:
        await asyncio.to_thread(use, api.url)
        assert await state(api) == "free"


@long
async def test_a_terminal_shows_the_holder_while_the_command_waits() -> None:
    def wait(url: str) -> int:
        command = (*LOCK, "--url", url, "--", "true")
        with in_terminal(command, environ=environment({})) as terminal:
            terminal.read_until("job is held by host7; waiting")
            terminal.process.terminate()
            return terminal.wait()

    async with running() as api:
        await take(api)
        assert await asyncio.to_thread(wait, api.url) == 128 + signal.SIGTERM
