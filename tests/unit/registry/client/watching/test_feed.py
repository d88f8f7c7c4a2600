"""The task that follows all watched services."""

import asyncio
import json
from collections.abc import AsyncIterator, Mapping
from contextlib import aclosing, asynccontextmanager
from itertools import pairwise
from types import SimpleNamespace
from typing import Any, cast

import pytest

from registry.client.asking.asker import Asker
from registry.client.asking.transport import HttpTransport, ReplicaResponse
from registry.client.errors import ClientClosed
from registry.client.instance import Instance
from registry.client.listing import Listing
from registry.client.watching.feed import Feed
from tests.support.simulation.virtual import virtually

URL = "http://registry"


class SlowToLetGo:
    """A transport whose connections take a moment to close, as they do while
    several addresses of a name are tried.
    """

    def __init__(self) -> None:
        self.paths: list[str] = []

    @asynccontextmanager
    async def stream(
        self, url: str, path: str, headers: Mapping[str, str], *, silence_s: float
    ) -> AsyncIterator[Any]:
        """See HttpTransport: nothing is ever answered."""
        self.paths.append(path)
        try:
            await asyncio.Event().wait()
            yield None
        finally:
            await asyncio.sleep(0.01)


class Full:
    """A transport to a replica that has as many watchers as it takes."""

    def __init__(self) -> None:
        self.asked = 0
        self.status, self.code = 503, "too_many_watchers"
        self.port, self.reads = 1, 0

    @asynccontextmanager
    async def stream(
        self, url: str, path: str, headers: Mapping[str, str], *, silence_s: float
    ) -> AsyncIterator[Any]:
        """See HttpTransport."""
        self.asked += 1
        content = asyncio.StreamReader()
        content.feed_data(json.dumps({"code": self.code}).encode())
        yield SimpleNamespace(status=self.status, content_type="", content=content)

    async def exchange(
        self, url: str, method: str, path: str, body: object, *, within_s: float
    ) -> ReplicaResponse:
        """Answer a read. A query that waits is a watcher, too."""
        assert path.endswith("wait=0s")
        self.reads += 1
        listed = [{"service_id": "", "host": "a", "port": self.port}]
        text = json.dumps({"instances": listed}).encode()
        return ReplicaResponse(url, 200, text, index=self.port)


@pytest.mark.parametrize(
    "refusal", [(503, "too_many_watchers"), (429, ""), (500, "internal_error")]
)
@virtually
async def test_refused_watch_is_replaced_by_a_few_reads(refusal) -> None:
    transport: Any = Full()
    transport.status, transport.code = refusal
    asker = Asker([URL, f"{URL}2"], transport, timeout_s=1.0)
    feed = Feed(asker, transport, on_new_cluster=lambda: None)
    views = [feed.add(name, Listing((), 1)) for name in ("web", "api")]
    for transport.port in range(1, 9):
        await asyncio.sleep(6.0)
        assert [view.pick().port for view in views] == [transport.port] * 2
    await feed.close()

    assert transport.reads <= 2 * 48


@virtually
async def test_refused_token_keeps_the_list_and_is_tried_every_few_seconds() -> None:
    transport: Any = Full()
    transport.status, transport.code = 401, "token_unknown"
    asker = Asker(list("abc"), transport, timeout_s=1.0)
    feed = Feed(asker, transport, on_new_cluster=lambda: None)
    view = feed.add("web", Listing.of([Instance(service_id="", host="a", port=7)], 1))
    await asyncio.sleep(20.0)
    before = transport.asked
    await asyncio.sleep(60.0)
    await feed.close()

    assert 6 <= transport.asked - before <= 13
    assert view.pick().port == 7


