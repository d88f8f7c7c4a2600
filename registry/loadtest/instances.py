"""The registrations of a test, which must not harm real services."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from ipaddress import IPv4Network

from registry.loadtest.connection import Connection, Failed, Target
from registry.model import TEST_KEY, TEST_VALUE
from registry.state.catalog.outages.declarations import EXPECT

PREFIX = "loadtest-"
# The metadata of test instances. Because of this metadata, the removal or expiry of
# test instances counts as neither an outage nor a mass expiry.
MARKS = {EXPECT: "0", TEST_KEY: TEST_VALUE}
# RFC 2544 reserves these addresses for benchmarks.
HOSTS = IPv4Network("198.18.0.0/15")
REMOVED_AT_ONCE = 16
# The cleanup gives up if it could not remove anything for this long.
PATIENCE_S = 20.0
RETRY_S = 0.5


def registration(
    name: str, service_id: str, host: str, port: int, ttl_s: float, **metadata: object
) -> dict[str, object]:
    """Return the body that registers a test instance."""
    return {
        "name": name,
        "service_id": service_id,
        "host": host,
        "port": port,
        "ttl_seconds": ttl_s,
        "metadata": {**MARKS, **metadata},
    }


async def deregister(connection: Connection, service_id: str) -> None:
    """Remove a registration, if it is there. Raises Failed."""
    try:
        await connection.ask("DELETE", f"/deregister/{service_id}")
    except Failed as error:
        if error.status != 404:
            raise


async def remove_all[T](
    target: Target,
    things: Iterable[T],
    remove: Callable[[Connection, T], Awaitable[None]],
) -> int:
    """Call ``remove`` on each thing, a few at a time and with retries.

    Return how many things could not be removed.
    """
    left, loop = list(things), asyncio.get_running_loop()
    until_s = loop.time() + PATIENCE_S

    async def work(connection: Connection) -> None:
        nonlocal until_s
        while left and loop.time() < until_s:
            try:
                await remove(connection, thing := left.pop())
                until_s = loop.time() + PATIENCE_S
            except Failed:
                left.append(thing)
                await asyncio.sleep(RETRY_S)
        connection.close()

    await asyncio.gather(*[work(Connection(target, n)) for n in range(REMOVED_AT_ONCE)])
    return len(left)
