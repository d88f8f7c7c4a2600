"""Messages of an access log, as Envoy 1.40 sends them."""

import time
from collections.abc import Iterable
from typing import Any

from envoy.data.accesslog.v3.accesslog_pb2 import HTTPAccessLogEntry
from envoy.service.accesslog.v3.als_pb2 import StreamAccessLogsMessage

METHOD = "/envoy.service.accesslog.v3.AccessLogService/StreamAccessLogs"
_ADDRESS = {"socket_address": {"address": "10.20.30.40", "port_value": 45_588}}
_BROWSER = (
    "Mozilla/5.0 (Windows NT 10.0; Win64; x64) AppleWebKit/537.36 (KHTML, like Gecko) "
    "Chrome/140.0.0.0 Safari/537.36"
)


def entry(label: str, status: int = 200, key: str = "", **common: object) -> Any:
    """Return a first try that ends now. ``label`` is like ``shop 10.0.0.1:80``."""
    usual = {
        "access_log_type": "UpstreamEnd",
        "custom_tags": {"instance": label},
        "start_time": {"seconds": int(time.time())},
        "time_to_first_upstream_tx_byte": {"nanos": 1_000_000},
        "time_to_last_upstream_tx_byte": {"nanos": 1_000_000},
        "time_to_first_upstream_rx_byte": {"nanos": 13_000_000},
        "time_to_last_upstream_rx_byte": {"nanos": 14_000_000},
        "duration": {"nanos": 14_000_000},
        "upstream_cluster": label.partition(" ")[0],
        "route_name": "registry/shop",
        "downstream_wire_bytes_received": 900,
        "upstream_wire_bytes_sent": 1_000,
        "upstream_wire_bytes_received": 1_200,
        "upstream_remote_address": _ADDRESS,
        "upstream_local_address": _ADDRESS,
        "downstream_remote_address": _ADDRESS,
        "downstream_direct_remote_address": _ADDRESS,
        "downstream_local_address": _ADDRESS,
    }
    headers = {"x-envoy-attempt-count": "1"} | ({"x-registry-key": key} if key else {})
    return HTTPAccessLogEntry(
        common_properties=usual | common,
        protocol_version="HTTP11",
        request={
            "request_method": "GET",
            "scheme": "https",
            "user_agent": _BROWSER,
            "referer": "https://shop.example.com/products/garden/chairs?page=2",
            "forwarded_for": "203.0.113.195",
            "request_headers_bytes": 900,
            "authority": "shop.example.com",
            "path": "/cart?secret=1",
            "request_id": "92595ae8-3e1d-47cb-9797-1de2bbcc4f34",
            "request_headers": headers,
        },
        response={"response_code": {"value": status}, "response_headers_bytes": 200},
    )


def message(entries: Iterable[Any]) -> bytes:
    """Return a message of the caller ``gateway``."""
    return StreamAccessLogsMessage(
        identifier={"node": {"cluster": "gateway"}}, http_logs={"log_entry": entries}
    ).SerializeToString()
