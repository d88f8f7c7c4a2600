"""One process of `registry sync` in virtual time.

It has the real ``Follower`` and ``Reconciler``, and its requests reach the real
``SyncWriter`` and ``Registrar``. Only the source and HTTP are simulated.
"""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from types import SimpleNamespace
from typing import Any

import msgspec

from registry.client import Unavailable
from registry.discovery.copies.coordinator import SyncWriter
from registry.discovery.copies.reservations import NameReserver
from registry.discovery.reads import CONSISTENT
from registry.discovery.registration.registrar import Registrar, RegistrationDefaults
from registry.errors import NotPermitted, SelfRegistered, ServiceIdTaken
from registry.http.warnings import ignore
from registry.protocols.native.messages import syncs as messages
from registry.protocols.registrations.registration import Terms
from registry.sync import following, reconciler, source
from registry.sync.source import Source
from registry.sync.source_listing import SourceListing, WantedInstance
from registry.sync.target_registry import TargetRegistry
from registry.wire.reading import decode
from registry.wire.syncs import Copy, CopyRemark
from tests.programs.simulation.duty_replica import DutyReplica
from tests.programs.simulation.sync_judge import NAMES

POLL_S = 0.2
# How these pods end. The others end in order.
CRASHES = {"pod 0": "exit code 3", "pod 1": "docker kill"}

# What a replica does for one request, with its deadline.
Request = Callable[[DutyReplica, float], Awaitable[object]]
# Returns the answer of some replica; None if there is none.
Send = Callable[[Request], Awaitable[object]]


def use_clock(now_s: Callable[[], float]) -> None:
    """Let all processes read virtual time."""
    for module in (following, reconciler, source):
        module.time = SimpleNamespace(monotonic=now_s)


@dataclass(frozen=True)
class Client:
    """The holder of a token, at work on one sync."""

    sync: str
    name: str = "operator"
    # Tells by a replica's id whether its file of tokens permits a service.
    covers: Callable[[str, str], bool] = lambda _node_id, _service: True

    def writer_at(self, replica: DutyReplica, deadline_s: float) -> SyncWriter:
        covers = partial(self.covers, replica.context.view().node_id)
        return SyncWriter(
            replica.context,
            replica.discovery,
            self.sync,
            client=self.name,
            covers=covers,
            permissions=tuple(filter(covers, ("*", *NAMES))),
            deadline_s=deadline_s,
        )

    def names_at(self, replica: DutyReplica, deadline_s: float) -> NameReserver:
        covers = partial(self.covers, replica.context.view().node_id)
        return NameReserver(
            replica.context, self.sync, covers=covers, deadline_s=deadline_s
        )


class SimSource(Source):
    kind = "files"

    def __init__(self, name: str, truth: dict[int, WantedInstance]) -> None:
        super().__init__(name)
        self.is_away = False
        self.is_partly_away = False
        self._truth = truth
        self._seen: list[WantedInstance] = []

    async def follow(self) -> None:
        while True:
            await asyncio.sleep(POLL_S)
            if self.is_away:
                self.failed("the source is away")
            elif self.is_partly_away != bool(self.partial_error):
                self._seen = list(self._truth.values())
                self.failed_in_part("a part is away" * self.is_partly_away)
            elif self.error or self._seen != list(self._truth.values()):
                self._seen = list(self._truth.values())
                self.changed()

    def listing(self) -> SourceListing:
        return SourceListing(
            self._seen,
            crash_of=lambda origin: CRASHES.get(origin, ""),
            owners={str(one.body["name"]): one.origin for one in self._seen},
        )


