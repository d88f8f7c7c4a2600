"""Long-running commands go on while their token file gets a new secret."""

import asyncio
import os
import sys
from contextlib import asynccontextmanager, suppress
from subprocess import PIPE, STDOUT

import pytest

from registry.client import AsyncRegistry, credentials
from tests.integration.registry.commands.invoking import piped
from tests.support.api.crowds import serving
from tests.support.api.key_store import gate_with, put
from tests.support.api.outages import Bed
from tests.support.api.tokens import TOKENS, by, made_in_cluster
from tests.support.until import until

pytestmark = pytest.mark.slow


class Rotation(Bed):
    async def new_secret(self):
        """End the old secret at once."""
        return await made_in_cluster(self.api.context, "job", admin=True)

    async def rotate_slowly(self):
        """Act like `registry token rotate --overlap 0 > FILE` on a slow machine."""
        self.file.write_text("")
        secret = await self.new_secret()
        await asyncio.sleep(1.5)
        self.file.write_text(secret)

    @asynccontextmanager
    async def command(self, *words):
        """Yield a function that waits until the command prints a text."""
        env = {"SERVICE_REGISTRY_URL": self.api.url, "PYTHONUNBUFFERED": "1"}
        env[credentials.FILE_SETTING] = str(self.file)
        process = await asyncio.create_subprocess_exec(
            sys.executable, "-m", "registry", *words,
            env=os.environ | env, stdout=PIPE, stderr=STDOUT,
        )  # fmt: skip

        async def prints(text):
            try:
                await process.stdout.readuntil(text.encode())
            except asyncio.IncompleteReadError as error:
                pytest.fail(f"the command has ended: {error.partial}")

        try:
            yield prints
        finally:
            with suppress(ProcessLookupError):
                process.terminate()
            await process.communicate()

    async def until_waiting(self):
        await until(lambda: self.api.context.watchers.count)


@asynccontextmanager
async def replica(folder):
    async with serving(gate=gate_with('write_keys = ["app/*"]')) as api:
        at = Rotation(api, by("ops"))
        at.file = folder / "job.token"
        at.file.write_text(await at.new_secret())
        yield at


async def test_keys_watch(tmp_path):
    async with replica(tmp_path) as at, at.command("keys", "watch", "app") as prints:
        await at.until_waiting()
        at.file.write_text(await at.new_secret())
        await put(at.api, "app/a")
        await prints("set app/a")
        at.file.unlink()
        await put(at.api, "app/b")
        await prints("set app/b")
        await at.rotate_slowly()
        await put(at.api, "app/c")
        await prints("set app/c")


async def test_waiting_for_a_lock(tmp_path):
    async with (
        replica(tmp_path) as at,
        AsyncRegistry(at.api.url, token=TOKENS["ops"][0]) as other,
    ):
        holder = other.locks.contender("job", ttl_s=60, on_change=lambda _: None)
        await holder.acquire()
        async with at.command("lock", "job", "--", "echo", "my turn") as prints:
            await until(lambda: at.api.context.watchers.count > 1)
            await at.rotate_slowly()
            await holder.release()
            await prints("my turn")


@pytest.mark.before_release
async def test_watch(tmp_path):
    async with replica(tmp_path) as at, at.command("watch", "shop") as prints:
        await prints("instances: 0")
        await at.rotate_slowly()
        await at.start("shop")
        await prints("instances: 1")


@pytest.mark.before_release
async def test_status_watch(tmp_path):
    async with replica(tmp_path) as at, at.command("status", "--watch") as prints:
        await prints(" leader ")
        await at.rotate_slowly()
        for _ in range(3):
            await prints(" leader ")


async def test_revoked_token_ends_the_command(tmp_path, monkeypatch):
    monkeypatch.setattr(credentials, "NEW_SECRET_S", 0.1)
    async with replica(tmp_path) as at:
        line = f"keys watch app --token-file {at.file}"
        watching = asyncio.create_task(piped(at, line))
        await at.until_waiting()
        await at.new_secret()
        assert (await watching).exit_code == 1

        # A token that has never worked gets no time.
        monkeypatch.setattr(credentials, "NEW_SECRET_S", 300)
        assert (await piped(at, line)).exit_code == 1
