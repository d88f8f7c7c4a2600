"""Watches services by blocking queries when the event stream does not work.

A proxy may abort requests that wait for long. If a blocking query fails but a
non-blocking read works, later queries wait only half as long, and finally not at all.

Each blocking query occupies a connection, so a client with many services uses
non-blocking reads instead. A replica that refuses event streams also refuses blocking
queries, so it gets only infrequent non-blocking reads.
"""

import asyncio
import random
from collections.abc import Callable, Collection
from http import HTTPStatus
from typing import Protocol
from urllib.parse import quote

import msgspec
from msgspec.structs import replace

from registry.client.asking.asker import TRY_S, Asker, decoded, now_s
from registry.client.asking.caller import unnoted
from registry.client.asking.queries import service_path
from registry.client.asking.transport import MAX_CONNECTIONS, ReplicaResponse
from registry.client.decoding import UNREADABLE, decode
from registry.client.errors import Refused, RegistryError
from registry.client.instance import Instance
from registry.client.listing import Listing, RoutingAnswer
from registry.selection.defaults import Defaults
from registry.support.names.leader_tag import LEADER

WAIT_S = 15
# The shortest wait of a blocking query. If a proxy allows only shorter waits, the
# client uses non-blocking reads instead.
MIN_WAIT_S = 3
# The pause after a response that came at once, and had no change. Such a response means
# that the registry, or a proxy in front of it, does not support waiting.
PAUSE_S = 2.0
# The pause after a response that has a change. It is needed because some services
# change all the time.
CHANGED_PAUSE_S = 0.2
# A client that follows more services than this uses non-blocking reads. Each blocking
# query occupies a connection, and the program's other reads need connections too.
MAX_WAITING = MAX_CONNECTIONS // 2
READS_PER_S = 25.0
# The rate of reads while replicas refuse event streams. It is low, because the replicas
# may be overloaded.
GENTLE_READS_PER_S = 2.0
UNKNOWN_HISTORY = "index_unknown_history"


class Listed(Protocol):
    """Receives the responses to the queries."""

    def __call__(self, name: str, listing: Listing, *, is_live: bool) -> None:
        """Receive a list. ``is_live`` means that later changes will arrive at once."""


class InstanceList(msgspec.Struct):
    """The response to ``GET /services/NAME``."""

    instances: list[Instance]


async def listing_of(
    asker: Asker,
    name: str,
    answer: ReplicaResponse,
    instances: list[Instance],
    min_index: int = 0,
) -> Listing:
    """Add the policy and the unlisted instances to a list that was just read.

    Raises Refused or Unavailable.
    """
    if answer.has_routing:
        try:
            routing = await asker.read(
                f"{service_path(name)}/routing", min_index=max(min_index, answer.index)
            )
        except Refused as error:
            # Ignore a 404: during an upgrade, this second read may reach an older
            # replica that has no ``/routing``.
            if error.status != HTTPStatus.NOT_FOUND:
                raise
        else:
            listing = decoded(routing, RoutingAnswer).listing(routing.index)
            return replace(listing, defaults=Defaults.parse(routing.defaults))
    elected = []
    # Find the instances that have won the service's election. The response says so in
    # the field ``elected``, but our type ``Instance`` drops that field. So decode the
    # response again, into a type that has the field.
    if any(LEADER in one.tags for one in instances):
        shown = decoded(answer, RoutingAnswer).instances
        elected = [one.service_id for one in shown if one.elected]
    listing = Listing.of(instances, answer.index, elected)
    return replace(listing, defaults=Defaults.parse(answer.defaults))


