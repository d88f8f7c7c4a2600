"""Netflix's Eureka server, to import from."""

import json
from typing import Any

from tests.support.api.eureka import instance_body


def netflix(*instances: dict[str, Any]) -> dict[str, tuple[int, str]]:
    """Return the answers of a server under `/eureka/v2`."""
    found = [instance_body(**fields)["instance"] for fields in instances]
    application = {"name": "SHOP", "instance": found[0] if len(found) == 1 else found}
    answer = (200, json.dumps({"applications": {"application": application}}))
    return {"GET /eureka/v2/apps/": answer, "GET /eureka/v2/apps/delta": answer}
