"""Turns an entry of Envoy's access log into the outcome of a call. No I/O.

At an edge gateway, untrusted clients decide how fast they send a request and read its
response. An instance that times out such a slow client has not failed. The rules are
therefore:

1. The latency is the time from the end of the request to the response headers.
2. If the request was not sent completely, the call counts as a failure only if the
   connection failed, or the instance sent an error response within ``PROMPT_MS``. The
   requests of WebSockets and gRPC streams count as incomplete, too.
3. A response that breaks off counts as a failure only if it breaks off within
   ``PROMPT_MS`` of its headers.
4. Other bad outcomes are "suspect". They count only when versions are compared, because
   slow clients affect all versions alike.
5. If the client abandons a call, the wait is attributed to the instance only under two
   conditions: the request was complete, and so little of the response had arrived that
   a slow client cannot have blocked it.

Entries contain paths, queries and routing keys. Never log them.
"""

from collections.abc import Callable
from functools import lru_cache
from typing import Any

from envoy.data.accesslog.v3.accesslog_pb2 import UpstreamEnd, UpstreamPeriodic
from msgspec import Struct

from registry.protocols.xds.grpc.log_clients import key_hash_of_client
from registry.protocols.xds.log_config import (
    ATTEMPT_HEADER,
    GRPC_STATUS,
    IN_FLIGHT_S,
    INNER_LENGTH_HEADER,
    KEY_HEADER,
    LABEL,
    LENGTH_HEADER,
    ROUTE_PREFIX,
    SPLIT_HEADER,
)
from registry.selection.results import FIRST_ERROR_STATUS, key_hash_of
from registry.support.names.addresses import NO_INSTANCE

# The outcome of a call that hangs, or whose failure may have been caused by its client.
SUSPECT = "suspect"
PROMPT_MS = 1_000.0
# Envoy may stop reading a response once this much of it is buffered for the caller.
BUFFER_BYTES = 32_000
_UPGRADED = 101
_MAX_PATH_CHARS = 128
_MAX_LABEL_CHARS = 1_024
# Splits a label into service and instance. The cache lets logged calls share the
# resulting strings, so the calls are faster to group and take less memory.
_parts = lru_cache(1_024)(str.partition)
# The response flags that blame the instance. All other flags blame Envoy or its caller.
_FAILURES = {
    "upstream_connection_failure": "connect_error",
    "upstream_request_timeout": "timeout",
    "upstream_remote_reset": "reset",
    "upstream_connection_termination": "reset",
    "upstream_protocol_error": "reset",
}
# Maps gRPC status codes to HTTP statuses, as google/rpc/code.proto does. The exception
# is UNIMPLEMENTED (12), which we map to 404 instead of 501. Any caller can cause it by
# calling an unknown method, so it must not count as a server error.
_HTTP_STATUSES = {
    "0": 200, "1": 499, "2": 500, "3": 400, "4": 504, "5": 404, "6": 409, "7": 403,
    "8": 429, "9": 400, "10": 409, "11": 400, "12": 404, "13": 500, "14": 503,
    "15": 500, "16": 401,
}  # fmt: skip


class LoggedCall(Struct, gc=False):
    """One logged call. It is far cheaper to build than a ``Report``."""

    service: str
    instance: str
    outcome: str
    status: int = 0
    latency_ms: float = 0.0
    retry: bool = False
    key_hash: int = 0
    method: int = 0
    path: str = ""
    # A hash of the end client's address, as the gateway saw it.
    client: int = 0
    # `is_sticky` is true if the call's routing key chose the side of a traffic split,
    # and so the service's version. `is_surplus` is true if the client has made more
    # calls than its quota allows; see ``log_clients``.
    is_sticky: bool = False
    is_surplus: bool = False
    # True if the response was incomplete when Envoy logged the call, although no error
    # had occurred.
    is_unfinished: bool = False
    # How long the call waited for the whole response. It is 0 if a slow client may have
    # caused the wait.
    waited_s: float = 0.0
    # These two flags are set only for failures. Circuit breakers ignore a failure with
    # `is_excused`. Alerts do not blame the service for a failure with
    # `is_clients_fault`.
    is_excused: bool = False
    is_clients_fault: bool = False


def logged_s(entry: Any) -> int:
    """Estimate when Envoy wrote a log entry.

    A call in flight is logged repeatedly. For such a call, return the time of its first
    entry.
    """
    common = entry.common_properties
    took_s = IN_FLIGHT_S if is_in_flight(entry) else common.duration.seconds
    return int(common.start_time.seconds + took_s)


def is_in_flight(entry: Any) -> bool:
    """Return True if the call was still running when Envoy wrote the entry."""
    return not entry.common_properties.HasField("duration")