@virtually
async def test_replica_with_too_many_watchers_is_paused() -> None:
    transport = Full()
    asker = Asker([URL], cast(HttpTransport, transport), timeout_s=1.0)
    feed = Feed(asker, cast(HttpTransport, transport), on_new_cluster=lambda: None)
    feed.add("web", Listing((), 1))
    await asyncio.sleep(60.0)
    await feed.close()

    assert 4 <= transport.asked <= 13
    assert asker.replicas.choose(60.0) == (URL, 0.0), "for all else it has time"


@virtually
async def test_watching_another_service_does_not_reset_the_age_of_lists() -> None:
    transport = cast(HttpTransport, Full())
    asker = Asker([URL], transport, timeout_s=1.0)
    feed = Feed(asker, transport, on_new_cluster=lambda: None)
    web = feed.add("web", Listing((), 1))
    assert web.age_s == 0.0
    await asyncio.sleep(5.0)
    feed.add("api", Listing((), 1))

    assert web.age_s > 0.0
    await feed.close()


@virtually
async def test_names_that_are_too_long_for_a_request_line_are_left_out() -> None:
    transport = SlowToLetGo()
    asker = Asker([URL], cast(HttpTransport, transport), timeout_s=1.0)
    feed = Feed(asker, cast(HttpTransport, transport), on_new_cluster=lambda: None)
    for number in range(60):
        feed.add(f"{number}-" + "x" * 200, Listing((), 7))
    await asyncio.sleep(0.1)
    await feed.close()

    assert transport.paths == ["/events?min_index=7"]


@virtually
async def test_view_cannot_be_added_to_a_closed_client() -> None:
    transport = cast(HttpTransport, Full())
    asker = Asker([URL], transport, timeout_s=1.0)
    feed = Feed(asker, transport, on_new_cluster=lambda: None)
    await feed.close()

    with pytest.raises(ClientClosed):
        feed.add("web", Listing((), 1))


class Rebuilt:
    """A transport to a new cluster, behind a proxy that buffers streams."""

    def __init__(self) -> None:
        self.index, self.ports = 500, [1, 2]

    @asynccontextmanager
    async def stream(
        self, url: str, path: str, headers: Mapping[str, str], *, silence_s: float
    ) -> AsyncIterator[Any]:
        """See HttpTransport."""
        yield SimpleNamespace(status=404, content_type="text/html")

    async def exchange(
        self, url: str, method: str, path: str, body: object, *, within_s: float
    ) -> ReplicaResponse:
        """Answer a blocking query."""
        index = int(path.partition("index=")[2].partition("&")[0])
        if index > self.index:
            return ReplicaResponse(url, 409, b'{"code": "index_unknown_history"}')
        if index == self.index:
            await asyncio.sleep(1.0)
        listed = [{"service_id": "", "host": "a", "port": port} for port in self.ports]
        text = json.dumps({"instances": listed}).encode()
        return ReplicaResponse(url, 200, text, index=self.index)


@virtually
async def test_queries_to_a_new_cluster_empty_no_list() -> None:
    rebuilt, heard = Rebuilt(), list[str]()
    transport = cast(HttpTransport, rebuilt)
    asker = Asker([URL], transport, timeout_s=1.0)
    feed = Feed(asker, transport, on_new_cluster=lambda: heard.append("new cluster"))
    view = feed.add("web", Listing((), 1))
    await asyncio.sleep(5.0)
    rebuilt.index, rebuilt.ports = 3, []
    await asyncio.sleep(5.0)
    assert ([one.port for one in view.instances], heard) == ([1, 2], ["new cluster"])
    rebuilt.index, rebuilt.ports = 4, [2]
    await asyncio.sleep(5.0)
    assert [one.port for one in view.instances] == [1, 2]
    await asyncio.sleep(20.0)
    await feed.close()

    assert [one.port for one in view.instances] == [2]


