"""A replica in this process with Consul's paths, over real HTTP."""

from contextlib import AbstractAsyncContextManager
from typing import Any

from registry.config.settings import Config
from registry.protocols.consul.frontend import ConsulFrontend
from registry.protocols.consul.reading.query_cache import Bounds
from registry.state.catalog.commands import SCHEMA
from tests.support.api.harness import Harness
from tests.support.api.protocols import running_protocol


def finalize(api: Harness) -> None:
    """Upgrade a replica that began with an older schema to today's."""
    api.cases.machine.agreed(SCHEMA)


def running_consul(
    config: Config | None = None, bounds: Bounds | None = None, **options: Any
) -> AbstractAsyncContextManager[Harness]:
    return running_protocol(
        lambda context: ConsulFrontend(context, bounds), config=config, **options
    )
