"""Every test here runs on both event loops: asyncio's own, and the one we ship with."""

import asyncio

import pytest
import uvloop

from tests.integration.cluster.transport.replicas import Run


@pytest.fixture(params=[asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])
def run(request: pytest.FixtureRequest) -> Run:
    """Return what runs a coroutine on a fresh loop."""
    runner: Run = request.param
    return runner
