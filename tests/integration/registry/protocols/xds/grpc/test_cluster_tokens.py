"""The cluster's tokens on the port of xDS."""

import time

from registry.http.access import token_file
from registry.protocols.xds.grpc.stream import ADMIT_EVERY_S
from registry.protocols.xds.resources import ResourceType
from registry.state.catalog.tokens.entries import TokenEntry
from tests.integration.registry.protocols.xds.grpc.serving import serving
from tests.support.api.tokens import bearer, by, gate_of, set_in_cluster
from tests.support.until import until


async def test_stream_with_a_new_token_waits_for_the_replica_or_tries_again():
    gate, (secret, digest) = gate_of("ops"), token_file.mint(for_cluster=True)

    async def catch_up(*, deadline_s):
        await set_in_cluster(context, "new", TokenEntry("new", digest, admin=True))
        return True

    async with serving(gate=gate) as xds:
        context, consensus = xds.api.context, xds.api.consensus
        consensus.silent_leader(2)
        stream = xds.stream(headers=bearer(secret))
        await stream.ask(ResourceType.CLUSTER)
        assert (await stream.end())[0] == "UNAVAILABLE"

        await consensus.elect()
        consensus.catch_up = catch_up
        stream = xds.stream(headers=bearer(secret))
        await stream.ask(ResourceType.CLUSTER)
        await stream.take()
        await set_in_cluster(context, "new")
        assert (await stream.end())[0] == "UNAUTHENTICATED"
        assert context.refusals.tokens.totals == {"removed": 1, "expired": 0}


async def test_idle_stream_keeps_its_token_in_use():
    gate = gate_of("guest")
    async with serving(gate=gate) as xds:
        stream = xds.stream(headers=by("guest"))
        await stream.ask(ResourceType.CLUSTER)
        await stream.take()
        gate.used.clear()
        gate.wall_s = lambda: time.time() + ADMIT_EVERY_S
        await until(lambda: bool(gate.used))
