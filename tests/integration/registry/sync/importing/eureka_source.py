"""Netflix's Eureka server, to import from."""

import json
from typing import Any

from tests.support.api.eureka import instance_body
from tests.support.api.harness import Harness
from tests.support.until import until


def netflix(*instances: dict[str, Any]) -> dict[str, tuple[int, str]]:
    """Return the answers of a server under `/eureka/v2`."""
    found = [instance_body(**fields)["instance"] for fields in instances]
    application = {"name": "SHOP", "instance": found[0] if len(found) == 1 else found}
    answer = (200, json.dumps({"applications": {"application": application}}))
    return {"GET /eureka/v2/apps/": answer, "GET /eureka/v2/apps/delta": answer}


async def send(api: Harness, method: str, path: str, body: object = None) -> None:
    # Eureka shows the times of registrations and heartbeats in milliseconds.
    before_ms = api.cases.clock.wall_ms()
    await until(lambda: api.cases.clock.wall_ms() > before_ms)
    answer = await api.request(method, path, body=body)
    assert answer.status in (200, 204), answer


def since(registered_ms: int, **more: int) -> dict[str, Any]:
    return {"leaseInfo": {"registrationTimestamp": registered_ms, **more}}
