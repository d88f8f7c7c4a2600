"""The Envoy settings that turn its access log into reports of its calls. No I/O.

Envoy knows only clusters and IP addresses. We therefore label each endpoint with its
service and instance, and Envoy logs that label. The label identifies the instance even
if it has a host name, serves a failover, or has been deregistered. Endpoints that a
user has configured have no label, so their calls are not reported.
"""

from registry.model import Registration
from registry.protocols.xds.resources import Document, extension
from registry.support.names.addresses import host_port

# This header carries the routing key for ``consistent_hash``.
KEY_HEADER = "x-registry-key"
# This header keeps a routing key on one side of a traffic split. A gateway (an Envoy
# for external clients) derives a number below 100,000 from the routing key, and puts it
# into the header. The route then chooses the side by that number.
SPLIT_HEADER = "x-registry-split"
# This header is the only way to distinguish a retry from a first attempt in Envoy's
# log.
ATTEMPT_HEADER = "x-envoy-attempt-count"
GRPC_STATUS = "grpc-status"
# Envoy logs this response header so that we can tell ordinary responses from streams. A
# response with a Content-Length is not a stream, so it is expected to end.
LENGTH_HEADER = "content-length"
# A gateway passes each call from its public listener to an internal listener. Between
# the two, it renames Content-Length to this header.
INNER_LENGTH_HEADER = "x-registry-length"
LABEL = "instance"
# If Envoy finds no instance for a call, the log entry has no cluster. We name each
# route with this prefix plus its service, so that the entry still identifies the
# service.
ROUTE_PREFIX = "registry/"
# Envoy logs a call in flight this often, as a hanging call may never end.
IN_FLIGHT_S = 30

_NAMESPACE = "registry"


def label_of(one: Registration) -> str:
    """Return an endpoint's label: its service and instance, as reports name them."""
    instance = one.service_id if one.datacenter else host_port(one.host, one.port)
    return f"{one.name} {instance}"


def endpoint_metadata(label: str) -> Document:
    """Return the metadata of an endpoint with this label."""
    return {"filter_metadata": {_NAMESPACE: {LABEL: label}}}


def router_logs(grpc_service: Document) -> Document:
    """Return the settings that make Envoy report each attempt of a call to us.

    They belong in the configuration of Envoy's router filter.
    """
    return {
        "upstream_log": [_logger(grpc_service)],
        "upstream_log_options": {"upstream_log_flush_interval": f"{IN_FLIGHT_S}s"},
    }


def access_log(grpc_service: Document) -> list[Document]:
    """Return a connection manager's log of the calls that found no instance."""
    without_instance = {"response_flag_filter": {"flags": ["UH", "NC"]}}
    return [_logger(grpc_service) | {"filter": without_instance}]


def _logger(grpc_service: Document) -> Document:
    """Return the configuration of an access logger that sends entries to us.

    Loggers with the same ``common_config`` share one stream in each Envoy worker.
    """
    key = {"key": _NAMESPACE, "path": [{"key": LABEL}]}
    label = {"tag": LABEL, "metadata": {"kind": {"host": {}}, "metadata_key": key}}
    return extension(
        "reports",
        "access_loggers.grpc.v3.HttpGrpcAccessLogConfig",
        additional_request_headers_to_log=[ATTEMPT_HEADER, KEY_HEADER, SPLIT_HEADER],
        additional_response_headers_to_log=[
            GRPC_STATUS,
            LENGTH_HEADER,
            INNER_LENGTH_HEADER,
        ],
        additional_response_trailers_to_log=[GRPC_STATUS],
        common_config={
            "log_name": _NAMESPACE,
            "buffer_flush_interval": "0.5s",
            "buffer_size_bytes": 256 * 1024,
            "custom_tags": [label],
            "grpc_service": grpc_service,
        },
    )