class SyncProcess(TargetRegistry):
    """A process, and its way to the registry. Cancelling ``task`` stops it."""

    def __init__(
        self, holder: str, client: Client, source: SimSource, ttl_s: float, send: Send
    ):
        self._client = client
        self.source = source
        self.is_paused = False
        self._is_killed = False
        self._send = send
        self._step = 0
        follower = following.Follower(source, self, ttl_s)
        follower._reconciler._holder = holder  # The real name is random.
        self.task = asyncio.create_task(follower.run())

    def kill(self) -> None:
        """End it without a last report."""
        self._is_killed = True
        self.task.cancel()

    async def _ask(self, kind: Any, method: str, path: str, body: object = None) -> Any:
        while self.is_paused and not self._is_killed:
            await asyncio.sleep(POLL_S)
        handler = {"PUT": _report, "GET": _copies, "POST": _write}[method]
        if path.endswith("/preview"):
            handler = _preview
        elif "/names" in path:
            handler = _names if method == "GET" else _reserve
        request = partial(handler, self._client, msgspec.json.encode(body))
        if self._is_killed or (answer := await self._send(request)) is None:
            raise Unavailable("no answer")
        return decode(msgspec.json.encode(answer), kind)


# The handlers of `protocols/native/endpoints/syncs.py`, without HTTP.


async def _report(client: Client, body: bytes, replica: DutyReplica, deadline_s: float):
    writer = client.writer_at(replica, deadline_s)
    term = await writer.report(messages.report(body))
    return {
        "term": term,
        "holder": "",
        "checksum": writer.checksum(),
        "names_checksum": client.names_at(replica, deadline_s).checksum(),
    }


async def _names(client: Client, _: bytes, replica: DutyReplica, deadline_s: float):
    await replica.discovery.reach(CONSISTENT, deadline_s=deadline_s)
    owners = client.names_at(replica, deadline_s).owners()
    return {"names": [{"service_name": n, "owner": o} for n, o in owners.items()]}


async def _reserve(
    client: Client, body: bytes, replica: DutyReplica, deadline_s: float
):
    fence, owners = messages.names(body)
    await client.writer_at(replica, deadline_s).demand_holder(fence)
    await client.names_at(replica, deadline_s).reserve(fence, owners)
    return {}


async def _copies(client: Client, _: bytes, replica: DutyReplica, deadline_s: float):
    await replica.discovery.reach(CONSISTENT, deadline_s=deadline_s)
    ids = sorted(client.writer_at(replica, deadline_s).copies())
    found = [
        Copy(
            *(r.service_id, r.name, r.host, r.port, r.copy.origin, r.copy.digest),
            trouble=r.copy.trouble,
            machine=r.machine,
            waiting=False,
        )
        for r in map(replica.catalog.copies.get, ids)
    ]
    return {"copies": found}


async def _write(client: Client, body: bytes, replica: DutyReplica, deadline_s: float):
    fence, items, ids, crashed = messages.changes(body)
    writer = client.writer_at(replica, deadline_s)
    await writer.demand_holder(fence)
    answer = await _put_all(client, items, fence, replica, deadline_s)
    for service_id in await writer.end_copies(fence, ids, crashed):
        answer["remarks"].append(CopyRemark(service_id, code=NotPermitted.code))
    return answer


async def _preview(
    client: Client, body: bytes, replica: DutyReplica, deadline_s: float
):
    return await _put_all(client, messages.preview(body)[0], None, replica, deadline_s)


async def _put_all(client, items, fence, replica: DutyReplica, deadline_s: float):
    registrar = Registrar(
        replica.context,
        renewer=replica.duties.heartbeats,
        new_id=str,
        settings=RegistrationDefaults(ttl_seconds=1.0),  # No copy may get this lease.
        checks=SimpleNamespace(judge=lambda *_: None),
    )
    remarks, writer = [], client.writer_at(replica, deadline_s)
    # One by one, so that other commands get between the copies of a request.
    for item in items:
        copy = messages.copy_of(
            item, client.sync, ignore, "", Terms(registrar.settings)
        )
        may = client.covers(replica.context.view().node_id, copy.name)
        if not may or writer.forbidden(item.service_id):
            remarks.append(CopyRemark(item.service_id, code=NotPermitted.code))
            continue
        try:
            await registrar.register_copy(copy, fence, deadline_s=deadline_s)
        except (SelfRegistered, ServiceIdTaken) as error:
            remarks.append(CopyRemark(item.service_id, code=error.code))
    return {"remarks": remarks}
