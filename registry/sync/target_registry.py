"""The requests that a sync sends to the registry. Each is safe to retry."""

import ssl
from collections.abc import Iterator, Sequence

import msgspec

from registry.client import Refused, Unavailable
from registry.client.asking.addresses import path_of
from registry.client.asking.asker import Asker
from registry.client.asking.caller import CALLER_HEADER, NO_CALLER
from registry.client.asking.reasons import NOT_A_REGISTRY
from registry.client.asking.transport import HttpTransport
from registry.client.credentials import FILE_SETTING, Authorization
from registry.errors import NotFound, SyncHeld, TokenRequired, UnknownToken
from registry.state.catalog import limits
from registry.state.catalog.syncs.syncs import TAKE_OVER_S
from registry.support.names.remote_names import link_name
from registry.sync.source_listing import WantedInstance
from registry.wire.reading import decode
from registry.wire.syncs import (
    Copies,
    Copy,
    CopyRemark,
    CopyRemarks,
    NamesReserved,
    ReservedNames,
    SyncTerm,
)

TIMEOUT_S = 8.0
_HINTS = {
    NotFound.code: "a sync needs replicas of version 0.3.0 or newer",
    TokenRequired.code: f"set {FILE_SETTING} to a token file, or use --token-file",
    UnknownToken.code: f"{FILE_SETTING} or --token-file must name a known token",
}


class TargetRegistry:
    """The registry that gets the copies. The methods raise RegistryError."""

    def __init__(
        self, urls: list[str], token: Authorization, tls: ssl.SSLContext | None
    ) -> None:
        self.transport = HttpTransport(
            {"User-Agent": "registry-sync", CALLER_HEADER: NO_CALLER},
            authorization=token,
            tls=tls,
        )
        self.asker = Asker(urls, self.transport, timeout_s=TIMEOUT_S)
        self.transport.learn_for(self.asker.replicas)
        self._step = 0

    async def report(self, sync: str, report: dict[str, object]) -> SyncTerm:
        """Begin or renew the lease of a sync."""
        held = await self._ask(SyncTerm, "PUT", path_of("syncs", sync), report)
        if not held.term:
            detail = (
                f"{held.holder} holds the sync {sync}, until it is stopped or has been"
                f" silent for {TAKE_OVER_S:g} s"
            )
            raise Refused(". ".join((detail, *held.problems)), code=SyncHeld.code)
        return held

    async def copies(self, sync: str) -> dict[str, Copy]:
        """Return all copies of a sync by their ids."""
        pages = await self._pages(Copies, sync, "copies")
        return {one.service_id: one for page in pages for one in page.copies}

    async def write(
        self,
        sync: str,
        term: int,
        put: Sequence[WantedInstance],
        remove: Sequence[str] = (),
        crashed: str = "",
    ) -> list[CopyRemark]:
        """Create or replace the copies in ``put``, and end those in ``remove``."""
        self._step += 1
        body = {"term": term, "step": self._step, "remove": remove, "crashed": crashed}
        path, items = path_of("syncs", sync, "copies"), list(map(_item, put))
        answer = await self._ask(CopyRemarks, "POST", path, body | {"put": items})
        return answer.remarks

    async def preview(
        self, sync: str, identity: str, put: Sequence[WantedInstance]
    ) -> list[CopyRemark]:
        """Return what ``write`` would return, without writing."""
        path = path_of("syncs", sync, "preview")
        body = {"identity": identity, "put": list(map(_item, put))}
        return (await self._ask(CopyRemarks, "POST", path, body)).remarks

    async def names(self, sync: str) -> dict[str, str]:
        """Return the owner of each name that a sync has reserved."""
        pages = await self._pages(ReservedNames, sync, "names")
        return {one.service_name: one.owner for page in pages for one in page.names}

    async def reserve(
        self, sync: str, term: int, owners: Sequence[tuple[str, str]]
    ) -> list[str]:
        """Reserve each of these names that is free. Return the problems."""
        self._step += 1
        names = [{"service_name": name, "owner": owner} for name, owner in owners]
        body = {"term": term, "step": self._step, "names": names}
        path = path_of("syncs", sync, "names")
        return (await self._ask(NamesReserved, "POST", path, body)).problems

    async def _pages[P: (Copies, ReservedNames)](
        self, kind: type[P], sync: str, what: str
    ) -> list[P]:
        pages: list[P] = []
        after = None
        while True:
            path = path_of("syncs", sync, what, after=after, consistent="true")
            pages.append(await self._ask(kind, "GET", path))
            if (following := pages[-1].next or "") <= (after or ""):
                return pages
            after = following

    async def _ask[T](
        self, kind: type[T], method: str, path: str, body: object = None
    ) -> T:
        try:
            if method == "GET":
                answer = await self.asker.look(path, timeout_s=TIMEOUT_S)
            else:
                answer = await self.asker.write(method, path, body)
            return decode(answer.body, kind)
        except msgspec.DecodeError:
            raise Unavailable(NOT_A_REGISTRY) from None
        except Refused as error:
            is_link = path.startswith(path_of("syncs", link_name("")))
            if error.field == "sync" and is_link:
                detail = "a link needs replicas of version 0.4.0 or newer here"
                raise Refused(detail, code=error.code) from None
            if hint := _HINTS.get(error.code):
                raise Refused(f"{error.detail}; {hint}", code=error.code) from None
            raise


def is_too_large(wanted: WantedInstance) -> bool:
    """True if no request can hold this copy."""
    return _size_bytes(wanted) > limits.MAX_COPIES_BYTES // 4


def batches(put: Sequence[WantedInstance]) -> Iterator[list[WantedInstance]]:
    """Split copies into batches that each fit into one request."""
    batch: list[WantedInstance] = []
    size_bytes = 0
    for wanted in put:
        batch.append(wanted)
        size_bytes += _size_bytes(wanted)
        is_full = len(batch) == limits.MAX_COPIES_AT_ONCE
        if is_full or size_bytes > limits.MAX_COPIES_BYTES // 2:
            yield batch
            batch, size_bytes = [], 0
    if batch:
        yield batch


def _size_bytes(wanted: WantedInstance) -> int:
    return len(msgspec.json.encode(_item(wanted)))


def _item(wanted: WantedInstance) -> dict[str, object]:
    return {
        "service_id": wanted.service_id,
        "registration": wanted.body,
        "origin": wanted.origin,
        "digest": wanted.digest,
        "trouble": wanted.health_problem,
        "machine": wanted.machine,
        **wanted.more,
    }
