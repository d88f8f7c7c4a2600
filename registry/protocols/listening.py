"""Resolves the address of a protocol's own port, and explains failures to listen."""

import asyncio
import errno
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from registry.config.settings import Address
from registry.protocols.frontend import CannotListen

LOOKUP_S = 10.0
_HINTS = {
    errno.EACCES: "; ports below 1024 need root or CAP_NET_BIND_SERVICE: use {}",
    errno.EADDRINUSE: "; another program has this port",
    errno.EADDRNOTAVAIL: "; this machine does not have that address",
}


async def look_up(where: Address) -> tuple[socket.AddressFamily, tuple[Any, ...]]:
    """Return the address to bind. A name's first IPv4 address is preferred."""
    async with asyncio.timeout(LOOKUP_S):
        found = await asyncio.get_running_loop().getaddrinfo(
            where.host, where.port, type=socket.SOCK_STREAM
        )
    family, *_, address = min(found, key=lambda each: each[0] != socket.AF_INET)
    return family, address


@contextmanager
def explained(where: Address, variable: str, *, usual_port: int) -> Iterator[None]:
    """Turn the errors of ``look_up`` and of sockets into CannotListen."""
    try:
        yield
    except (OSError, UnicodeError) as error:
        hint = _HINTS.get(getattr(error, "errno", 0), "").format(usual_port)
        reason = str(error) or "its name was not resolved in time"
        raise CannotListen(
            f"cannot listen on {where} ({variable}): {reason}{hint}"
        ) from error
