"""tcp: passes if a connection is accepted, with TLS if the check asks for it.

The connection is closed at once.
"""

import asyncio
import socket
from contextlib import closing

from registry.health.probes import tls
from registry.health.probes.causes import (
    HANDSHAKE_FAILED,
    REFUSED,
    NotReached,
    connect_failed,
)
from registry.health.probes.connection import Connection, connect
from registry.health.probes.kind import Tools
from registry.ports import ProbeResult, ProbeTarget


class TcpProbe:
    def __init__(self, tools: Tools) -> None:
        self._tools = tools

    async def probe(self, target: ProbeTarget) -> ProbeResult:
        try:
            await reach(target, self._tools)
        except OSError as error:
            return connect_failed(error)
        return ProbeResult(passed=True, cause="connected")


async def reach(target: ProbeTarget, tools: Tools) -> tuple[str, bytes | None]:
    """Return the first address that accepts a connection, and its certificate.

    The certificate is None without TLS. Raises NotReached if no address accepts.
    """
    addresses = await tools.resolver.addresses(target.host)
    with closing(await _connect_in_turn(addresses, target)) as connection:
        if tls.uses_tls(target):
            context, name = tls.context_for(target, tools.tls), tls.server_name(target)
            await connection.shake_hands(
                context, name, tools.handshakes, if_closed=HANDSHAKE_FAILED
            )
        return connection.address, connection.certificate()


async def _connect_in_turn(
    addresses: tuple[str, ...], target: ProbeTarget
) -> Connection:
    """Try the addresses one by one, each with an equal share of the timeout."""
    own_fault = ""
    for address in addresses[:-1]:
        try:
            async with asyncio.timeout(target.timeout_s / len(addresses)):
                return await _connect_to_listener(address, target.port)
        except OSError as error:
            if (failure := connect_failed(error)).is_inconclusive:
                own_fault = failure.cause
    try:
        return await _connect_to_listener(addresses[-1], target.port)
    except NotReached as error:
        # If a local error kept us from trying an earlier address, report that error.
        # The instance may listen at that address, so the probe is inconclusive.
        raise NotReached(own_fault or error.cause) from None


async def _connect_to_listener(address: str, port: int) -> Connection:
    connection = await connect(address, port)
    transport = connection.transport
    if not transport.is_closing() and is_to_itself(transport.get_extra_info("socket")):
        connection.close()
        raise NotReached(REFUSED)
    return connection


def is_to_itself(connection: socket.socket) -> bool:
    """True if a socket has connected to itself, which means that nothing listens.

    That happens if the target is on this machine, and the system chooses the target's
    port as our source port.
    """
    try:
        return bool(connection.getsockname() == connection.getpeername())
    except OSError:
        return False  # The connection was accepted, and has been reset since then.
