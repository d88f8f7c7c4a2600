"""A Consul to import from."""

import json
from typing import Any

from tests.integration.registry.protocols.consul.writing.machines import Consul
from tests.support.api.harness import Harness

A, B = "10.0.0.1", "10.0.0.2"
PASSING = {"TTL": "10s", "Status": "passing"}


async def put(api: Harness, path: str, body: object = None, host: str = A) -> None:
    """Send a request as the service on a host."""
    answer = await api.request(
        "PUT", f"/v1/agent/{path}", body=body, headers={"X-Forwarded-For": host}
    )
    assert answer.status == 200, answer


async def register(api: Harness, host: str = A, **fields: object) -> None:
    fields = {"Address": host, "Check": PASSING} | fields
    await Consul(api).register(headers={"X-Forwarded-For": host}, **fields)


def real_consul(*instances: tuple[str, str, dict[str, str]]) -> dict[str, Any]:
    """Return the answers for `web` on nodes: name, address, and statuses by check."""
    types = {"probe": "http", "service:web": "ttl"}
    health = [
        {
            "Node": {"ID": node, "Node": node, "Address": address},
            "Service": {
                "ID": "web", "Service": "web", "Address": "", "Port": 80 + number,
                "Tags": None, "Meta": None, "CreateIndex": 7,
            },
            "Checks": [
                {
                    "CheckID": check, "Status": status, "Type": types.get(check, ""),
                    "ServiceID": "web" if types.get(check) else "",
                }
                for check, status in checks.items()
            ],
        }
        for number, (node, address, checks) in enumerate(instances)
    ]  # fmt: skip
    server = {"Node": {"Address": B}, "Service": {"ID": "consul", "Service": "consul"}}
    return {
        "GET /v1/catalog/services": (200, '{"consul": [], "web": null}'),
        "GET /v1/health/service/consul": (200, json.dumps([server])),
        "GET /v1/health/service/web": (200, json.dumps(health)),
    }
