"""Translates Consul's definitions of checks into named checks. No I/O."""

import math
import re
from urllib.parse import SplitResult

from msgspec.structs import replace

from registry.http.reading.hosts import HOST_RULE, is_host
from registry.model import REPORTED_KIND, CheckFinding, CheckState, NamedCheck
from registry.protocols.consul.writing.definitions import with_definition
from registry.protocols.consul.writing.document import Document, key_set
from registry.protocols.probe_urls import (
    Address,
    aimed,
    requesting,
    target_of,
    with_alias,
)
from registry.protocols.registrations.check_list import FRAMING_HEADERS, HTTP_TOKEN
from registry.protocols.registrations.checks import MAX_TIMES
from registry.state.catalog import limits
from registry.support.parsing.check_settings import INTERVAL_S, TIMEOUT_S

# These values are the same as in Consul. Consul's users rely on MIN_REMOVE_AFTER_S:
# they often set DeregisterCriticalServiceAfter to a few seconds. Without the minimum,
# that would remove a service that is still starting.
DEFAULT_TIMEOUT_S = 10.0
MIN_INTERVAL_S = 1.0
MIN_REMOVE_AFTER_S = 60.0
# A probe that gets this HTTP status ("Too Many Requests") results in a warning.
WARNING_STATUS = 429

MAX_NAME_LENGTH = 512
MAX_NOTES_LENGTH = 512
MAX_METHOD_LENGTH = 16

STATES = {
    "passing": CheckState.PASSING,
    "warning": CheckState.WARNING,
    "critical": CheckState.FAILING,
}
# The prefix of the default ids that Consul gives to the checks of a service.
ID_PREFIX = "service:"

_NO_AGENT = "no agent runs beside the service"
# The fields that mark other kinds of checks, and why the registry cannot run those
# checks.
_NOT_OFFERED = {
    "DockerContainerID": _NO_AGENT,
    "Args": _NO_AGENT,
    "Script": _NO_AGENT,
    "ScriptArgs": _NO_AGENT,
    "OSService": _NO_AGENT,
    "AliasNode": "a check cannot follow other checks",
    "AliasService": "a check cannot follow other checks",
    "UDP": "the registry has no such probe",
    "H2PING": "the registry has no such probe",
}
_NOT_OFFERED_KEYS = key_set(_NOT_OFFERED)
_LAYOUT = re.compile(r"\r?\n|\t")


def of_service(
    service: Document, consul_id: str, address: Address
) -> tuple[NamedCheck, ...]:
    """Return the checks in the body of ``agent/service/register``."""
    sent = definitions(service)
    checks: dict[str, NamedCheck] = {}
    for number, definition in enumerate(sent, 1):
        made_up = ID_PREFIX + consul_id + (f":{number}" if len(sent) > 1 else "")
        check_id = definition.text("CheckID", limits.MAX_CHECK_ID_LENGTH) or made_up
        definition.skip_if("ID", check_id)
        definition.skip_if("ServiceID", consul_id)
        if check_id in checks:
            raise definition.invalid("CheckID", "is already used by another check")
        checks[check_id] = translated(definition, check_id, address)
    return tuple(checks.values())


def definitions(body: Document) -> list[Document]:
    """Return the definitions in ``Check`` and ``Checks``, skipping empty ones."""
    sent = [body.child("Check"), *body.children("Checks", limits.MAX_CHECKS)]
    return [definition for definition in sent if not definition.is_empty()]


def is_made_up(check_id: str, consul_id: str) -> bool:
    """True if a check id is one of the default ids for this service's checks."""
    own = ID_PREFIX + consul_id
    return check_id == own or (
        check_id.startswith(f"{own}:") and check_id[len(own) + 1 :].isdigit()
    )


def own_id(definition: Document) -> str:
    """Return the id of a separately registered check. It defaults to the name."""
    key = next(filter(definition.get, ("ID", "CheckID")), "Name")
    check_id = definition.text(key, limits.MAX_CHECK_ID_LENGTH, is_required=True)
    definition.skip_if("CheckID", check_id)
    return check_id


def finding(sent: Document, check_id: str) -> CheckFinding:
    """Return the ``Status`` and ``Output`` of a check."""
    output = sent.remark("Output", limits.MAX_OUTPUT_LENGTH)
    return CheckFinding(check_id, _state(sent), output)


def of_catalog(definition: Document, check_id: str) -> NamedCheck:
    """Return a check that keeps its status until a client sets a new status.

    Its notes keep their line breaks and tabs, because Terraform compares them.
    """
    notes = definition.free_text("Notes")
    if len(notes) > MAX_NOTES_LENGTH or not _LAYOUT.sub("", notes).isprintable():
        notes = definition.remark("Notes", MAX_NOTES_LENGTH)
    return with_definition(_status_only(definition, check_id, notes), definition)


def _status_only(definition: Document, check_id: str, notes: str) -> NamedCheck:
    return NamedCheck(
        kind=REPORTED_KIND,
        id=check_id,
        name=definition.text("Name", MAX_NAME_LENGTH),
        notes=notes,
        initial_state=_state(definition),
    )


