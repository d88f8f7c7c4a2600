"""Watches a cluster under load, and ends the run before real clients suffer."""

import asyncio
from contextlib import suppress

from registry.loadtest.bench.results import Ended
from registry.loadtest.connection import Connection, Failed, Target
from registry.wire.cluster import Cluster
from registry.wire.leaks import Limits

# Stop the run when a replica has used this fraction of one of its limits. The usage
# then stays below the 80 % at which `registry doctor` and the alerts warn, even though
# the load can grow by a tenth in one second.
MAX_SHARE = 0.7
TIMEOUT_S = 2.0
_WATCHED_LIMITS = (
    "memory", "registrations", "services", "registration_bytes", "connections",
    "watchers", "checks",
)  # fmt: skip


class Guard:
    """Checks the replicas for signs that the benchmark's load does harm.

    The signs are a failed request, a limit that is filling up, an election, or a
    problem that the cluster did not report before the run.
    """

    def __init__(self, target: Target, service: str, before: Cluster) -> None:
        self._target, self._service = target, service
        self._term, self._known = before.term, _complaints(before)

    async def look(self) -> None:
        """Raise Ended or Failed if the load must stop."""
        looks = map(self._look_at, range(len(self._target.urls)))
        for error in await asyncio.gather(*looks, return_exceptions=True):
            if error is not None:
                raise error

    async def _look_at(self, number: int) -> None:
        # Open a new connection each time. Behind a load balancer, each new connection
        # may reach a different replica, so all replicas are examined over time.
        connection, url = Connection(self._target, number), self._target.urls[number]
        try:
            async with asyncio.timeout(TIMEOUT_S):
                status = (await connection.ask("GET", "/cluster")).read(Cluster)
                # Test that the cluster can commit: like a heartbeat, a consistent read
                # needs a Raft commit.
                await connection.ask(
                    "GET", f"/services/{self._service}?consistent=true"
                )
                uses = []
                with suppress(Failed):  # Replicas before 0.6.0 have no /limits.
                    uses = (await connection.ask("GET", "/limits")).read(Limits).limits
        except TimeoutError:
            raise Failed(f"no response within {TIMEOUT_S:g} s, at {url}") from None
        except Failed as error:
            raise Failed(f"{error}, at {url}", error.status) from None
        finally:
            connection.close()
        for use in uses:
            if use.limit in _WATCHED_LIMITS and use.used >= MAX_SHARE * use.maximum > 0:
                share = f"{use.used / use.maximum:.0%}"
                raise Ended(
                    "quota", f"a replica's limit on {use.limit} was {share} full"
                )
        if status.term != self._term:
            raise Ended("cluster", "the replicas elected a new leader")
        if new := _complaints(status) - self._known:
            raise Ended("cluster", f"a replica reported {', '.join(sorted(new))}")


def _complaints(status: Cluster) -> set[str]:
    return {*status.degraded}.union(*[one.degraded or () for one in status.members])
