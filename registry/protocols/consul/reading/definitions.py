"""Renders a check's ``Definition`` for clients that may register the check. No I/O.

The headers, body and query of a probe may hold secrets, so they are replaced by
`(hidden)`. If a client writes the definition back, the stored values are kept: see
``hidden_values``.
"""

from registry.model import PROBE_HEADER, NamedCheck, Registration
from registry.protocols.consul.durations import duration
from registry.protocols.consul.reading.documents import Document
from registry.protocols.consul.writing.definitions import stored_definition
from registry.support.names.addresses import host_port
from registry.support.wording.redaction import HIDDEN, redact_query


def definition_of(check: NamedCheck, owner: Registration) -> Document:
    """Return a check's effective settings, under Consul's names for them."""
    if stored := stored_definition(check):
        return stored
    found: Document = {
        "TTL": duration(check.ttl_seconds),
        "DeregisterCriticalServiceAfter": duration(check.remove_after_seconds),
    }
    if not check.is_reported:
        found |= {
            **_target(check, owner),
            "Interval": duration(check.interval_seconds),
            "Timeout": duration(check.timeout_seconds),
            "FailuresBeforeCritical": check.failures,
            "SuccessBeforePassing": check.successes,
            "TLSServerName": check.server_name,
            "TLSSkipVerify": check.skips_verification,
        }
    return {key: value for key, value in found.items() if value}


def _target(check: NamedCheck, owner: Registration) -> Document:
    address = host_port(check.host or owner.host, check.port or owner.port)
    if check.kind == "tcp":
        return {"TCP": address, "TCPUseTLS": check.uses_tls}
    if check.kind == "grpc":
        target = f"{address}/{check.path}" if check.path else address
        return {"GRPC": target, "GRPCUseTLS": check.uses_tls}
    url = check.path if "://" in check.path else f"http://{address}{check.path}"
    return {
        "HTTP": redact_query(url),
        "Method": check.method or "GET",
        "Header": {name: [HIDDEN] for name, _ in check.headers if name != PROBE_HEADER},
        "Body": check.body and HIDDEN,
    }
