"""What the reconciler needs from a source."""

import asyncio
import hashlib
import re
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Self

import msgspec

from registry.catalog import limits
from registry.texts.visible import visible

if TYPE_CHECKING:
    from registry.commands.syncing.target import Target

NOT_READ = "the first list is not complete yet"

_DIGEST_CHARS = 12
_NOT_IN_IDS = re.compile(r"^[^A-Za-z0-9_]+|[^A-Za-z0-9._-]+")


class Wanted(msgspec.Struct, frozen=True, gc=False):
    """One instance that a source wants listed."""

    service_id: str
    # Where it comes from, for people: "pod shop/web-0 of Service web".
    origin: str
    # The body of ``POST /register``.
    body: Mapping[str, object]
    # Why it must not be called now; empty: it is healthy, or its checks decide.
    trouble: str
    # Changes with each of the fields above.
    digest: str

    @classmethod
    def of(
        cls,
        sync: str,
        key: Sequence[str],
        origin: str,
        body: Mapping[str, object],
        trouble: str = "",
    ) -> Self:
        """``key`` is unique within the sync, and the same after a restart.

        Unless the body has a ``service_id``, the id is the key's first part and a hash.
        """
        origin, trouble = stored(origin), stored(trouble)
        service_id = str(body.get("service_id") or unique_name(key[0], sync, *key))
        return cls(service_id, origin, body, trouble, _digest(origin, body, trouble))


def unique_name(readable: str, *parts: str) -> str:
    """Return a valid id or name of a sync, which differs if the ``parts`` do."""
    room = limits.MAX_SERVICE_ID_LENGTH - _DIGEST_CHARS - 1
    beginning = _NOT_IN_IDS.sub("-", readable).strip("-")[:room]
    return f"{beginning}-{_digest(*map(visible, parts))}".lstrip("-")


def stored(text: str) -> str:
    """Return an origin as the registry keeps it. Different ones stay different."""
    text, room = visible(text), limits.MAX_ORIGIN_LENGTH
    if len(text) <= room:
        return text
    return f"{text[: room - _DIGEST_CHARS - 1]}…{_digest(text)}"


def _digest(*parts: object) -> str:
    encoded = msgspec.json.encode(parts, order="sorted")
    return hashlib.sha256(encoded).hexdigest()[:_DIGEST_CHARS]


@dataclass(frozen=True, slots=True)
class Listing:
    """All that a source has. Copies that are missing here end, unless it keeps them."""

    wanted: Sequence[Wanted]
    # What a person should mend, each with its place and cause.
    problems: Sequence[str] = ()
    # True for a ``stored`` origin whose state is unknown, such as a broken file.
    keeps: Callable[[str], bool] = lambda _origin: False
    # Remarks for the log, such as a field that has no effect.
    warnings: Sequence[str] = ()


class Source(ABC):
    """Follows pods, containers or files.

    1. ``follow`` calls ``changed`` once it has a complete list, and after each change.
    2. It calls ``failed`` when its list may be outdated, and ``changed`` when it is
       current again. In between, the reconciler changes no copy.
    """

    # "kubernetes", "docker" or "files".
    kind: str

    def __init__(self, name: str) -> None:
        # The name of the sync. If it is empty, ``follow`` sets it once, before its
        # first call of ``changed``.
        self.name = name
        # Differs between sources that got one name by mistake; empty: not known.
        self.identity = ""
        # Why there is no current list; empty if there is one.
        self.error = NOT_READ
        self.failed_at_s = time.monotonic()
        self.news = asyncio.Event()

    @abstractmethod
    async def follow(self) -> None:
        """Read the source until cancelled; retry for ever when it fails."""

    @abstractmethod
    def listing(self) -> Listing:
        """Return the present list, without I/O. One call may follow many changes."""

    async def while_writing(self, target: "Target") -> None:
        """Do further work of the one process that writes, until cancelled."""
        return

    def changed(self) -> None:
        """Say that ``listing`` is complete and current."""
        self.error = ""
        self.news.set()

    def failed(self, cause: str) -> None:
        """Say why the source cannot be read, and what to do."""
        if not self.error:
            self.failed_at_s = time.monotonic()
        self.error = cause
        self.news.set()
