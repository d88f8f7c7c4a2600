"""A replica in this process with Consul's paths, over real HTTP."""

from contextlib import AbstractAsyncContextManager
from typing import Any

from registry.config.settings import Config
from registry.protocols.consul.frontend import ConsulFrontend
from registry.protocols.consul.reading.query_cache import Bounds
from tests.support.api.harness import Harness
from tests.support.api.protocols import running_protocol, uses_of
from tests.support.api.use_cases import UseCases


def consul_of(
    cases: UseCases, config: Config | None = None, bounds: Bounds | None = None
) -> ConsulFrontend:
    return ConsulFrontend(uses_of(cases, config), bounds)


def running_consul(
    config: Config | None = None, bounds: Bounds | None = None, **options: Any
) -> AbstractAsyncContextManager[Harness]:
    return running_protocol(lambda cases: consul_of(cases, config, bounds), **options)
