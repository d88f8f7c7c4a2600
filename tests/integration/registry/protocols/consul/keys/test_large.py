"""Large values and long lists: they are bounded, shared, and hold up nothing else."""

import asyncio
from base64 import b64decode
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager, suppress
from itertools import count
from typing import Any

import orjson
import pytest
from aiohttp import ClientError

from bench.launchers.ports import LOOPBACK
from registry.coordination.keys import old_values, trees, writes
from registry.http import answers
from registry.http.access import token_file
from registry.http.access.gate import Gate
from registry.http.access.grants import Permission
from registry.http.fast.protocol import FastProtocol
from registry.http.reading import large_bodies
from registry.protocols.consul.keys import key_reads, long_lists, sessions, tree_reads
from registry.replication.proposals import encode
from registry.state.keys.commands import OpenSession, Operation, Transact, Verb
from registry.state.keys.limits import KIB, MAX_VALUE_BYTES, MIB
from registry.state.keys.records import Terms
from tests.support.api.consul import running_consul
from tests.support.api.harness import Harness, reset
from tests.support.api.http_bytes import get
from tests.support.api.tokens import bearer
from tests.support.until import until

LARGEST = bytes(MAX_VALUE_BYTES)
INDEX = "X-Consul-Index"
both_paths = pytest.mark.parametrize("plain", [False, True], ids=["fast", "aiohttp"])


async def _apply(api: Harness, verb: Verb, keys: Iterable[str], value: bytes) -> None:
    command = Transact(operations=tuple(Operation(verb, key, value) for key in keys))
    await api.consensus.propose(encode(command), deadline_s=api.context.deadline_s())


async def _fill(api: Harness, keys: Iterable[str], value: bytes = b"v") -> None:
    await _apply(api, Verb.SET, keys, value)


def _numbered(size: int, prefix: str = "t/") -> list[str]:
    return [f"{prefix}{number:05}" for number in range(size)]


async def _json(api: Harness, target: str, token: str = "") -> Any:
    answer = await api.get(f"/v1/kv/{target}", bearer(token) if token else None)
    assert answer.status == 200, answer.body
    return orjson.loads(answer.body)


async def _put(api: Harness, key: str, value: bytes | AsyncIterator[bytes]) -> int:
    return (await api.request("PUT", f"/v1/kv/{key}", raw=value)).status


async def _chunks(size_bytes: int) -> AsyncIterator[bytes]:
    yield bytes(size_bytes)


@asynccontextmanager
async def _not_reading(
    api: Harness, target: str
) -> AsyncIterator[asyncio.StreamReader]:
    """Ask, and read only the head of a 200."""
    reader, writer = await asyncio.open_connection(LOOPBACK, api.port)
    writer.write(get(f"/v1/kv/{target}"))
    assert (await reader.readuntil(b"\r\n\r\n")).startswith(b"HTTP/1.1 200")
    try:
        yield reader
    finally:
        reset(writer)


