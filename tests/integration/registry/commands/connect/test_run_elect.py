"""`registry run --elect` as a process, and its role file."""

import signal
import sys
import time
from asyncio.subprocess import Process
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, closing
from pathlib import Path
from unittest import mock

import pytest

from bench.launchers.ports import ReservedPorts
from registry.commands.connect.supervising.role_file import role_file
from registry.commands.failures import WrongSetting
from registry.coordination.locks.requests import Locks
from registry.errors import UpgradePending
from tests.support.api.harness import Harness, running
from tests.support.processes.signals import heard
from tests.support.programs import line, program
from tests.support.until import until

slow, long = pytest.mark.slow, pytest.mark.before_release

# It says its role at the start and at each SIGUSR1, and crashes at SIGUSR2.
SERVICE = """
import os, signal, socket, subprocess, sys
path = os.environ["SERVICE_REGISTRY_ROLE_FILE"]
def say(text):
    os.write(1, f"> {text.strip()}\\n".encode())
subprocess.Popen(["sleep", "900"])
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1, signal.SIGUSR2])
say(path)
say(open(path).read())
server = socket.create_server(("127.0.0.1", int(sys.argv[1])))
while signal.sigwait([signal.SIGUSR1, signal.SIGUSR2]) == signal.SIGUSR1:
    say(open(path).read() if os.path.exists(path) else "missing")
sys.exit(7)
"""


@pytest.fixture(autouse=True)
def _handlers() -> Iterator[None]:
    with heard():
        yield


@asynccontextmanager
async def candidate(
    api: Harness, *options: str, **settings: str
) -> AsyncIterator[tuple[Process, Path]]:
    with closing(ReservedPorts()) as ports:
        port = str(ports.take())
        async with program(
            sys.executable, "-m", "registry", "run", "--url", api.url, "--name", "db",
            "--host", "127.0.0.1", "--port", port, "--drain", "0", "--elect",
            "--role-signal", "USR1", *options,
            "--", sys.executable, "-c", SERVICE, port, **settings,
        ) as process:  # fmt: skip
            [path] = await said(process)
            assert await said(process) == ["follower", "0", "0"]
            yield process, Path(path)
            if process.returncode is None:
                process.kill()
            await process.communicate()


async def said(process: Process, beginning: str = "> ") -> list[str]:
    while not (text := await line(process)).startswith(beginning):
        assert text, "it has ended"
    return text.removeprefix(beginning).split()


async def lead(api: Harness) -> dict[str, object]:
    return (await api.get("/locks/leader:db")).json


async def break_lead(api: Harness) -> None:
    await api.request("DELETE", f"/locks/leader:db?fence={(await lead(api))['fence']}")


@slow
@long
async def test_a_leader_hands_over_when_it_crashes() -> None:
    async with running() as api, candidate(api) as (process, path):
        assert (await said(process))[0] == "leader"

        process.send_signal(signal.SIGUSR2)

        await process.communicate()  # The program's child has ended, too.
        assert process.returncode == 7
        assert (await lead(api))["state"] == "free"
        assert not path.parent.exists()


@slow
async def test_a_program_is_told_each_role_and_dies_with_its_supervisor() -> None:
    async with running() as api, candidate(api) as (process, path):
        role, fence, expiry = await said(process)
        assert (role, int(fence)) == ("leader", (await lead(api))["fence"])
        assert int(expiry) >= int(path.parent.stat().st_mtime)

        await break_lead(api)
        assert await said(process) == ["follower", "0", "0"]

        process.kill()
        await process.communicate()
        assert not path.parent.exists()


@slow
@long
async def test_the_lead_passes_on_in_an_orderly_stop(tmp_path: Path) -> None:
    options = ("--role-file", str(tmp_path / "role"), "--elect-ttl", "5")
    async with running() as api, candidate(api, *options) as (first, path):
        assert (await said(first))[0] == "leader"
        written = path.read_text()
        assert int(written.split()[2]) <= path.stat().st_mtime + 3.5  # 2/3 of the TTL.
        await until(lambda: path.read_text() > written)  # A renewal moves the expiry.
        async with candidate(api, "--tag", "leader") as (second, _):
            first.terminate()

            assert (await said(second))[0] == "leader"
            assert await first.wait() == 128 + signal.SIGTERM
            assert path.read_text() == "follower 0 0\n"


@slow
@long
async def test_a_program_can_be_stopped_at_a_loss() -> None:
    async with running() as api, candidate(api, "--stop-at-loss") as (process, _):
        assert (await said(process))[0] == "leader"

        await break_lead(api)

        await process.communicate()
        assert process.returncode == 76


@slow
@long
async def test_an_unwritable_file_ends_the_lead_at_its_expiry(tmp_path: Path) -> None:
    folder, moved = tmp_path / "run", tmp_path / "moved"
    folder.mkdir()
    options = ("--role-file", str(folder / "role"), "--elect-ttl", "5")
    async with running() as api, candidate(api, *options) as (process, _):
        assert (await said(process))[0] == "leader"

        folder.rename(moved)

        assert await said(process) == ["missing"]
        await until(lambda: not api.context.locks.store.sessions)
        assert time.time() >= int((moved / "role").read_text().split()[2])
        assert "written:" in await said(process, "registry: this instance cannot lead")
        moved.rename(folder)
        assert (await said(process))[0] == "leader"


@slow
@long
async def test_a_refused_election_is_told() -> None:
    with mock.patch.object(Locks, "take", side_effect=UpgradePending("not yet")):
        async with running() as api, candidate(api) as (process, path):
            told = await said(process, "registry: this instance cannot lead db: ")
            assert "upgrade" in " ".join(told)
            assert path.read_text() == "follower 0 0\n"


@slow
@long
async def test_without_registration_it_never_leads() -> None:
    async with (
        running() as api,
        candidate(api, SERVICE_REGISTRY_REGISTER="false") as (process, _),
    ):
        process.send_signal(signal.SIGUSR1)

        assert await said(process) == ["follower", "0", "0"]
        assert (await lead(api))["state"] == "free"


def test_a_role_file_serves_one_program(tmp_path: Path) -> None:
    path = tmp_path / "role"
    with role_file(path) as file:
        file.write_leader(7, 100.9)

        with pytest.raises(WrongSetting, match="another"), role_file(path):
            pass

    assert path.read_text() == "leader 7 100\n"


@pytest.mark.parametrize("name", ["link", "missing/role"])
def test_an_unfit_role_file_is_refused_at_the_start(tmp_path: Path, name: str) -> None:
    (tmp_path / "link").symlink_to(tmp_path / "other")

    with pytest.raises(WrongSetting, match="role-file"), role_file(tmp_path / name):
        pass


@long
async def test_a_program_that_dies_of_its_role_signal_is_explained() -> None:
    async with running() as api, candidate(api, "--role-signal", "HUP") as (process, _):
        output, _ = await process.communicate()

    assert b"must handle the signal of --role-signal" in output
