"""Closes the port now and then while this replica is of no use to clients.

Ending their streams is not enough: gRPC keeps its connection, and for a new one takes
the first address that accepts it. The port cannot stay closed either. If no replica has
a leader, a client that starts needs the last known state.
"""

import asyncio

import structlog

from registry.errors import NotCaughtUp
from registry.protocols.frontend import CannotListen
from registry.protocols.xds.grpc.server import Server
from registry.protocols.xds.grpc.stream import CUT_OFF, Shared
from registry.protocols.xds.grpc.streams import Streams

log = structlog.get_logger()


class Pauses:
    def __init__(self, shared: Shared, streams: Streams, server: Server) -> None:
        self._shared = shared
        self._streams = streams
        self._server = server

    async def run(self) -> None:
        """Until cancelled."""
        bounds = self._shared.bounds
        while True:
            await self._until_useless()
            log.warning("Sending xDS clients to other replicas")
            while self._shared.is_cut_off() or not self._is_caught_up():
                await self._pause()
                await asyncio.sleep(bounds.open_s)

    def _is_caught_up(self) -> bool:
        return self._shared.context.view().caught_up

    async def _until_useless(self) -> None:
        shared = self._shared
        behind_s = 0.0
        while behind_s <= shared.bounds.silence_s:
            await asyncio.sleep(shared.bounds.check_every_s)
            if not self._is_caught_up():
                behind_s += shared.bounds.check_every_s
            elif shared.is_cut_off():
                return
            else:
                behind_s = 0.0

    async def _pause(self) -> None:
        bounds = self._shared.bounds
        self._streams.end_all(lambda: NotCaughtUp(CUT_OFF))
        await self._server.pause()
        await asyncio.sleep(bounds.closed_s)
        # Until then it would refuse every client.
        while not self._is_caught_up():
            await asyncio.sleep(bounds.check_every_s)
        while True:
            try:
                return await self._server.resume()
            except CannotListen as error:
                log.error("Cannot open the port of xDS again", reason=str(error))
                await asyncio.sleep(bounds.open_s)
