"""Which snapshots hold the keys, and how one without them shows."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import orjson
from click.testing import CliRunner, Result
from structlog.testing import capture_logs

from registry.commands.root import root
from registry.http.access import token_file
from registry.http.access.gate import Gate
from registry.replication.backups import names_in
from registry.replication.snapshot_files import load
from tests.support.api.consul import running_consul
from tests.support.api.harness import Harness
from tests.support.api.key_tokens import (
    BACKUP,
    FABIO,
    FILE,
    OPS,
    SHOP,
    WITHOUT_BACKUP,
    gate_with,
)
from tests.support.until import until

SECRET = b"hunter2"
SAVED = "registry_snapshot_saved_timestamp_seconds"


@asynccontextmanager
async def with_keys(gate: Gate | None = None) -> AsyncIterator[Harness]:
    async with running_consul(gate=gate) as api:
        await api.register(headers=OPS)
        body = {"Name": SECRET.decode()}
        await api.request("PUT", "/v1/session/create", body=body, headers=OPS)
        for key in ("a", SECRET.decode()):
            await api.request("PUT", f"/v1/kv/{key}", raw=SECRET, headers=OPS)
        yield api


def lose_backup_entry(api: Harness) -> None:
    api.context.gate.renew(token_file.read(WITHOUT_BACKUP))


async def run(api: Harness, token: str, *arguments: object) -> Result:
    env = {"SERVICE_REGISTRY_URL": api.url, "SERVICE_REGISTRY_TOKEN": token}
    words = list(map(str, arguments))
    return await asyncio.to_thread(CliRunner().invoke, root, words, env=env)


async def test_only_backup_and_admin_get_keys() -> None:
    async with with_keys(gate_with()) as api:
        for by in (BACKUP, OPS):
            assert SECRET in (await api.get("/snapshot", by)).body
        for by in (FABIO, SHOP):
            assert (await api.get("/snapshot", by)).status == 403
        lose_backup_entry(api)
        by_discover = await api.get("/snapshot", FABIO)
        assert (by_discover.status, SECRET in by_discover.body) == (200, False)
        assert SECRET in (await api.get("/snapshot", OPS)).body


async def test_a_backup_entry_that_comes_meanwhile_gives_no_keys_to_others() -> None:
    async with with_keys(gate_with()) as api:
        lose_backup_entry(api)
        api.consensus.has_leader, barriers = False, api.consensus.barriers
        waiting = asyncio.create_task(api.get("/snapshot?consistent=true", FABIO))
        await until(lambda: api.consensus.barriers > barriers)
        api.context.gate.renew(token_file.read(FILE))
        await api.consensus.elect()
        assert SECRET not in (await waiting).body


async def test_without_tokens_all_but_foreign_pages_get_keys() -> None:
    name = {"Host": "other.invalid:8100", "X-Forwarded-For": "192.0.2.1"}
    async with with_keys() as api:
        assert SECRET in (await api.get("/snapshot", name)).body
        of_page = await api.get("/snapshot", name | {"Accept-Language": "en"})
        assert (of_page.status, of_page.code) == (403, "sent_by_page")


async def test_the_commands_count_keys_and_sessions(tmp_path: Path) -> None:
    file = tmp_path / "file"
    async with with_keys(gate_with()) as api:
        saved = await run(api, "backup", "snapshot", "save", file)
        told = await run(api, "", "snapshot", "inspect", file, "--output", "json")

    assert "1 registrations, 2 keys, 1 sessions\n" in saved.stdout
    assert not saved.stderr
    counts = {"keys": 2, "sessions": 1, "keys_left_out": 0}
    assert orjson.loads(told.stdout).items() >= counts.items()


async def test_a_backup_without_keys_is_never_silent(tmp_path: Path) -> None:
    file, data = tmp_path / "file", tmp_path / "data"
    async with with_keys(gate_with()) as api:
        lose_backup_entry(api)
        with capture_logs() as lines:
            await api.get("/snapshot", FABIO)
        for arguments in (
            ("save", file),
            ("inspect", file),
            ("restore", file, "--data-dir", data),
        ):
            done = await run(api, "fabio", "snapshot", *arguments)
            assert done.exit_code == 0
            assert "lacks all 2 keys" in done.stderr
        api.consensus.stand_alone(api.url)
        doctor = await run(api, "fabio", "doctor")
        metrics = (await api.get("/metrics", FABIO)).body.decode()

    assert [(one["event"], one["who"]) for one in lines] == [
        ("Snapshot without keys", "fabio")
    ]
    assert "there are keys, but no entry of the tokens file" in doctor.output
    assert doctor.exit_code == 1
    assert f"\n{SAVED} 0" in metrics


async def test_a_job_without_backup_notices_nothing_while_there_are_no_keys(
    tmp_path: Path,
) -> None:
    async with running_consul(gate=gate_with(WITHOUT_BACKUP)) as api:
        saved = await run(api, "fabio", "snapshot", "save", tmp_path / "file")
        metrics = (await api.get("/metrics", FABIO)).body.decode()

    assert (saved.exit_code, saved.stderr) == (0, "")
    assert " 0 registrations\n" in saved.stdout
    assert f"\n{SAVED} 0" not in metrics


async def test_the_last_backup_with_keys_stays(tmp_path: Path) -> None:
    async with with_keys(gate_with()) as api:
        targets = ((tmp_path, "--keep", 1), (tmp_path / "file",))
        for token in ("backup", "fabio", "fabio"):
            await api.consensus.advance_index()
            for target in targets:
                await run(api, token, "snapshot", "save", *target)
            lose_backup_entry(api)

    files = [*names_in(tmp_path), "file.with-keys", "file"]
    have_keys = [SECRET in (tmp_path / name).read_bytes() for name in files]
    assert have_keys == [True, False, True, False]


async def test_a_comparison_names_keys_but_no_value(tmp_path: Path) -> None:
    one, other = tmp_path / "one", tmp_path / "other"
    async with with_keys() as api:
        await run(api, "", "snapshot", "save", one)
        await api.request("PUT", "/v1/kv/a", raw=b"hunter3")
        await run(api, "", "snapshot", "save", other)
        found = await run(api, "", "snapshot", "compare", one, other, "--output=json")

    assert [(d["what"], d["service"]) for d in orjson.loads(found.stdout)] == [
        ("key", "a")
    ]
    assert "hunter" not in found.output


async def test_locks_are_in_every_backup_and_each_new_cluster_delays_them(
    tmp_path: Path,
) -> None:
    file, data = tmp_path / "file", tmp_path / "data"
    async with running_consul(gate=gate_with()) as api:
        lose_backup_entry(api)
        taken = await api.request("PUT", f"/locks/job/{'a' * 32}", body={}, headers=OPS)
        saved = await run(api, "fabio", "snapshot", "save", file)
        assert (taken.status, saved.exit_code, saved.stderr) == (200, 0, "")
        assert "job" in load(file)[0].machine.locks.store.sessions

        for words in (("snapshot", "restore", file), ("recover", "--yes")):
            assert (await run(api, "", *words, "--data-dir", data)).exit_code == 0
            await run(api, "", "snapshot", "save", file, "--data-dir", data)
            locks = load(file)[0].machine.locks
            assert (locks.store.sessions, locks.delay_of("any").cause) == (
                {},
                "restored",
            )
