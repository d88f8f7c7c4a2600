"""`registry keys`, against one replica with tokens."""

import asyncio
import json
from contextlib import asynccontextmanager, contextmanager
from functools import partial
from pathlib import Path
from unittest import mock

import pytest
from click.testing import CliRunner

from bench.launchers.http import ask
from registry.client.asking import plain_http
from registry.commands.asking.keys import write_key
from registry.commands.root import root
from registry.state.keys.limits import MAX_VALUE_BYTES
from tests.support.api.crowds import serving
from tests.support.api.key_store import gate_with, limit, put, session
from tests.support.api.tokens import TOKENS

pytestmark = pytest.mark.slow

OPS, GUEST = TOKENS["ops"][0], TOKENS["guest"][0]
BOM = b"\xef\xbb\xbf"
terminal = partial(
    mock.patch, "click.testing._NamedTextIOWrapper.isatty", return_value=True
)


@asynccontextmanager
async def replica():
    async with serving(gate=gate_with('write_keys = ["app/*"]')) as api:
        # A second name of the replica takes the retries.
        urls = f"{api.url},{api.url.replace('127.0.0.1', 'localhost')}"

        async def keys(line, given=None, token=OPS, code=0):
            env = {"SERVICE_REGISTRY_URL": urls, "SERVICE_REGISTRY_TOKEN": token}
            words = ["keys", *line.split()]
            done = await asyncio.to_thread(
                CliRunner().invoke, root, words, given, env, catch_exceptions=False
            )
            assert done.exit_code == code, done.output
            return done

        yield api, keys


def export_of(*names):
    return json.dumps([{"key": name, "value": "eA=="} for name in names])


def editor(text, meanwhile=lambda: None):
    def edit(filename):
        Path(filename).write_bytes(text)
        meanwhile()

    return mock.patch("click.edit", edit)


@contextmanager
def lost_answer(meanwhile=lambda: None):
    real, lost = plain_http.request, []

    def request(url, method, path, body, **options):
        answer = real(url, method, path, body, **options)
        if "cas" in f"{path}{body}" and not lost:
            lost.append(path)
            meanwhile()
            raise ConnectionResetError
        return answer

    with mock.patch.object(plain_http, "request", request):
        yield
    assert lost