@virtually
async def test_stream_that_ends_late_does_not_disturb_the_next_one() -> None:
    """Else a service that is watched later is never asked for: its view would be old
    and say that it is not.
    """
    transport = cast(HttpTransport, SlowToLetGo())
    asker = Asker([URL], transport, timeout_s=1.0)
    feed = Feed(asker, transport, on_new_cluster=lambda: None)
    first = feed.add("first", Listing((), 1))
    await asyncio.sleep(0.001)

    first.close()
    feed.add("second", Listing((), 1))
    await asyncio.sleep(0.1)
    feed.add("third", Listing((), 1))
    await asyncio.sleep(0.1)

    asked = cast(SlowToLetGo, transport).paths
    await feed.close()
    assert "service=second&service=third" in asked[-1]


class Proxied:
    """A transport to a replica behind a proxy that forwards whole answers only, and
    gives up on them after a while.
    """

    def __init__(self, *, patience_s: float = 60.0, begins: bytes = b"") -> None:
        self.port = 0
        # When streams were opened, and how long queries were to wait.
        self.streams_s: list[float] = []
        self.waits_s: list[int] = []
        self._patience_s = patience_s
        self._begins = begins

    @asynccontextmanager
    async def stream(
        self, url: str, path: str, headers: Mapping[str, str], *, silence_s: float
    ) -> AsyncIterator[Any]:
        """See HttpTransport. The proxy may pass on how a stream begins."""
        self.streams_s.append(asyncio.get_running_loop().time())
        if self._begins:
            content = SimpleNamespace(iter_any=lambda: self._silent(silence_s))
            kind = "text/event-stream"
            yield SimpleNamespace(
                status=200, content_type=kind, headers={}, content=content
            )
        else:
            await asyncio.sleep(self._patience_s)
            html = asyncio.StreamReader()
            html.feed_data(b"<html>Gateway Time-out</html>")
            yield SimpleNamespace(status=504, content_type="text/html", content=html)

    async def _silent(self, silence_s: float) -> AsyncIterator[bytes]:
        yield self._begins
        await asyncio.sleep(min(silence_s, self._patience_s))
        raise ConnectionResetError if self._patience_s < silence_s else TimeoutError

    async def exchange(
        self, url: str, method: str, path: str, body: object, *, within_s: float
    ) -> ReplicaResponse:
        """Answer a blocking query, or ``GET /ready``."""
        _, _, wait = path.partition("wait=")
        wait_s = int(wait.partition("s")[0] or 0)
        self.waits_s.append(wait_s)
        if "index=7" in path:
            await asyncio.sleep(min(wait_s, self._patience_s))
            if wait_s > self._patience_s:
                return ReplicaResponse(url, 504, b"<html>Gateway Time-out</html>")
        listed = [{"service_id": "", "host": "a", "port": self.port}]
        return ReplicaResponse(
            url, 200, json.dumps({"instances": listed}).encode(), index=7
        )


@virtually
async def test_stream_is_tried_again_after_growing_pauses() -> None:
    proxied = Proxied()
    transport = cast(HttpTransport, proxied)
    asker = Asker([URL], transport, timeout_s=1.0)
    feed = Feed(asker, transport, on_new_cluster=lambda: None)
    feed.add("web", Listing((), 1))
    await asyncio.sleep(1_000.0)
    await feed.close()

    pauses_s = [b - a for a, b in pairwise(proxied.streams_s)]
    assert [round(pause_s, -1) for pause_s in pauses_s] == [70, 130, 250, 490]


@virtually
async def test_age_counts_while_a_proxy_holds_back_the_events() -> None:
    """It has passed on the first bytes, which tell nothing."""
    transport = cast(HttpTransport, Proxied(begins=b"retry: 100\n\nevent: reset\n"))
    asker = Asker([URL], transport, timeout_s=1.0)
    feed = Feed(asker, transport, on_new_cluster=lambda: None)
    view = feed.add("web", Listing((), 1))
    await asyncio.sleep(30.0)
    assert view.age_s > 0.0
    await asyncio.sleep(15.0)
    assert (view.age_s, len(view.instances)) == (0.0, 1), "queries replace the events"
    await feed.close()


