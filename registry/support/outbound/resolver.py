"""Resolves host names for aiohttp's connectors, with the system's resolver.

aiohttp prefers aiodns if that is installed. But aiodns keeps an address for its TTL,
which is ten minutes in Docker. For that long, it would miss a host that has moved.
"""

import socket

from aiohttp import ThreadedResolver
from aiohttp.abc import ResolveResult


class HostResolver(ThreadedResolver):
    """Asks the system in the loop's threads. Create it on the loop that will use it."""

    async def resolve(
        self, host: str, port: int = 0, family: socket.AddressFamily = socket.AF_INET
    ) -> list[ResolveResult]:
        """Return the host's addresses. Raises OSError."""
        try:
            return await self._ask_system(host, port, family)
        except UnicodeError:  # A part of the name is empty, or too long.
            raise socket.gaierror(socket.EAI_NONAME, "it is not a valid name") from None
        except socket.gaierror:
            # Names under `localhost` mean this machine (RFC 6761), but many systems
            # know only those in their hosts file.
            if not f".{host.lower()}".endswith((".localhost", ".localhost.")):
                raise
            return [result(host, address, port) for address in ("127.0.0.1", "::1")]

    async def _ask_system(
        self, host: str, port: int, family: socket.AddressFamily
    ) -> list[ResolveResult]:
        return await super().resolve(host, port, family)


def result(name: str, address: str, port: int) -> ResolveResult:
    """Describe one address of a host name, as aiohttp expects it."""
    return ResolveResult(
        hostname=name,
        host=address,
        port=port,
        family=socket.AF_INET6 if ":" in address else socket.AF_INET,
        proto=socket.IPPROTO_TCP,
        flags=socket.AI_NUMERICHOST,
    )
