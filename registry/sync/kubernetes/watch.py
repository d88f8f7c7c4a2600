"""Keeps the objects of one kind current: lists them, then watches for changes."""

import asyncio
import random
import time
from collections.abc import Callable
from http import HTTPStatus

import msgspec

from registry.support.backoff import Backoff
from registry.sync.kubernetes.api import Api, ApiError, Status, extend, whole
from registry.sync.kubernetes.objects import Key, KubernetesService, Slice
from registry.sync.kubernetes.pod_labels import LabelledPod
from registry.sync.source import NOT_READ

PAGE = 100
MAX_PAGES = 10_000
MIN_PAUSE_S, MAX_PAUSE_S = 0.1, 5.0
# The server is asked to end a watch after this share of our own timeout. So a quiet
# watch ends normally, and a timeout means that the connection is dead.
WATCH_SHARE = 0.75


class _Position(msgspec.Struct):
    version: str = msgspec.field(name="resourceVersion")
    next: str = msgspec.field(name="continue", default="")


class _Page(msgspec.Struct):
    metadata: _Position
    items: list[msgspec.Raw] | None


class _Event(msgspec.Struct):
    type: str
    object: msgspec.Raw


class Watch[T: (KubernetesService, Slice, LabelledPod)]:
    """Lists and watches objects.

    After a failure, it keeps the known objects until it has listed them again.
    """

    def __init__(
        self,
        api: Api,
        path: str,
        kind: type[T],
        on_change: Callable[[T | None, T | None], None],
        on_state: Callable[[], None],
    ) -> None:
        """``on_change`` is called with the former and the new object.

        ``on_state`` is called whenever ``error`` changes.
        """
        self._api = api
        self._path = path
        self._decoder: msgspec.json.Decoder[T] = msgspec.json.Decoder(kind)
        self._on_change: Callable[[T | None, T | None], None] = on_change
        self._on_state = on_state
        self._objects: dict[Key, T] = {}
        self._version = ""
        # Why the objects may be outdated; empty if they are current.
        self.error = NOT_READ

    async def run(self) -> None:
        """Run until cancelled."""
        backoff, was_gone = Backoff(MIN_PAUSE_S, MAX_PAUSE_S, random.random), False
        while True:
            began_s, retry_after_s = time.monotonic(), 0
            try:
                if not self._version:
                    await self._list()
                began_s = time.monotonic()
                await self._watch()
                was_gone = False
            except ApiError as error:
                self._version, retry_after_s = "", error.retry_after_s
                # One 410 Gone (version too old) is normal. Two in a row are an error.
                if error.status != HTTPStatus.GONE or was_gone:
                    self._set_error(str(error))
                was_gone = error.status == HTTPStatus.GONE
            has_lasted = time.monotonic() - began_s > MAX_PAUSE_S
            if has_lasted:
                backoff.reset()
            pause_s = 0 if has_lasted else backoff.next_s()
            await asyncio.sleep(max(retry_after_s, pause_s))

    def _set_error(self, error: str) -> None:
        if error != self.error:
            self.error = error
            self._on_state()

    async def _list(self) -> None:
        found: dict[Key, T] = {}
        query: dict[str, str | int] = {"limit": PAGE}
        for _ in range(MAX_PAGES):
            async with self._api.request("GET", self._path, query) as content:
                page = msgspec.json.decode(await whole(content), type=_Page)
                for item in page.items or ():
                    one = self._decoder.decode(item)
                    found[one.metadata.key] = one
            if not page.metadata.next:
                for key in self._objects.keys() | found.keys():
                    self._set(key, found.get(key))
                self._version = page.metadata.version
                return
            query["continue"] = page.metadata.next
        raise ApiError(f"{self._path} has more than {MAX_PAGES} pages")

    async def _watch(self) -> None:
        query: dict[str, str | int] = {
            "watch": "true",
            "allowWatchBookmarks": "true",
            "resourceVersion": self._version,
            "timeoutSeconds": max(1, int(self._api.answer_s * WATCH_SHARE)),
        }
        async with self._api.request("GET", self._path, query) as content:
            self._set_error("")
            rest = bytearray()
            async for data in content.iter_any():
                extend(rest, data)
                if b"\n" in data:
                    *lines, rest = rest.split(b"\n")
                    for line in filter(None, lines):
                        self._take(msgspec.json.decode(line, type=_Event))

    def _take(self, event: _Event) -> None:
        if event.type == "ERROR":
            status = msgspec.json.decode(event.object, type=Status)
            text = f"the API server {self._api.url} ended a watch: {status.message}"
            raise ApiError(text, status.code)
        one = self._decoder.decode(event.object)
        self._version = one.metadata.resource_version
        if event.type != "BOOKMARK":
            self._set(one.metadata.key, None if event.type == "DELETED" else one)

    def _set(self, key: Key, new: T | None) -> None:
        former = self._objects.get(key)
        if new == former:
            return
        if new is None:
            del self._objects[key]
        else:
            self._objects[key] = new
        self._on_change(former, new)
