"""What an entry of Envoy's access log says about a call. Pure.

At the edge, strangers decide how fast a request is sent and its answer is read. An
instance that loses patience with them has not failed. So:

1. The latency is the time from the end of the request to the head of the answer.
2. While the request is incomplete, only a failed connection or a prompt answer counts.
   The requests of WebSockets and gRPC streams are incomplete, too.
3. A broken answer is a failure only if it breaks promptly.

Entries have paths, queries and keys. Never log them.
"""

from typing import Any

from envoy.data.accesslog.v3.accesslog_pb2 import UpstreamEnd, UpstreamPeriodic
from msgspec import Struct

from registry.names.addresses import NO_INSTANCE
from registry.protocols.xds.log_config import (
    ATTEMPT_HEADER,
    GRPC_STATUS,
    IN_FLIGHT_S,
    KEY_HEADER,
    LABEL,
    ROUTE_PREFIX,
)
from registry.selection.results import FIRST_ERROR_STATUS, key_hash_of

# The outcome of a call that still waits for its answer.
HANGING = "hanging"
PROMPT_MS = 1_000.0
# By then, Envoy has surely logged a call as in flight.
_COMPARED_MS = (IN_FLIGHT_S + 1) * 1_000.0
_MAX_INSTANCE_CHARS = 1_024
# All other flags are the trouble of Envoy or of its caller.
_FAILURES = {
    "upstream_connection_failure": "connect_error",
    "upstream_request_timeout": "timeout",
    "upstream_remote_reset": "reset",
    "upstream_connection_termination": "reset",
    "upstream_protocol_error": "reset",
}
# As in google/rpc/code.proto, but UNIMPLEMENTED (12) is 404: any caller can cause it.
_HTTP_STATUSES = {
    "0": 200, "1": 499, "2": 500, "3": 400, "4": 504, "5": 404, "6": 409, "7": 403,
    "8": 429, "9": 400, "10": 409, "11": 400, "12": 404, "13": 500, "14": 503,
    "15": 500, "16": 401,
}  # fmt: skip


class LoggedCall(Struct, gc=False):
    """The fields of a ``Report`` of one call, which takes far longer to build."""

    service: str
    instance: str
    outcome: str
    status: int = 0
    latency_ms: float = 0.0
    retry: bool = False
    key_hash: int = 0


def ended_s(entry: Any) -> int:
    """Return the Unix time of the call's end by Envoy's clock, rounded up."""
    common = entry.common_properties
    return int(common.start_time.seconds + common.duration.seconds + 2)


def is_in_flight(entry: Any) -> bool:
    """Return whether the attempt has not ended, so that ``ended_s`` is its start."""
    return bool(entry.common_properties.access_log_type == UpstreamPeriodic)


def call_in(entry: Any, now_s: float) -> LoggedCall | None:
    """Return the call in an ``HTTPAccessLogEntry``; None if it says nothing.

    ``now_s`` is the Unix time.
    """
    common = entry.common_properties
    kind = common.access_log_type
    if kind not in (UpstreamEnd, UpstreamPeriodic):
        return _without_instance(common)
    service, _, instance = common.custom_tags[LABEL].partition(" ")
    if not 0 < len(instance) <= _MAX_INSTANCE_CHARS:
        return None
    if kind == UpstreamPeriodic:  # Envoy sends no duration of an attempt in flight.
        age_s = now_s - common.start_time.seconds
        if not 0.5 * IN_FLIGHT_S <= age_s < 1.5 * IN_FLIGHT_S:  # Only its first entry.
            return None
        common.duration.seconds = IN_FLIGHT_S
    status = _status(entry.response)
    outcome, waited_ms = _result(common, status)
    if not outcome:
        return None
    headers = entry.request.request_headers
    is_retry = headers[ATTEMPT_HEADER] not in ("", "1")
    key_hash = key_hash_of(headers[KEY_HEADER]) if KEY_HEADER in headers else 0
    if kind == UpstreamPeriodic:
        if status or is_retry:
            return None
        outcome = HANGING
    # As in the library, a call that has hung is compared again only if it fails.
    if waited_ms > _COMPARED_MS and outcome in ("success", "cancelled"):
        is_retry |= status < FIRST_ERROR_STATUS
    return LoggedCall(service, instance, outcome, status, waited_ms, is_retry, key_hash)


def _without_instance(common: Any) -> LoggedCall | None:
    flags, route = common.response_flags, common.route_name
    has_none = flags.no_healthy_upstream or flags.no_cluster_found
    if not has_none or not route.startswith(ROUTE_PREFIX):
        return None
    return LoggedCall(route.removeprefix(ROUTE_PREFIX), NO_INSTANCE, "error")


def _status(response: Any) -> int:
    status: int = response.response_code.value
    if status == 200 and (
        sent := response.response_trailers or response.response_headers
    ):
        return _HTTP_STATUSES.get(sent[GRPC_STATUS], status)
    return status


def _result(common: Any, status: int) -> tuple[str, float]:
    """Return the outcome, empty if the call does not count, and the latency in ms."""
    until_ms = _ms(common.time_to_first_upstream_rx_byte if status else common.duration)
    sent_ms = _ms(common.time_to_last_upstream_tx_byte)
    outcome = "success" if status else "cancelled"
    is_sent = 0 < sent_ms <= until_ms
    if common.HasField("response_flags"):
        flags = common.response_flags
        failure = next((f for name, f in _FAILURES.items() if getattr(flags, name)), "")
        if failure == "connect_error":
            return "" if _refused_too_early(common) else failure, until_ms
        breaks_promptly = _ms(common.duration) - until_ms < PROMPT_MS
        if not status or (failure and is_sent and breaks_promptly):
            outcome = failure
    if is_sent:
        return outcome, until_ms - sent_ms
    return outcome if status and until_ms < PROMPT_MS else "", until_ms


def _refused_too_early(common: Any) -> bool:
    """A new https endpoint may reach Envoy before its cluster lists the address."""
    names = common.upstream_transport_failure_reason.partition("SANs are [")[2]
    host = common.custom_tags[LABEL].partition(" ")[2].rpartition(":")[0].strip("[]")
    return bool(names) and host in names.partition("]")[0].split(", ")


def _ms(duration: Any) -> float:
    ms: float = duration.seconds * 1e3 + duration.nanos / 1e6
    return ms if ms > 0 else 0.0