class Polling:
    """Queries each watched service again and again."""

    def __init__(
        self,
        asker: Asker,
        *,
        listed: Listed,
        lost: Callable[[], None],
        on_new_cluster: Callable[[str], None],
        on_refused: Callable[[str, Refused], None] = lambda *_: None,
    ) -> None:
        """Store the callbacks that receive the results of the queries.

        Each query ends with a call of one callback: ``listed`` if the query got a list,
        ``on_refused`` if the registry refused the query, or ``lost`` if the query
        failed.

        If the cluster has lost its data, ``on_new_cluster`` is called before the first
        list from that cluster is passed on.
        """
        self._asker = asker
        self._listed = listed
        self._lost = lost
        self._on_new_cluster = on_new_cluster
        self._on_refused = on_refused
        self._wait_s = WAIT_S
        self._pause_s = PAUSE_S

    async def follow(self, names: Collection[str], used: Collection[str] = ()) -> None:
        """Poll these services until cancelled.

        The registry records the client as a caller only of the services in ``used``.
        """
        # Earlier polling may have shortened the wait of blocking queries, because a
        # proxy in front of the registry aborted long requests. That proxy or its
        # settings may have changed since, so try a longer wait again.
        self._wait_s = min(WAIT_S, 2 * max(MIN_WAIT_S, self._wait_s))
        if len(names) > MAX_WAITING:
            self._wait_s = 0
        self._pause_s = max(PAUSE_S, len(names) / READS_PER_S)
        async with asyncio.TaskGroup() as group:
            for name in names:
                with unnoted(name not in used):
                    group.create_task(self._follow(name))

    async def follow_gently(
        self, names: Collection[str], used: Collection[str], index: int
    ) -> None:
        """Like ``follow``, but with infrequent, evenly spaced non-blocking reads.

        ``index`` is the log index that the client has already seen.
        """
        self._wait_s = 0
        self._pause_s = max(PAUSE_S, len(names) / GENTLE_READS_PER_S)
        async with asyncio.TaskGroup() as group:
            # Use a random order. In a fixed order, the last services would never be
            # read if polling is restarted often.
            for name in random.sample(list(names), len(names)):
                with unnoted(name not in used):
                    group.create_task(self._follow(name, index))
                await asyncio.sleep(1 / GENTLE_READS_PER_S)

    async def _follow(self, name: str, index: int = 0) -> None:
        # ``failed_s`` is the wait time of the previous blocking query if that query
        # failed, and otherwise 0.
        failed_s = 0
        while True:
            asked_s, wait_s = now_s(), 0 if failed_s else self._wait_s
            has_changed = False
            try:
                answer = await self._ask(name, index, wait_s)
                found = decode(answer.body, InstanceList).instances
                listing = await listing_of(self._asker, name, answer, found, index)
            except Refused as error:
                if error.code == UNKNOWN_HISTORY and index:
                    self._on_new_cluster(name)
                    index = 0
                    continue
                self._on_refused(name, error)
            except (RegistryError, TimeoutError, *UNREADABLE):
                if wait_s:
                    failed_s = wait_s
                    continue
                failed_s = 0
                self._lost()
            else:
                if failed_s:
                    self._wait_s = min(self._wait_s, _shorter(failed_s))
                    failed_s = 0
                has_changed, index = answer.index > index, max(index, listing.index)
                is_waiting = has_changed or now_s() - asked_s >= PAUSE_S
                is_live = bool(self._wait_s) and is_waiting
                self._listed(name, listing, is_live=is_live)
            if has_changed and self._wait_s:
                await asyncio.sleep(CHANGED_PAUSE_S)
            elif now_s() - asked_s < PAUSE_S:
                await asyncio.sleep(self._pause_s * (0.75 + random.random() / 2))

    async def _ask(self, name: str, index: int, wait_s: int) -> ReplicaResponse:
        path = f"/services/{quote(name, safe='')}?index={index}&wait={wait_s}s"
        # Time out soon after the wait should have ended. Otherwise, a proxy that
        # silently drops the query would delay updates by minutes.
        async with asyncio.timeout(wait_s + TRY_S):
            return await self._asker.read(path, waits_s=wait_s)


def _shorter(wait_s: int) -> int:
    return wait_s // 2 if wait_s >= 2 * MIN_WAIT_S else 0
