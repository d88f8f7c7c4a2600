"""Blocking queries over HTTP: answered when something has changed, or time is over."""

import asyncio

import pytest

from tests.support.api.harness import LOOPBACK, Answer, Harness, running


def _asking(harness: Harness, path: str, **headers: str) -> asyncio.Task[Answer]:
    return asyncio.create_task(harness.get(path, headers))


async def _begin(harness: Harness) -> None:
    """Let there be an index to ask with."""
    await harness.register({"name": "other", "host": "10.0.0.9", "port": 80})


async def _watching(harness: Harness, count: int) -> None:
    """Wait until so many clients wait for a change."""
    wanted = b"registry_watchers %d.0" % count
    while wanted not in harness.context.metrics.exposition():
        await asyncio.sleep(0.001)


@pytest.mark.parametrize("plain", [False, True])
async def test_a_query_is_answered_when_its_service_changes(plain: bool) -> None:
    async with running(plain=plain) as harness:
        await harness.register()
        await harness.get("/services/web")  # the fast path knows the list now
        web = _asking(harness, "/services/web?index=1&wait=30s")
        new = _asking(harness, "/services/new?index=1&wait=30s")
        every = _asking(harness, "/services?index=1&wait=30s")
        await _watching(harness, 3)

        await harness.register({"name": "web", "host": "10.0.0.2", "port": 80})

        assert (await web).headers["X-Registry-Index"] == "2"
        assert len((await web).json["instances"]) == 2  # type: ignore[arg-type]
        assert b'"instances":2' in (await every).body
        assert not new.done()
        await harness.register({"name": "new", "host": "10.0.0.3", "port": 80})
        assert b"10.0.0.3" in (await new).body
        await _watching(harness, 0)


async def test_a_query_without_a_change_is_answered_after_its_wait() -> None:
    async with running() as harness:
        await harness.register()
        first = await harness.get("/services/web")
        again = await harness.get("/services/web?index=1&wait=10ms")
        etag = {"If-None-Match": first.headers["ETag"]}
        unchanged = await harness.get("/services/web?index=1&wait=10ms", etag)

    assert again.json["instances"] == first.json["instances"]
    assert unchanged.status == 304


async def test_the_returned_index_of_an_unknown_service_can_be_waited_on() -> None:
    async with running() as harness:
        await _begin(harness)
        first = await harness.get("/services/new?index=0&wait=600s")
        index = first.headers["X-Registry-Index"]
        again = await harness.get(f"/services/new?index={index}&wait=10ms")
        waiting = _asking(harness, f"/services/new?index={index}&wait=600s")
        await _watching(harness, 1)

        await harness.register({"name": "new", "host": "10.0.0.1", "port": 80})

        assert (first.json["instances"], index) == ([], "1")
        assert again.headers["X-Registry-Index"] == index
        assert (await waiting).headers["X-Registry-Index"] == "2"


async def test_a_list_of_another_cluster_is_answered_at_once() -> None:
    async with running() as harness:
        await harness.register()
        etag = {"If-None-Match": 'W/"dead-1"'}

        answer = await harness.get("/services/web?index=1&wait=600s", etag)

    assert answer.status == 200


async def test_the_index_of_a_lost_cluster_is_not_returned() -> None:
    """The next query waits, instead of being refused because of an index that was
    never reached.
    """
    async with running() as harness:
        await harness.register()
        etag = {"If-None-Match": 'W/"dead-5000"'}
        first = await harness.get("/services/web?index=5000&wait=600s", etag)
        index = first.headers["X-Registry-Index"]
        again = await harness.get(f"/services/web?index={index}&wait=10ms")

    assert (first.status, index) == (200, "1")
    assert again.status == 200


@pytest.mark.parametrize(
    ("query", "status", "code"),
    [
        ("index=7", 409, "index_unknown_history"),
        ("index=7&wait=0", 409, "index_unknown_history"),
        ("wait=3s", 400, "invalid_field"),
        ("index=1&wait=601s", 400, "invalid_field"),
        ("index=1&wait=1h", 400, "invalid_field"),
        ("index=1&wait=-1s", 400, "invalid_field"),
        ("index=x", 400, "invalid_field"),
        ("index=1&index=2", 400, "invalid_field"),
    ],
)
async def test_what_makes_no_sense_is_refused(
    query: str, status: int, code: str
) -> None:
    async with running() as harness:
        await harness.register()
        for path in ("/services/web", "/services"):
            answer = await harness.get(f"{path}?{query}")

            assert (answer.status, answer.code) == (status, code)


async def test_a_client_that_hangs_up_is_forgotten() -> None:
    async with running() as harness:
        await _begin(harness)
        _, writer = await asyncio.open_connection(LOOPBACK, harness.port)
        writer.write(b"GET /services/web?index=1&wait=600s HTTP/1.1\r\nHost: x\r\n\r\n")
        await _watching(harness, 1)
        writer.close()

        await _watching(harness, 0)


async def test_waiting_clients_are_limited_and_other_requests_are_answered() -> None:
    async with running(max_connections=4) as harness:
        await _begin(harness)
        waiting = [_asking(harness, "/services/web?index=1&wait=30s") for _ in range(3)]
        await _watching(harness, 3)

        refused = await harness.get("/services/web?index=1&wait=30s")
        await harness.register()

        assert (refused.status, refused.code) == (503, "too_many_watchers")
        assert [answer.status for answer in await asyncio.gather(*waiting)] == [200] * 3


async def test_a_stop_answers_all_waiting_clients() -> None:
    async with running() as harness:
        await _begin(harness)
        waiting = _asking(harness, "/services/web?index=1&wait=600s")
        await _watching(harness, 1)

        await harness.server.stop()

        assert (await waiting).status == 200


async def test_a_replica_that_is_behind_refuses_blocking_queries() -> None:
    async with running() as harness:
        harness.consensus.not_caught_up()

        answer = await harness.get("/services/web?index=1&wait=30s")

    assert (answer.status, answer.code) == (503, "not_caught_up")
