"""A server for the console's tests."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

from registry.catalog.snapshot import SCHEMA
from tests.support.api import harness
from tests.support.api.consul import finalize


@asynccontextmanager
async def running(**options: Any) -> AsyncIterator[harness.Harness]:
    """Run a server with the current schema; with an older one, outages are unknown."""
    async with harness.running(**options) as started:
        finalize(started, SCHEMA)
        yield started