def translated(definition: Document, check_id: str, address: Address) -> NamedCheck:
    """Return a TTL, HTTP, TCP or gRPC check. Raises InvalidField."""
    if definition.has_any(_NOT_OFFERED_KEYS):
        other = next(filter(definition.get, _NOT_OFFERED))
        rule = f"is not supported, as {_NOT_OFFERED[other]}: use TTL, HTTP, TCP or GRPC"
        raise definition.invalid(other, rule)
    longest_s = limits.MAX_TTL_SECONDS
    check = replace(
        _status_only(
            definition, check_id, definition.remark("Notes", MAX_NOTES_LENGTH)
        ),
        ttl_seconds=definition.seconds("TTL", limits.MIN_TTL_SECONDS, longest_s),
        interval_seconds=definition.seconds("Interval", MIN_INTERVAL_S, INTERVAL_S[1]),
        remove_after_seconds=definition.seconds(
            "DeregisterCriticalServiceAfter", MIN_REMOVE_AFTER_S, longest_s
        ),
    )
    if check.ttl_seconds and check.interval_seconds:
        raise definition.invalid("Interval", "and TTL cannot both be specified")
    key = next(filter(definition.get, _PROBES), None)
    if key is None:
        if not check.ttl_seconds:
            raise definition.invalid("TTL", "must be > 0, or give HTTP, TCP or GRPC")
        return check
    if not check.interval_seconds:
        raise definition.invalid("Interval", f"must be > 0 for {key} checks")
    return _PROBES[key](definition, _probed(definition, check, key.lower()), address)


def of_node(definition: Document, check_id: str, host: str) -> NamedCheck:
    """Return a check of a machine.

    As in Consul, DeregisterCriticalServiceAfter has no effect on such a check.
    """
    check = translated(definition, check_id, Address(host, 0))
    if check.remove_after_seconds:
        key = "DeregisterCriticalServiceAfter"
        definition.changed(key, "has no effect on a check of a node")
    return replace(check, remove_after_seconds=0.0)


def _state(sent: Document) -> CheckState:
    state = STATES.get(sent.free_text("Status").lower() or "critical")
    if state is None:
        raise sent.invalid("Status", 'must be "passing", "warning" or "critical"')
    return state


def _probed(definition: Document, check: NamedCheck, kind: str) -> NamedCheck:
    server_name = definition.text("TLSServerName", limits.MAX_HOST_LENGTH)
    if server_name and not is_host(server_name):
        raise definition.invalid("TLSServerName", HOST_RULE)
    return replace(
        check,
        kind=kind,
        timeout_seconds=_timeout_s(definition),
        failures=definition.integer("FailuresBeforeCritical", MAX_TIMES) or 1,
        successes=definition.integer("SuccessBeforePassing", MAX_TIMES) or 1,
        server_name=server_name,
        skips_verification=definition.flag("TLSSkipVerify"),
    )


def _timeout_s(definition: Document) -> float:
    low_s, high_s = TIMEOUT_S
    sent_s = definition.seconds("Timeout", low_s, math.inf) or DEFAULT_TIMEOUT_S
    if sent_s > high_s:
        definition.changed("Timeout", f"was cut to the maximum of {high_s:g}s")
    return min(sent_s, high_s)


def _http(definition: Document, check: NamedCheck, address: Address) -> NamedCheck:
    check = replace(
        check,
        method=_method(definition),
        headers=_headers(definition),
        body=definition.free_text("Body"),
        warning_status=WARNING_STATUS,
    )
    url = _url(definition, "HTTP")
    check = requesting(check, url, definition.name("HTTP"), address)
    return with_alias(check, url, address)


def _tcp(definition: Document, check: NamedCheck, address: Address) -> NamedCheck:
    rule = "must be host:port"
    url, target = _target(definition, "TCP", address, rule)
    if url.path or url.query or "@" in url.netloc:
        raise definition.invalid("TCP", rule)
    uses_tls = definition.flag("TCPUseTLS")
    return replace(aimed(check, target, address), uses_tls=uses_tls)


def _grpc(definition: Document, check: NamedCheck, address: Address) -> NamedCheck:
    rule = "must be host:port or host:port/service"
    url, target = _target(definition, "GRPC", address, rule)
    if url.query or "@" in url.netloc:
        raise definition.invalid("GRPC", rule)
    return replace(
        aimed(check, target, address),
        path=url.path.removeprefix("/"),
        uses_tls=definition.flag("GRPCUseTLS"),
    )


# The kinds of probe, in the order in which Consul looks for their keys.
_PROBES = {"HTTP": _http, "TCP": _tcp, "GRPC": _grpc}


def _url(definition: Document, key: str) -> str:
    return definition.text(key, limits.MAX_HEALTH_ENDPOINT_LENGTH).strip()


def _target(
    definition: Document, key: str, address: Address, rule: str
) -> tuple[SplitResult, Address]:
    return target_of(f"//{_url(definition, key)}", definition.name(key), address, rule)


def _method(definition: Document) -> str:
    method = definition.text("Method", MAX_METHOD_LENGTH).upper() or "GET"
    if HTTP_TOKEN.fullmatch(method) is None or method == "CONNECT":
        raise definition.invalid("Method", "must be a method such as GET or POST")
    return "" if method == "GET" else method


def _headers(definition: Document) -> tuple[tuple[str, str], ...]:
    headers = []
    for name, sent in definition.mapping("Header").items():
        if HTTP_TOKEN.fullmatch(name) is None:
            raise definition.invalid("Header", "has an invalid header name")
        values = [] if sent is None else sent if isinstance(sent, list) else [sent]
        for value in values:
            if not isinstance(value, str) or not value.isprintable():
                rule = "must hold lists of strings with printable characters only"
                raise definition.invalid("Header", rule)
            if name.lower() not in FRAMING_HEADERS:
                headers.append((name, value.strip()))
            else:
                definition.changed("Header", f"{name} is left out: the probe sets it")
    return tuple(headers)