def call_in(
    entry: Any, now_s: float, find_label: Callable[[Any], str] = lambda _: ""
) -> LoggedCall | None:
    """Return the call in an ``HTTPAccessLogEntry``, or None if it does not count.

    ``now_s`` is Envoy's time. ``find_label`` is called with the entry's common
    properties if they lack the label that names the service and instance.
    """
    common = entry.common_properties
    kind = common.access_log_type
    if kind not in (UpstreamEnd, UpstreamPeriodic):
        return _without_instance(common)
    label = common.custom_tags[LABEL]
    if len(label) > _MAX_LABEL_CHARS:
        return None
    service, _, instance = _parts(label or find_label(common), " ")
    if not instance:
        return None
    if kind == UpstreamPeriodic:
        if not label or abs(now_s - logged_s(entry)) >= IN_FLIGHT_S / 2:
            # Envoy logs a running call periodically. Count only the first such entry.
            return None
        common.duration.seconds = IN_FLIGHT_S
    status, duration = _status(entry.response), common.duration
    took_s, has_flags = duration.seconds, common.HasField("response_flags")
    if took_s or not status or has_flags:
        outcome, waited_ms = _result(common, status)
    else:
        # An inlined ``_result`` for the common case, because reading protobuf fields is
        # slow.
        until_ns = common.time_to_first_upstream_rx_byte.nanos
        waited_ns = until_ns - common.time_to_last_upstream_tx_byte.nanos
        outcome = "success"
        waited_ms = (waited_ns if waited_ns > 0 else abs(until_ns)) / 1e6
    if not outcome:
        return None
    request = entry.request
    headers = request.request_headers
    is_retry = headers[ATTEMPT_HEADER] not in ("", "1")
    key_hash = key_hash_of(headers[KEY_HEADER]) if KEY_HEADER in headers else 0
    if kind == UpstreamPeriodic and not status:
        outcome = SUSPECT
    # A call that took longer than IN_FLIGHT_S was already logged and counted once,
    # while it was still running. This entry may count it a second time.
    elif took_s > IN_FLIGHT_S and label:
        is_fine = outcome == "success" and status < FIRST_ERROR_STATUS
        if is_fine and common.time_to_first_upstream_rx_byte.seconds < IN_FLIGHT_S:
            return None
        # The call may already have been counted as hung. When versions are compared, it
        # should count a second time only if it has finally failed. Otherwise we mark it
        # as a retry, because the comparison leaves out retries. Our client library does
        # the same.
        is_retry |= is_fine or (not status and outcome in ("cancelled", SUSPECT))
    call = LoggedCall(service, instance, outcome, status, waited_ms, is_retry, key_hash)
    call.method, call.path = request.request_method, request.path[:_MAX_PATH_CHARS]
    call.client = hash(request.forwarded_for)
    if key_hash and SPLIT_HEADER in headers:
        call.is_sticky, call.key_hash = True, key_hash_of_client(request.forwarded_for)
    if status and common.HasField("time_to_last_upstream_rx_byte"):
        call.waited_s = _waited_s(common) if took_s else duration.nanos / 1e9
    elif not has_flags and status < FIRST_ERROR_STATUS and status != _UPGRADED:
        call.is_unfinished = True
        if common.upstream_wire_bytes_received < BUFFER_BYTES:
            call.waited_s = _waited_s(common)
        sent = entry.response.response_headers
        has_length = LENGTH_HEADER in sent or INNER_LENGTH_HEADER in sent
        if kind == UpstreamEnd and has_length:
            call.outcome = "cancelled"
    return call


def _waited_s(common: Any) -> float:
    sent_ms = _ms(common.time_to_last_upstream_tx_byte)
    return sent_ms and max(0.0, _ms(common.duration) - sent_ms) / 1_000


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
    """Return the outcome ("" if the call does not count), and the latency in ms."""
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
        elif failure and status != _UPGRADED and status < FIRST_ERROR_STATUS:
            outcome = SUSPECT
    if is_sent or not outcome:
        return outcome, until_ms - sent_ms
    is_prompt = status > 0 and until_ms < PROMPT_MS
    if is_prompt or status == _UPGRADED or outcome == "cancelled":
        return outcome, until_ms
    return outcome if 0 < status < FIRST_ERROR_STATUS else SUSPECT, 0.0


def _refused_too_early(common: Any) -> bool:
    """True if Envoy refused a valid certificate because its cluster was out of date.

    An xDS cluster lists the IP addresses that an instance's certificate may have. Envoy
    may learn of a new https instance before it gets the cluster that lists the new
    address, and then refuses the certificate. We detect this from Envoy's error
    message: the certificate's names (SANs) in it include the instance's own host.
    """
    names = common.upstream_transport_failure_reason.partition("SANs are [")[2]
    host = common.custom_tags[LABEL].partition(" ")[2].rpartition(":")[0].strip("[]")
    return bool(names) and host in names.partition("]")[0].split(", ")


def _ms(duration: Any) -> float:
    ms: float = duration.seconds * 1e3 + duration.nanos / 1e6
    return ms if ms > 0 else 0.0
