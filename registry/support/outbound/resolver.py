"""Resolves host names with the system's resolver, in threads of our own.

A lookup cannot be interrupted, and takes many seconds if no name server answers. The
event loop has too few threads for such slow lookups: libuv runs two lookups at a time,
and uvloop queues even a connection to an IP address behind them.

aiohttp prefers aiodns if that is installed. We avoid aiodns, except for health checks,
for three reasons:

- It caches an address for its TTL, which is ten minutes in Docker. For that long, it
  would miss a host that has moved.
- Its threads cannot be paused for a fork.
- It blocks the whole process if gevent patches threads after aiodns was imported.

``cluster/transport/addresses.py`` and the health checks resolve names on their own.
They must get the same addresses for a name as this module does.
"""

import asyncio
import ipaddress
import socket
from concurrent.futures import Future
from contextlib import suppress
from typing import Any

from aiohttp.abc import AbstractResolver, ResolveResult

from registry.support.outbound.lookups import (
    MAX_THREADS,
    Lookups,
    are_threads_green,
    has_lookups,
)

# The maximum number of concurrent lookups per resolver. Further lookups wait. The
# number is below MAX_THREADS to leave room for threads that have delivered their
# result, but have not ended yet.
MAX_LOOKUPS = MAX_THREADS // 2
RETRY_S = 0.02

# A socket address: address and port, and for IPv6 also flow and scope.
Remote = tuple[Any, ...]


class SystemResolver(AbstractResolver):
    """A resolver for one event loop. It also works as aiohttp's resolver.

    Invariant: all requests for a name share its running lookup, even after the first
    request has timed out or was cancelled. So a name whose lookup hangs takes one
    thread, however often it is requested.
    """

    def __init__(self) -> None:
        self._threads = Lookups()
        self._running: dict[tuple[Any, ...], Future[list[Any]]] = {}

    async def find(
        self, host: str, port: int = 0, family: int = socket.AF_UNSPEC, flags: int = 0
    ) -> list[Remote]:
        """Return the host's addresses. Raises OSError. The caller sets the deadline."""
        try:
            found = await self._ask_system(host, family, flags)
        except UnicodeError:  # A part of the name is empty, or too long.
            raise socket.gaierror(socket.EAI_NONAME, "it is not a valid name") from None
        except socket.gaierror:
            # Names under `localhost` mean this machine (RFC 6761), but many systems
            # know only those in their hosts file.
            if not f".{host.lower()}".endswith((".localhost", ".localhost.")):
                raise
            return [("127.0.0.1", port), ("::1", port, 0, 0)]
        return list(dict.fromkeys((at[0], port, *at[2:]) for *_, at in found))

    async def open_connection(
        self, host: str, port: int, **options: Any
    ) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        """Connect to the first address that accepts; the options are asyncio's."""
        *first, last = map(_text, await self.find(host))
        for address in first:
            with suppress(OSError):
                return await asyncio.open_connection(address, port, **options)
        return await asyncio.open_connection(last, port, **options)

    async def resolve(
        self, host: str, port: int = 0, family: socket.AddressFamily = socket.AF_INET
    ) -> list[ResolveResult]:
        """Return the host's addresses, as aiohttp expects them. Raises OSError."""
        return [
            ResolveResult(
                hostname=host,
                host=_text(remote),
                port=port,
                family=socket.AF_INET6 if ":" in remote[0] else socket.AF_INET,
                proto=socket.IPPROTO_TCP,
                flags=socket.AI_NUMERICHOST,
            )
            for remote in await self.find(host, port, family, socket.AI_ADDRCONFIG)
        ]

    async def close(self) -> None:
        """Do nothing: each thread ends with its lookup."""

    async def _ask_system(self, host: str, family: int, flags: int) -> list[Any]:
        query = host, 0, family, socket.SOCK_STREAM, 0, flags
        with suppress(ValueError):
            ipaddress.ip_address(host)
            return socket.getaddrinfo(*query)  # An IP address needs no name server.
        # Use the loop's own lookup in two cases. First, a blocking client's loop
        # already has ``Lookups`` threads, which are paused before a fork. Second, under
        # gevent our threads would be greenlets, and uvloop never lets greenlets run.
        if has_lookups(loop := asyncio.get_running_loop()) or are_threads_green():
            return await loop.getaddrinfo(
                host, 0, family=family, type=socket.SOCK_STREAM, flags=flags
            )
        # Wait until fewer than MAX_LOOKUPS lookups are running, unless this query is
        # running already. We poll for that. The thread of a finished lookup cannot wake
        # us, because the event loop may be closed by then.
        while query not in self._running and len(self._running) >= MAX_LOOKUPS:
            await asyncio.sleep(RETRY_S)
        if (lookup := self._running.get(query)) is None:
            lookup = self._threads.submit(socket.getaddrinfo, *query)
            self._running[query] = lookup
            lookup.add_done_callback(lambda _: self._running.pop(query))
        return await asyncio.wrap_future(lookup)


def _text(remote: Remote) -> str:
    """Return the IP address as text, with the scope of a link-local address."""
    return f"{remote[0]}%{remote[3]}" if remote[3:] and remote[3] else str(remote[0])
