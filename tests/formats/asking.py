"""Requests to the replicas that write or open a sample of data directories."""

from bench.launchers.http import Reply, ask
from tests.support.registrations import registration

MONTH_S = 2_592_000
# Consul's clients, as a proxy names them. Nothing connects to these addresses.
FIRST, SECOND = "10.0.2.1", "10.0.2.2"
# Without this header a read adds a caller to the catalog, and may begin an outage.
NO_CALLER = {"X-Registry-Caller": "-"}


def headers_of(client: str) -> dict[str, str]:
    return {"X-Forwarded-For": client, "Accept": "application/json"} | NO_CALLER


def call(url: str, request: str, client: str = FIRST, **body: object) -> Reply:
    """Send a request such as ``PUT /v1/agent/check/pass/ID`` as one of the clients."""
    method, path = request.split()
    return ask(url, path, method=method, body=body or None, headers=headers_of(client))


def write(url: str, request: str, client: str = FIRST, **body: object) -> None:
    """Like ``call``, for a request that must succeed."""
    reply = call(url, request, client, **body)
    assert reply.status < 300, (request, reply.body)


def send(url: str, request: str, **body: object) -> Reply:
    """Send a request such as ``POST /register`` without a proxy. It must succeed."""
    method, path = request.split()
    reply = ask(url, path, method=method, body=body, headers=NO_CALLER)
    assert reply.status < 300, (request, reply.body)
    return reply


def register(url: str, service_id: str, host: str, **fields: object) -> None:
    """Register an instance for good, unless ``fields`` say otherwise."""
    name = service_id.rpartition("-")[0]
    body = registration(name, host, service_id=service_id, ttl_seconds=0)
    send(url, "POST /register", **body | fields)