@virtually
async def test_proxy_that_ends_each_stream_before_an_event_is_noticed() -> None:
    proxied = Proxied(begins=b"retry: 100\n\n", patience_s=6.0)
    transport = cast(HttpTransport, proxied)
    asker = Asker([URL], transport, timeout_s=1.0)
    feed = Feed(asker, transport, on_new_cluster=lambda: None)
    view = feed.add("web", Listing((), 1))
    await asyncio.sleep(7.0)
    await feed.close()

    assert (len(proxied.streams_s), len(view.instances)) == (1, 1)


@pytest.mark.slow
@virtually
async def test_many_services_are_read_one_after_another() -> None:
    """Queries that wait would occupy all connections of the client."""
    proxied = Proxied()
    transport = cast(HttpTransport, proxied)
    asker = Asker([URL], transport, timeout_s=1.0)
    feed = Feed(asker, transport, on_new_cluster=lambda: None)
    views = [feed.add(f"web-{number}", Listing((), 1)) for number in range(500)]
    await asyncio.sleep(10.0)
    assert all(view.instances for view in views)
    before = len(proxied.waits_s)
    await asyncio.sleep(40.0)
    await feed.close()

    assert max(proxied.waits_s) == 0
    assert 700 <= len(proxied.waits_s) - before <= 1_050


@virtually
async def test_queries_wait_no_longer_than_a_proxy_does() -> None:
    proxied = Proxied(patience_s=5.0)
    transport = cast(HttpTransport, proxied)
    asker = Asker([URL], transport, timeout_s=1.0)
    feed = Feed(asker, transport, on_new_cluster=lambda: None)
    view = feed.add("web", Listing((), 1))
    await asyncio.sleep(45.0)
    proxied.port = 80
    await asyncio.sleep(5.0)
    await feed.close()

    assert [one.port for one in view.instances] == [80]
    assert proxied.waits_s[-1] == 3


@virtually
async def test_the_former_stream_does_not_empty_a_service_that_was_just_added() -> None:
    one, added = Instance(service_id="a", host="a", port=1), []

    async def events():
        if not added:
            added.append(feed.add("api", Listing.of([one], 1)))
            yield b"event: reset\ndata: {}\nid: c-2\n\n"
        await asyncio.Event().wait()

    @asynccontextmanager
    async def stream(*_, **__):
        async with aclosing(events()) as data:
            content = SimpleNamespace(iter_any=lambda: data)
            yield SimpleNamespace(
                status=200,
                content_type="text/event-stream",
                headers={},
                content=content,
            )

    transport = cast(HttpTransport, SimpleNamespace(stream=stream))
    asker = Asker([URL], transport, timeout_s=1.0)
    feed = Feed(asker, transport, on_new_cluster=lambda: None)
    feed.add("web", Listing((), 1))
    await asyncio.sleep(1.0)
    await feed.close()

    assert added[0].instances == (one,)


class Frozen:
    """A transport to replicas that hang."""

    def __init__(self) -> None:
        self.urls: list[str] = []

    async def exchange(self, url: str, *_: object, within_s: float) -> None:
        await asyncio.sleep(within_s)
        raise TimeoutError

    @asynccontextmanager
    async def stream(self, url: str, *_: object, **__: object) -> AsyncIterator[None]:
        self.urls.append(url)
        await asyncio.Event().wait()
        yield


@virtually
async def test_stream_skips_the_other_frozen_replicas() -> None:
    transport: Any = Frozen()
    asker = Asker(list("abcdefg"), transport, timeout_s=1.0, random=lambda: 0.0)
    feed = Feed(asker, transport, on_new_cluster=lambda: None)
    feed.add("web", Listing((), 1))
    await asyncio.sleep(10.5)
    feed.add("shop", Listing((), 1))  # While it tests b and c.
    await asyncio.sleep(2.0)
    await feed.close()

    assert transport.urls == ["a", "d"]
