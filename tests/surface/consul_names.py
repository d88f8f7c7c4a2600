"""Consul's API: the status, headers and fields of each route's answer.

`key_names.py` has the routes of keys and sessions.
"""

from typing import Any

from tests.surface.answer_names import document_of, field_names, head_names, requested
from tests.surface.names import Names, one_of
from tests.surface.replica import CONSUL_SERVICE

CHOICES = {"AggregatedStatus", "CheckID", "Datacenter", "Status", "Type", "role"}
PARTS = {
    "check_id": "extra",
    "id": "pay-1",
    "node": "127.0.0.5",
    "service_id": "pay-2",
    "service_name": "pay",
    "state": "any",
    "name": "pay",
}
SECOND = {**CONSUL_SERVICE, "ID": "pay-2", "Port": 8081}
CHECK = {"Name": "extra", "ServiceID": "pay-2", "TTL": "1h"}
ON_NODE = {
    "Node": "rack-1",
    "Address": "127.0.0.7",
    "NodeMeta": {"word": "green"},
    "Service": {"ID": "pay-3", "Service": "pay", "Port": 8080},
}
# In this order: the reads see what the writes before them have left.
REQUESTS: tuple[tuple[str, object], ...] = (
    ("PUT /v1/agent/service/register", SECOND),
    ("PUT /v1/catalog/register", ON_NODE),
    ("PUT /v1/agent/check/register", CHECK),
    ("PUT /v1/agent/check/fail/{check_id}", None),
    ("PUT /v1/agent/check/pass/{check_id}", None),
    ("PUT /v1/agent/check/update/{check_id}", {"Status": "passing"}),
    ("PUT /v1/agent/check/warn/{check_id}", None),
    ("GET /v1/agent/health/service/name/{service_name}?format=text", None),
    ("PUT /v1/agent/service/maintenance/{service_id}?enable=true", None),
    ("GET /v1/agent/checks", None),
    ("GET /v1/agent/health/service/id/{id}", None),
    ("GET /v1/agent/health/service/name/{service_name}", None),
    ("GET /v1/agent/members", None),
    ("GET /v1/agent/self", None),
    ("GET /v1/agent/service/{id}", None),
    ("GET /v1/agent/services", None),
    ("GET /v1/catalog/datacenters", None),
    ("GET /v1/catalog/node/{node}", None),
    ("GET /v1/catalog/node-services/{node}", None),
    ("GET /v1/catalog/nodes", None),
    ("GET /v1/catalog/service/{service_name}", None),
    ("GET /v1/catalog/services", None),
    ("GET /v1/health/checks/{service_name}", None),
    ("GET /v1/health/node/{node}", None),
    ("GET /v1/health/service/{service_name}", None),
    ("GET /v1/health/state/{state}", None),
    ("GET /v1/status/leader", None),
    ("GET /v1/status/peers", None),
    # Consul's clients see the instances of our own API, too.
    ("GET /v1/health/service/shop", None),
    ("GET /v1/health/service/unknown", None),
    ("GET /v1/catalog/node/unknown", None),
    ("GET /v1/agent/service/unknown", None),
    ("GET /v1/catalog/services?dc=unknown", None),
    ("GET /v1/event/list", None),
    ("PUT /v1/event/fire/{name}", None),
    ("GET /v1/catalog/connect/{name}", None),
    ("GET /v1/catalog/gateway-services/{name}", None),
    ("GET /v1/health/connect/{name}", None),
    ("GET /v1/health/ingress/{name}", None),
    ("PUT /v1/agent/check/pass/unknown", None),
    ("PUT /v1/agent/maintenance?enable=true", None),
    ("PUT /v1/agent/maintenance?enable=false", None),
    ("PUT /v1/agent/check/deregister/{check_id}", None),
    ("PUT /v1/agent/service/deregister/{service_id}", None),
    ("PUT /v1/catalog/deregister", {"Node": "rack-1"}),
    ("PUT /v1/agent/force-leave/{node}", None),
    ("PUT /v1/agent/leave", None),
)
# The keys of these answers are ids or names, not fields.
MAPS = {"GET /v1/agent/checks", "GET /v1/agent/services", "GET /v1/catalog/services"}


def consul_names(url: str) -> Names:
    """Call each route of a replica that has the sample services."""
    names: Names = {}
    for route, body in REQUESTS:
        with requested(url, route.format(**PARTS), body) as answer:
            names |= head_names(route, answer)
            names |= _body_names(route, document_of(answer))
    return names


def _body_names(route: str, document: Any) -> Names:
    name = f"{route} answer"
    if route not in MAPS or not isinstance(document, dict) or not document:
        return field_names(name, [document], CHOICES)
    values = field_names(f"{name}.*", list(document.values()), CHOICES)
    return {name: "object", f"{name} keys": one_of(document), **values}
