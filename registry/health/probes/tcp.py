"""tcp: passes if a connection is accepted, with TLS if the check asks for it.

The connection is closed at once.
"""

import asyncio
import socket
from collections.abc import Sequence
from contextlib import ExitStack

from registry.health.probes import tls
from registry.health.probes.causes import (
    NO_ROUTE,
    REFUSED,
    NotReached,
    connect_failed,
)
from registry.health.probes.kind import Tools
from registry.ports import ProbeResult, ProbeTarget


class TcpProbe:
    def __init__(self, tools: Tools) -> None:
        self._resolver = tools.resolver
        self._tls = tools.tls

    async def probe(self, target: ProbeTarget) -> ProbeResult:
        addresses = await self._resolver.addresses(target.host)
        try:
            _, connection = await connect(addresses, target)
            with connection:
                if tls.uses_tls(target):
                    context = tls.context_for(target, self._tls)
                    await tls.shake_hands(connection, context, tls.server_name(target))
        except OSError as error:
            return connect_failed(error)
        return ProbeResult(passed=True, cause="connected")

    async def close(self) -> None:
        """There is nothing to close."""


async def connect(
    addresses: Sequence[str], target: ProbeTarget
) -> tuple[str, socket.socket]:
    """Return the first address that accepts a connection; raise OSError if none does.

    The caller closes the connection. Each address gets its share of the time, so one
    that drops packets leaves time for the next.
    """
    loop = asyncio.get_running_loop()
    last_error: OSError = NotReached(NO_ROUTE)
    for address in addresses:
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        # The caller limits the time of the last one.
        share_s = (
            target.timeout_s / len(addresses) if address != addresses[-1] else None
        )
        try:
            with ExitStack() as unless_connected:
                connection = socket.socket(family, socket.SOCK_STREAM)
                unless_connected.enter_context(connection)
                connection.setblocking(False)
                async with asyncio.timeout(share_s):
                    await loop.sock_connect(connection, (address, target.port))
                if is_to_itself(connection):
                    raise NotReached(REFUSED)
                unless_connected.pop_all()
            return address, connection
        except OSError as error:
            last_error = error
    raise last_error


def is_to_itself(connection: socket.socket) -> bool:
    """Tell if a connection leads to itself, so that nothing listens there.

    That happens if the system chooses the target's port as our own.
    """
    try:
        return bool(connection.getsockname() == connection.getpeername())
    except OSError:
        return False  # It was accepted, and reset since then.
