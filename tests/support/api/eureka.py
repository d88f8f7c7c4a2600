"""A replica in this process with Eureka's paths, over real HTTP."""

from contextlib import AbstractAsyncContextManager
from typing import Any

from registry.config.settings import Config
from registry.protocols.eureka.frontend import EurekaFrontend
from tests.support.api.harness import Harness
from tests.support.api.protocols import running_protocol


def running_eureka(
    config: Config | None = None, **options: Any
) -> AbstractAsyncContextManager[Harness]:
    return running_protocol(EurekaFrontend, config=config, **options)


def instance_body(app: str = "SHOP", **fields: object) -> dict[str, object]:
    """Return the body of a registration: by default ``shop-1`` at 10.0.0.1:8080."""
    usual = {
        "instanceId": "shop-1",
        "app": app,
        "hostName": "10.0.0.1",
        "ipAddr": "10.0.0.1",
        "port": {"$": 8080, "@enabled": "true"},
        "dataCenterInfo": {"name": "MyOwn"},
    }
    return {"instance": usual | fields}
