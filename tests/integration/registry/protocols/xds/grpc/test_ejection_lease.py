"""Envoy keeps its own ejections wherever breakers cannot replace them."""

import pytest
from envoy.config.cluster.v3.cluster_pb2 import Cluster
from envoy.service.runtime.v3.rtds_pb2 import Runtime

from registry.protocols.xds.grpc.ejection_lease import TYPE_URL
from registry.protocols.xds.resources import (
    EJECTION_LAYER,
    OPT_IN_KEY,
    SERVICES_KEY,
    ResourceType,
)
from tests.integration.registry.protocols.xds.grpc.serving import serving
from tests.support.api.links import Link
from tests.support.api.tokens import by, gate_of
from tests.support.xds_client import values_of


@pytest.mark.parametrize(
    ("services", "silent_s", "suspends"),
    [
        (["cafe"], 0, True),
        (["cafe"], 10, False),
        (["cafe", "shop"], 0, False),
        ([], 0, False),
    ],
)
async def test_lease_needs_a_leader_and_all_reports(services, silent_s, suspends):
    async with serving(gate=gate_of("guest")) as xds:
        if silent_s:
            xds.cases.consensus.silent_leader(silent_s)
        stream = xds.stream(
            is_delta=True, headers=by("guest"), metadata={SERVICES_KEY: services}
        )
        await stream.ask(TYPE_URL, EJECTION_LAYER)
        (value,) = values_of(await stream.take())
        assert bool(Runtime.FromString(value).layer.fields) == suspends


async def test_envoy_judges_the_instances_of_another_datacenter():
    async with serving() as xds:
        ours = await xds.cases.register("shop", 80)
        west = await Link(xds.api).report(failover=["*"])
        await west.put("10.1.0.1", 90)
        stream = xds.stream(metadata={OPT_IN_KEY: True})
        await stream.ask(ResourceType.CLUSTER)

        async def enforced():
            (cluster,) = map(Cluster.FromString, values_of(await stream.take()))
            return cluster.outlier_detection.enforcing_consecutive_5xx.value

        assert await enforced() == 0
        await xds.api.request("DELETE", f"/deregister/{ours}")
        assert await enforced() == 100