@pytest.fixture
def rendered(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The keys of all pairs that were rendered for lists."""
    keys: list[str] = []
    render = long_lists.pair_document
    monkeypatch.setattr(
        long_lists, "pair_document", lambda p: keys.append(p.key) or render(p)
    )
    return keys


# -- bodies


async def test_a_value_may_have_512_kib_with_or_without_a_length() -> None:
    async with running_consul() as api:
        assert await _put(api, "k" * KIB, LARGEST) == 200
        assert await _put(api, "k", _chunks(MAX_VALUE_BYTES)) == 200
        assert await _put(api, "k", _chunks(MAX_VALUE_BYTES + 1)) == 413
        assert await _put(api, "k", LARGEST + b"x") == 413
        assert (await api.get("/v1/kv/k?raw")).body == LARGEST


@pytest.mark.slow
async def test_too_large_a_length_is_refused_before_its_body_arrives() -> None:
    async with running_consul() as api:
        reader, writer = await asyncio.open_connection(LOOPBACK, api.port)
        writer.write(
            b"PUT /v1/kv/k HTTP/1.1\r\nHost: x\r\nContent-Length: 600000\r\n\r\n"
        )

        assert (await reader.readuntil(b"too large")).startswith(b"HTTP/1.1 413")
        reset(writer)


async def test_large_bodies_are_bounded_and_small_ones_pass(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(large_bodies, "MAX_HELD_BYTES", MIB)
    async with running_consul() as api:
        bodies = api.context.large_bodies
        api.consensus.hold()
        held = [asyncio.create_task(_put(api, key, LARGEST)) for key in "ab"]
        await until(lambda: bodies.held_bytes == MIB)

        assert await _put(api, "c", LARGEST) == 500
        assert await _put(api, "c", _chunks(100 * KIB)) == 500
        small = asyncio.create_task(_put(api, "d", _chunks(10)))
        await until(lambda: len(api.consensus.proposed) == 2)
        api.consensus.release()
        assert await asyncio.gather(small, *held) == [200] * 3
        await until(lambda: bodies.held_bytes == 0)


async def test_a_large_body_arrives_in_small_chunks(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    # Each connection of a crowd holds its first chunk until its handler can refuse it.
    sizes: list[int] = []
    take = FastProtocol.data_received
    monkeypatch.setattr(
        FastProtocol,
        "data_received",
        lambda self, data: sizes.append(len(data)) or take(self, data),
    )
    async with running_consul() as api:
        assert await _put(api, "k", LARGEST) == 200

    assert max(sizes) <= 96 * KIB


async def test_a_body_that_breaks_off_frees_its_room() -> None:
    async with running_consul() as api:
        _, writer = await asyncio.open_connection(LOOPBACK, api.port)
        writer.write(
            b"PUT /v1/kv/k HTTP/1.1\r\nHost: x\r\nContent-Length: 500000\r\n\r\n"
        )
        await until(lambda: api.context.large_bodies.held_bytes > 0)

        reset(writer)

        await until(lambda: api.context.large_bodies.held_bytes == 0)


async def test_a_small_write_passes_a_full_queue_of_large_ones(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(writes, "LARGE_WAITING_BYTES", MAX_VALUE_BYTES)
    async with running_consul() as api:
        api.consensus.hold()
        large = [asyncio.create_task(_put(api, key, LARGEST)) for key in "abc"]
        assert await next(asyncio.as_completed(large)) == 500

        small = asyncio.create_task(_put(api, "leader", b"me"))
        await until(lambda: len(api.consensus.proposed) == 2)
        assert b"leader" in api.consensus.proposed[1]
        api.consensus.release()
        assert sorted(await asyncio.gather(small, *large)) == [200, 200, 200, 500]


async def test_a_full_queue_of_writes_refuses_only_its_heaviest_user(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(writes, "LARGE_WAITING_BYTES", 4 * MAX_VALUE_BYTES)
    async with running_consul() as api:
        api.consensus.hold()

        def put(key, address):
            headers = {"X-Forwarded-For": address}
            sent = api.request(
                "PUT", f"/v1/kv/{key}", raw=b"x" * 40_000, headers=headers
            )
            return asyncio.create_task(sent)

        flood = [put(f"flood/{n}", "10.0.0.1") for n in range(65)]
        refused = await next(asyncio.as_completed(flood))
        other = put("other", "10.0.0.2")
        # It has joined the queue once a later request is answered.
        assert b"this client holds the most" in (await put("more", "10.0.0.1")).body
        api.consensus.release()

        assert (refused.status, (await other).status) == (500, 200)
        await asyncio.gather(*flood)


async def test_watchers_of_a_large_value_share_one_rendering(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    sizes: list[int] = []
    render = key_reads.pair_document
    monkeypatch.setattr(
        key_reads, "pair_document", lambda p: sizes.append(len(p.value)) or render(p)
    )
    async with running_consul() as api:
        await _fill(api, ["k"], LARGEST[1:])
        target = f"k?index={(await api.get('/v1/kv/k')).headers[INDEX]}"
        watchers = [asyncio.create_task(_json(api, target)) for _ in range(5)]
        await until(lambda: api.context.watchers.count == 5)

        await _fill(api, ["k"], LARGEST)

        for (pair,) in await asyncio.gather(*watchers):
            assert b64decode(pair["Value"]) == LARGEST
        assert sizes == [MAX_VALUE_BYTES - 1, MAX_VALUE_BYTES]


async def test_destroys_that_free_many_keys_enter_the_log_a_few_at_a_time() -> None:
    async with running_consul() as api:
        context, ids = api.context, _numbered(10)
        for each in ids:
            keys = _numbered(1_000, f"{each}/")
            locks = tuple(Operation(Verb.LOCK, key, session_id=each) for key in keys)
            opening = OpenSession(session_id=each, terms=Terms(), at_ms=0)
            for command in (opening, Transact(operations=locks)):
                await api.consensus.propose(
                    encode(command), deadline_s=context.deadline_s()
                )
        api.consensus.proposed.clear()
        api.consensus.hold()

        destroy = context.key_writes.destroy
        all_ended = asyncio.gather(
            *[destroy(i, "", (), context.deadline_s()) for i in ids]
        )

        await until(lambda: api.consensus.proposed)
        assert len(api.consensus.proposed) <= 8
        api.consensus.release()
        await all_ended
        assert not context.keys.store.sessions


# -- lists


@both_paths
async def test_a_long_list_is_whole_beyond_its_shared_beginning(
    plain: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tree_reads, "MAX_SHARED_BYTES", 300 * KIB)
    keys, value = _numbered(700), b"v" * KIB
    async with running_consul(plain=plain) as api:
        await _fill(api, keys, value)

        for options in ("recurse", "recurse&pretty", "recurse&stale"):
            pairs = await _json(api, f"t/?{options}")
            assert [pair["Key"] for pair in pairs] == keys
            assert {b64decode(pair["Value"]) for pair in pairs} == {value}
        head = await api.request("HEAD", "/v1/kv/t/?recurse")
        assert (head.status, head.body) == (200, b"")


async def test_names_end_at_the_separator() -> None:
    async with running_consul() as api:
        await _fill(api, ["a", "a/", *_numbered(600, "a/b/"), "a/b0", "a/c/d", "a0"])

        assert await _json(api, "?keys&separator=/") == ["a", "a/", "a0"]
        assert await _json(api, "a/?keys&separator=/") == ["a/", "a/b/", "a/b0", "a/c/"]
        assert len(await _json(api, "?keys")) == 605
        pretty = await api.get("/v1/kv/a/c?keys&pretty")
        assert pretty.body == b'[\n  "a/c/d"\n]'


@pytest.mark.slow
@both_paths
async def test_a_list_is_made_as_its_client_reads(
    plain: bool, rendered: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tree_reads, "MAX_SHARED_BYTES", MIB)
    async with running_consul(plain=plain) as api:
        await _fill(api, _numbered(100), LARGEST)

        async with _not_reading(api, "t/?recurse") as reader:
            # Its lane takes turns with the first list.
            await _json(api, "t/0000?recurse")
            await _json(api, "t/0001?recurse")
            await _json(api, "t/0002?recurse")
            assert "t/00040" not in rendered
            await reader.readexactly(30 * MIB)
            assert "t/00040" in rendered


@both_paths
async def test_a_client_that_reads_for_too_long_gets_no_end_of_the_body(
    plain: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(answers, "MAX_STREAM_S", 0.0)
    async with running_consul(plain=plain) as api:
        await _fill(api, _numbered(20), LARGEST)

        with pytest.raises((ClientError, ConnectionError)):
            await api.get("/v1/kv/t/?recurse")


async def test_watchers_of_a_prefix_share_one_rendering(rendered: list[str]) -> None:
    async with running_consul() as api:
        await _fill(api, keys := _numbered(600))
        index = (await api.get("/v1/kv/t/?keys")).headers[INDEX]
        target = f"t/?recurse&index={index}"
        watchers = [asyncio.create_task(_json(api, target)) for _ in range(20)]
        await until(lambda: api.context.watchers.count == 20)

        await _fill(api, ["t/new"])

        assert {len(pairs) for pairs in await asyncio.gather(*watchers)} == {601}
        assert rendered == [*keys, "t/new"]


async def test_clients_with_other_rights_get_other_renderings() -> None:
    tokens = {pattern: token_file.mint() for pattern in ("t/*", "t/a/2", "t/b*")}
    entries = [
        token_file.entry(f"c{n}", {Permission.READ_KEYS: [pattern]}, admin=False)
        % digest
        for n, (pattern, (_, digest)) in enumerate(tokens.items())
    ]
    async with running_consul(gate=Gate(token_file.read("".join(entries)))) as api:
        await _fill(api, ["t/a/1", "t/a/2", "t/b/1"])

        for _ in range(3):  # The fast path learns them.
            assert [
                await _json(api, "t/?keys&separator=/&stale", token)
                for token, _ in tokens.values()
            ] == [["t/a/", "t/b/"], ["t/a/"], ["t/b/"]]


@pytest.mark.parametrize("options", ["keys", "keys&stale"])
async def test_a_shared_list_follows_each_change(options: str) -> None:
    async with running_consul() as api:
        store = api.context.keys.store
        for verb, key, listed in (
            (Verb.SET, "t/a1", ["t/a1"]),
            (Verb.SET, "t/b", ["t/a1"]),
            (Verb.SET, "t/a2/x", ["t/a1", "t/a2/x"]),
            (Verb.DELETE, "t/b", ["t/a1", "t/a2/x"]),
            (Verb.DELETE, "t/a1", ["t/a2/x"]),
        ):
            await _apply(api, verb, [key], b"")
            newest = max(pair.modified_at for pair in store.walk("t/a"))
            for _ in range(3):
                answer = await api.get(f"/v1/kv/t/a?{options}")
                assert orjson.loads(answer.body) == listed
                position = max(
                    newest, store.stamp_of_folder("t/a"), *store.stamps_within("t/a")
                )
                assert int(answer.headers[INDEX]) == position


async def test_a_tree_that_changes_while_it_is_scanned_has_an_index_before_that(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(trees, "SCANNED_AT_ONCE", 1)
    async with running_consul() as api:
        await _fill(api, _numbered(2_000))
        store, lane = api.context.keys.store, api.context.pacer.lane("test")
        filled_at = store.keys_changed_at
        reading = asyncio.create_task(trees.Trees(api.context.keys, lane).read("t/"))
        await asyncio.sleep(0)  # It copies the tree, and uses up its turn.

        await _apply(api, Verb.DELETE, ["t/00000"], b"")

        assert not reading.done()
        tree, position = await reading
        assert tree is not None
        assert (len(tree.pairs), position) == (2_000, filled_at)


@pytest.mark.slow
@both_paths
async def test_slow_readers_of_old_lists_are_bounded(
    plain: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tree_reads, "MAX_SHARED_BYTES", MIB)
    monkeypatch.setattr(trees, "MAX_BYTES", MIB)
    monkeypatch.setattr(trees, "MAX_TREE_BYTES", MIB)
    async with running_consul(plain=plain) as api:
        await _fill(api, _numbered(100), LARGEST)
        await _fill(api, ["small"])

        async with _not_reading(api, "t/?recurse"):
            assert (await api.get("/v1/kv/t/0001?recurse")).status == 500
            assert await _json(api, "s?keys") == ["small"]

        for attempt in count():
            if (await api.get("/v1/kv/t/0001?recurse")).status == 200:
                break
            assert attempt < 1_000


@pytest.mark.slow
@both_paths
@pytest.mark.parametrize("is_txn", [False, True], ids=["list", "txn"])
@pytest.mark.parametrize(
    ("replaced", "is_whole"),
    [(_numbered(3), False), (["t/00000"] * 3, True), (_numbered(3, "u/"), True)],
    ids=["its-keys", "one-key-often", "other-keys"],
)
async def test_a_slow_reader_is_cut_off_when_it_keeps_too_many_old_values(
    plain: bool,
    is_txn: bool,
    replaced: list[str],
    is_whole: bool,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(old_values, "MAX_BYTES", MIB)
    request = b"GET /v1/kv/t/?recurse HTTP/1.1\r\n%b\r\n"
    if is_txn:
        request = b"PUT /v1/txn HTTP/1.1\r\n%bContent-Length: 39\r\n\r\n"
        request += b'[{"KV":{"Verb":"get-tree","Key":"t/"}}]'
    async with running_consul(plain=plain) as api:
        await _fill(api, _numbered(40) + _numbered(3, "u/"), LARGEST)
        reader, writer = await asyncio.open_connection(LOOPBACK, api.port)
        writer.write(request % b"Host: x\r\nConnection: close\r\n")
        assert (await reader.readline()).startswith(b"HTTP/1.1 200")

        for number, key in enumerate(replaced):
            await _fill(api, [key], bytes([number + 1]) * MAX_VALUE_BYTES)

        rest = b""
        with suppress(ConnectionError):
            rest = await reader.read()
        assert rest.endswith(b"\r\n0\r\n\r\n") is is_whole
        reset(writer)


@both_paths
async def test_the_long_results_of_a_transaction_are_a_stream(plain: bool) -> None:
    async with running_consul(plain=plain) as api:
        await _fill(api, keys := _numbered(600))
        await _fill(api, ["large"], LARGEST)
        steps = [("set", "new"), ("get", "large"), ("get", "large"), ("get-tree", "t/")]
        body = [{"KV": {"Verb": verb, "Key": key}} for verb, key in steps]

        answer = await api.request("PUT", "/v1/txn", body=body)

        assert answer.headers["Transfer-Encoding"] == "chunked"
        pairs = [result["KV"] for result in orjson.loads(answer.body)["Results"]]
        assert [pair["Key"] for pair in pairs] == ["new", "large", "large", *keys]
        assert b64decode(pairs[2]["Value"]) == LARGEST


@both_paths
async def test_a_long_list_of_sessions_is_a_stream(plain: bool) -> None:
    ids = _numbered(sessions.MAX_UNSTREAMED + 1)
    async with running_consul(plain=plain) as api:
        for each in ids:
            command = OpenSession(session_id=each, terms=Terms(node=each[2:]), at_ms=0)
            await api.consensus.propose(
                encode(command), deadline_s=api.context.deadline_s()
            )

        for path, listed in (
            ("list", ids),
            ("list?pretty", ids),
            ("node/00300", ["t/00300"]),
            ("node/x", []),
        ):
            answer = await api.get(f"/v1/session/{path}")
            assert answer.headers["Transfer-Encoding"] == "chunked"
            assert [one["ID"] for one in orjson.loads(answer.body)] == listed
