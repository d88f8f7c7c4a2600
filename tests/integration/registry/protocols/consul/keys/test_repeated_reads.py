"""The fast path repeats a plain read of keys from stored bytes, after a barrier."""

import asyncio

import pytest

from registry.errors import NoLeader
from registry.http.access import token_file
from registry.http.access.gate import Gate
from registry.http.access.grants import Permission
from registry.protocols.consul.keys.queries import Queries
from tests.support.api.consul import running_consul
from tests.support.api.harness import Harness
from tests.support.api.tokens import bearer
from tests.support.until import until

TARGETS = ["/v1/kv/a/k", "/v1/kv/a/?recurse", "/v1/kv/a/k?consistent"]


async def _put(api: Harness, value: bytes) -> None:
    assert (await api.request("PUT", "/v1/kv/a/k", raw=value)).status == 200


@pytest.mark.parametrize("target", TARGETS)
async def test_each_repetition_takes_a_barrier_but_no_handler(
    target: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running_consul() as api:
        await _put(api, b"1")
        first, barriers = await api.get(target), api.consensus.barriers
        monkeypatch.delattr(Queries, "reach")

        again = [await api.get(target) for _ in range(3)]

        assert {(one.status, one.body) for one in again} == {(200, first.body)}
        assert api.consensus.barriers == barriers + 3


@pytest.mark.parametrize("target", TARGETS)
@pytest.mark.parametrize("method", ["PUT", "DELETE"])
async def test_a_repetition_shows_what_was_applied_during_its_barrier(
    target: str, method: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running_consul() as api:
        await _put(api, b"1")
        await api.get(target)
        await api.get(target)
        waiting: list[asyncio.Event] = []

        async def barrier(**_: float) -> None:
            waiting.append(asyncio.Event())
            await waiting[-1].wait()

        monkeypatch.setattr(api.consensus, "barrier", barrier)
        reading = asyncio.create_task(api.get(target))
        await until(lambda: bool(waiting))
        await api.request(method, "/v1/kv/a/k", raw=b"222")
        waiting[0].set()

        answer = await reading
        assert b"MjIy" in answer.body if method == "PUT" else answer.status == 404
        assert len(waiting) == 1


@pytest.mark.parametrize("target", TARGETS)
async def test_a_repetition_fails_with_its_one_barrier(
    target: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running_consul() as api:
        await _put(api, b"1")
        await api.get(target)
        failed = []

        async def barrier(**_: float) -> None:
            failed.append(True)
            raise NoLeader("cut off")

        monkeypatch.setattr(api.consensus, "barrier", barrier)

        assert (await api.get(target)).status == 500
        assert failed == [True]


async def test_a_repetition_needs_the_same_token() -> None:
    (good, digest), (other, other_digest) = token_file.mint(), token_file.mint()
    text = token_file.entry(
        "a", {Permission.WRITE_KEYS: ["a/*"]}, admin=False, backup=True
    )
    narrow = token_file.entry("b", {Permission.READ_KEYS: ["b/*"]}, admin=False)
    gate = Gate(token_file.read(text % digest + narrow % other_digest))
    async with running_consul(gate=gate) as api:
        await api.request("PUT", TARGETS[0], raw=b"1", headers=bearer(good))

        answers = [await api.get(TARGETS[0], bearer(t)) for t in (good, good, other)]

        assert [answer.status for answer in answers] == [200, 200, 403]
