"""Which snapshots hold the cluster's tokens, and what a restore says about them."""

import asyncio
from contextlib import asynccontextmanager

import orjson
import pytest
from aiohttp import ClientSession, UnixConnector
from click.testing import CliRunner
from structlog.testing import capture_logs

from registry.commands.root import root
from registry.http.access import token_file
from registry.replication.backups import names_in
from registry.replication.snapshot_files import inspect, load
from registry.state.catalog.commands import NoteTokenUse
from registry.state.catalog.tokens.entries import TokenEntry
from registry.state.catalog.tokens.store import RESTORED, SAVED_MS
from tests.support.api.consul import running_consul
from tests.support.api.key_tokens import BACKUP, FABIO, OPS, WITHOUT_BACKUP, gate_with
from tests.support.api.tokens import bearer, made_in_cluster, set_in_cluster

TEAM, LEAKED = TokenEntry("team", "a" * 64), TokenEntry("leaked", "b" * 64, admin=True)
HIDDEN = [TEAM.sha256, LEAKED.sha256, TEAM.id]
USE = NoteTokenUse(ids=(TEAM.id,), at_ms=1)
NEVER_SAVED = b"\nregistry_snapshot_saved_timestamp_seconds 0"


@asynccontextmanager
async def with_tokens(gate, **options):
    async with running_consul(gate=gate, **options) as api:
        await set_in_cluster(api.context, "team", TEAM)
        await set_in_cluster(api.context, "leaked", LEAKED)
        await set_in_cluster(api.context, "leaked")
        await api.context.propose(USE)
        yield api


async def run(api, token, *arguments):
    env = {"SERVICE_REGISTRY_URL": api.url, "SERVICE_REGISTRY_TOKEN": token}
    words = list(map(str, arguments))
    return await asyncio.to_thread(CliRunner().invoke, root, words, env=env)


async def revealed(api, headers):
    answer = await api.get("/snapshot", headers)
    assert answer.status == 200
    return [text for text in HIDDEN if text.encode() in answer.body]


async def test_only_backup_and_admin_get_digests():
    async with with_tokens(gate_with()) as api:
        job = bearer(await made_in_cluster(api.context, "job", backup=True))
        reader = bearer(await made_in_cluster(api.context, "reader", discover=("*",)))
        assert await revealed(api, BACKUP) == HIDDEN
        api.context.gate.renew(token_file.read(WITHOUT_BACKUP))

        assert await revealed(api, OPS) == await revealed(api, job) == HIDDEN
        assert not await revealed(api, FABIO)
        assert (await api.get("/snapshot", reader)).status == 403


async def test_a_replica_without_a_file_gives_digests_only_by_its_socket(socket_path):
    async with with_tokens(None, admin_socket=socket_path) as api:
        for headers in ({}, OPS, {"Accept-Language": "en"}):
            assert not await revealed(api, headers)
        async with ClientSession(connector=UnixConnector(str(socket_path))) as session:
            answer = await session.get("http://localhost/snapshot")
            assert TEAM.sha256.encode() in await answer.read()


@pytest.mark.slow
@pytest.mark.parametrize("file", [WITHOUT_BACKUP, None], ids=["discover", "open"])
async def test_a_backup_without_tokens_is_never_silent(tmp_path, file):
    saved, data = tmp_path / "saved", tmp_path / "data"
    async with with_tokens(file and gate_with(file)) as api:
        with capture_logs() as lines:
            await api.get("/snapshot", FABIO)
        await api.request("POST", "/snapshot/saved", headers=FABIO)
        for verb, *more in (("save",), ("inspect",), ("restore", "--data-dir", data)):
            done = await run(api, "fabio", "snapshot", verb, saved, *more)
            assert done.exit_code == 0
            assert "lacks all 1 tokens" in done.stderr
        assert NEVER_SAVED in (await api.get("/metrics", FABIO)).body
        await run(api, "", "snapshot", "save", saved, "--data-dir", data)

    assert [one["event"] for one in lines] == ["Snapshot without tokens"]
    assert load(saved)[0].machine.catalog.tokens.marks.keys() == {RESTORED, SAVED_MS}


async def test_a_backup_that_lacks_only_uses_is_complete(tmp_path):
    async with running_consul(gate=gate_with(WITHOUT_BACKUP)) as api:
        await api.context.propose(USE)
        saved = await run(api, "fabio", "snapshot", "save", tmp_path / "file")

        assert (saved.exit_code, saved.stderr) == (0, "")
        assert NEVER_SAVED not in (await api.get("/metrics", FABIO)).body
        assert not await revealed(api, FABIO)


@pytest.mark.slow
async def test_the_last_backups_with_tokens_and_with_keys_stay(tmp_path):
    async with with_tokens(gate_with()) as api:
        await api.request("PUT", "/v1/kv/a", raw=b"1", headers=OPS)
        for token in ("backup", "", "", "fabio", "fabio"):
            if token != "backup":
                file = token_file.read(WITHOUT_BACKUP) if token else None
                api.context.gate.tokens = file
            await api.consensus.advance_index()
            for target in ((tmp_path, "--keep", 1), (tmp_path / "file",)):
                await run(api, token, "snapshot", "save", *target)

    for names in (names_in(tmp_path), ("file.with-tokens", "file.with-keys", "file")):
        kept = [inspect(tmp_path / name) for name in names]
        assert sorted((one.tokens, one.keys) for one in kept) == [
            (0, 0),
            (0, 1),
            (1, 1),
        ]


async def test_a_comparison_names_tokens_but_no_digest(tmp_path):
    one, other = tmp_path / "one", tmp_path / "other"
    async with with_tokens(gate_with()) as api:
        await made_in_cluster(api.context, "same")
        await run(api, "backup", "snapshot", "save", one)
        for name in ("new", "team"):
            await made_in_cluster(api.context, name)
        await run(api, "backup", "snapshot", "save", other)
        found = await run(api, "", "snapshot", "compare", one, other, "--output=json")

    rows = [(d["service"], bool(d["first"])) for d in orjson.loads(found.stdout)]
    assert rows == [("new", False), ("team", True)]
    assert not [text for text in HIDDEN if text in found.output]


@pytest.mark.slow
@pytest.mark.parametrize("has_tokens", [True, False])
async def test_each_new_cluster_says_what_became_of_the_tokens(tmp_path, has_tokens):
    file, data = tmp_path / "file", tmp_path / "data"
    async with (with_tokens if has_tokens else running_consul)(gate=gate_with()) as api:
        await run(api, "backup", "snapshot", "save", file)
        saved = await run(api, "", "snapshot", "inspect", file, "--output=json")
        restored = await run(api, "", "snapshot", "restore", file, "--data-dir", data)
        recovered = await run(api, "", "recover", "--yes", "--data-dir", data)

    assert orjson.loads(saved.stdout)["saved_at"] in restored.stderr
    for done in (restored, recovered):
        assert ("removed since work again" in done.stderr) is has_tokens
        assert ("if tokens were created" in done.stderr) is not has_tokens
