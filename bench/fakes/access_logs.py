"""Messages of an access log, as Envoy 1.40 sends them."""

import time
from collections.abc import Iterable
from typing import Any

from envoy.data.accesslog.v3.accesslog_pb2 import HTTPAccessLogEntry
from envoy.service.accesslog.v3.als_pb2 import StreamAccessLogsMessage

METHOD = "/envoy.service.accesslog.v3.AccessLogService/StreamAccessLogs"
_ADDRESS = {"socket_address": {"address": "10.20.30.40", "port_value": 45_588}}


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
        "upstream_remote_address": _ADDRESS,
        "upstream_local_address": _ADDRESS,
        "downstream_remote_address": _ADDRESS,
        "downstream_direct_remote_address": _ADDRESS,
        "downstream_local_address": _ADDRESS,
    }
    headers = {"x-envoy-attempt-count": "1"} | ({"x-registry-key": key} if key else {})
    return HTTPAccessLogEntry(
        common_properties=usual | common,
        request={
            "authority": "shop.example.com",
            "path": "/cart?secret=1",
            "request_id": "92595ae8-3e1d-47cb-9797-1de2bbcc4f34",
            "request_headers": headers,
        },
        response={"response_code": {"value": status}},
    )


def message(entries: Iterable[Any]) -> bytes:
    """Return a message of the caller ``gateway``."""
    return StreamAccessLogsMessage(
        identifier={"node": {"cluster": "gateway"}}, http_logs={"log_entry": entries}
    ).SerializeToString()