async def test_a_pipe_gets_the_bytes_and_a_terminal_gets_escapes():
    value = bytes(range(256)) * (MAX_VALUE_BYTES // 256)
    async with replica() as (_, keys):
        await keys("put a%2F?ä - --flags 7", value)
        await keys("put a%2F?ä -", value + b"x", code=2)
        assert (await keys("get a%2F?ä")).stdout_bytes == value
        await keys("put a%2F?ä -", b"\x1b[2J\xff")
        with terminal():
            assert (await keys("get a%2F?ä")).stdout == "\\x1b[2J\\xff\n"
        assert json.loads((await keys("export")).stdout)[0]["flags"] == 7


async def test_a_missing_right_never_looks_like_missing_keys():
    async with replica() as (api, keys):
        await put(api, "app/a", "pay/a")
        for token in ("", "unknown", TOKENS["shop"][0], GUEST):
            for verb in ("get", "list", "export", "watch", "delete --recurse"):
                done = await keys(f"{verb} pay/a", token=token, code=1)
                assert not done.stdout
                assert "there is no key" not in done.stderr
        for verb in ("list", "export"):
            assert "only the keys" in (await keys(verb, token=GUEST)).stderr
            assert "only the" not in (await keys(f"{verb} app", token=GUEST)).stderr
        assert "there is no key" in (await keys("get app/b", code=1)).stderr


async def test_the_habits_of_other_commands_are_refused():
    async with replica() as (api, keys):
        await put(api, "app/a")
        for verb in ("list", "export", "watch", "delete --recurse --yes"):
            assert "without the star" in (await keys(f"{verb} app/*", code=2)).stderr
        assert "pipe it" in (await keys(f"put app/a @{__file__}", code=2)).stderr
        await keys("put app/a @daily")


async def test_the_audit_says_that_a_transaction_has_deleted_keys():
    async with replica() as (api, keys):
        await put(api, "app/a")
        await keys("delete app --recurse --yes")
        answer = await api.get("/audit", headers={"Authorization": f"Bearer {OPS}"})
        assert b"delete_if" in answer.body


async def test_a_locked_key_needs_force():
    async with replica() as (api, keys):
        holder = await session(api, "a")
        for line in ("put a x", "edit a", "delete a", "import -"):
            assert holder in (await keys(line, export_of("a"), code=1)).stderr
        await keys("put a x --force")
        assert holder in (await keys("list")).stdout


async def test_deleting_a_folder_asks_and_spares_similar_names():
    async with replica() as (api, keys):
        await put(api, "app/a", "apple")
        await session(api, "app/b/c")
        await keys("delete app --yes", code=2)
        await keys("delete app --recurse", "y\n", code=2)
        assert "--force" in (await keys("delete app --recurse --yes", code=1)).stderr
        with terminal():
            asked = await keys("delete app --recurse --force", "n\n", code=1)
        assert "2 keys (1 locked)?" in asked.stderr
        await keys("delete app --recurse --yes --force")
        left = json.loads((await keys("export")).stdout)
        assert [one["key"] for one in left] == ["apple"]


async def test_edit_keeps_the_style_of_a_value_and_refuses_binary():
    async with replica() as (_, keys):
        for old, saved, new, code in (
            (b"5s", b"6s\n", b"6s", 0),
            (BOM + b"a\r\n", b"a\nb\n", BOM + b"a\r\nb\r\n", 0),
            (b"a\n", BOM + b"b\r\n", b"b\n", 0),
            (b"a", b"\n", b"a", 0),
            (b"\xff", b"b", b"\xff", 1),
        ):
            await keys("put a - --flags 7", old)
            with editor(saved):
                await keys("edit a", code=code)
            assert (await keys("get a")).stdout_bytes == new
            assert '"flags": 7' in (await keys("export")).stdout


async def test_edit_keeps_both_texts_after_a_conflict(tmp_path, monkeypatch):
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    async with replica() as (api, keys):
        with editor(b"mine", partial(write_key, [api.url], "a", b"theirs")):
            done = await keys("edit a", code=1)
        assert (await keys("get a")).stdout == "theirs"
    (kept,) = tmp_path.glob("key-*")
    assert str(kept) in done.stderr
    assert (kept.read_text(), kept.stat().st_mode & 0o77) == ("mine", 0)


async def test_a_retry_recognizes_its_own_write_and_spares_a_later_one():
    async with replica() as (api, keys):
        for line, code in (("put a x", 3), ("delete a", 3), ("import -", 1)):
            with lost_answer():
                await keys(line, export_of("a", "b"))
            await put(api, "a", "b")
            with lost_answer(partial(write_key, [api.url], "a", b"later")):
                await keys(line, export_of("a", "b"), code=code)
            assert (await keys("get a")).stdout == "later"


async def test_import_checks_first_and_a_second_run_finishes():
    names = [f"k{number}" for number in range(200)]
    async with replica() as (api, keys):
        wrong = await keys("import -", export_of(*names, "a//b"), code=2)
        assert "entry 201" in wrong.stderr
        limit(api, keys=150, reserve_keys=0)
        stopped = await keys("import -", export_of(*names), code=1)
        assert "128 of 200 keys" in stopped.stderr
        limit(api, keys=200)
        done = await keys("import -", export_of(*names).encode("utf-16"))
        assert done.stdout == "72 keys written, 128 unchanged\n"


async def test_import_takes_a_saved_response_of_the_api():
    async with replica() as (api, keys):
        await put(api, "a/b", "a/c")
        exported = (await keys("export")).stdout
        saved = await asyncio.to_thread(ask, api.url, f"/v1/kv/?recurse&token={OPS}")
        await keys("delete a --recurse --yes")
        await keys("import -", json.dumps(saved.json))
        assert (await keys("export")).stdout == exported


@pytest.mark.parametrize("place", ["namespace", "Partition"])
async def test_import_never_merges_namespaces(place):
    names = ("default", "", "team")
    entries = [{"key": f"k{name}", "value": None, place: name} for name in names]
    async with replica() as (_, keys):
        for refused in (entries, entries[2:]):
            done = await keys("import -", json.dumps(refused), code=2)
            assert f"{place.lower()} 'team'" in done.stderr
        done = await keys("import -", json.dumps(entries[:2]))
        assert done.stdout == "2 keys written, 0 unchanged\n"
