"""Translates Consul agent definitions into bodies of ``POST /register``. No I/O.

It reuses the parsers of our Consul API. Everything here raises InvalidField.
"""

import re
from collections.abc import Sequence

from msgspec.structs import replace

from registry.errors import InvalidField
from registry.http.warnings import Warn
from registry.model import CheckState, NamedCheck, RegistrationRequest
from registry.protocols.consul.writing import checks, services, spelling
from registry.protocols.consul.writing.document import Document, key_set
from registry.protocols.probe_urls import Address
from registry.state.catalog import limits
from registry.support.names.labels import LABEL_NAMES
from registry.support.parsing.spelling import Names
from registry.sync.files.bodies import NO_HOST, STAYS, Body
from registry.sync.files.formats import letters

# Prefixes of the names of the Consul agent's settings.
_SETTINGS = """
    acl addresses advertise altdomain audit auto bind bootstrap cache cafile capath cert
    checkoutput checkupdate client cloud config connect data default disable discard
    discovery dns domain enable encrypt experiments gossip http keyfile leave license
    limits locality log maxquery node nonvoting partition peering performance pid ports
    primary protocol raft readreplica reconnect recursor rejoin reporting retry rpc
    segment serf server session skipleave startjoin stats syslog telemetry tls translate
    ui unix usestreaming verify watches xds
"""
_SETTING = re.compile("|".join(_SETTINGS.split()))
_KNOWN = key_set(spelling.known_fields())
_NAMES = Names(spelling.known_fields())
_DEFINITIONS = Names(("service", "services", "check", "checks"))
_NOT_IN_OUR_BODY = ("EnableTagOverride", "Ports", "TaggedAddresses")
_HCL_WORD = re.compile(
    r'"?\b(service|check)s?"?(?=\s*[={])|"(?:[^"\\\n]|\\.)*+"?'
    r"|(?:#|//).*|/\*(?s:.*?)(?:\*/|\Z)|[{}]|\w+",
    re.IGNORECASE,
)


def is_setting(key: str, value: object) -> bool:
    """True if a top-level key of a file configures the Consul agent itself.

    Such settings are recognized by the beginning of their name. A value that has a
    field `port` does not count as a setting, whatever its name.
    """
    items = value if isinstance(value, list) else [value]
    has_port = any(isinstance(item, dict) and "port" in item for item in items)
    return bool(_SETTING.match(letters(key))) and not has_port


def defines_something(document: object) -> bool:
    """True if a document defines a service or check.

    Not every HCL file does: people also keep agent settings, ACL policies and config
    entries in HCL.
    """
    if not isinstance(document, dict):
        return True
    fields = {letters(key): value for key, value in document.items()}
    if "kind" in fields:
        return False
    return fields.keys() >= {"name", "port"} or any(
        # Treat a misspelled key as a definition, so that the typo is reported.
        _DEFINITIONS.nearest(key) and not is_setting(key, value) and _is_block(value)
        for key, value in fields.items()
    )


def _is_block(value: object) -> bool:
    """True for a definition; False for an ACL rule of Consul.

    An example of such a rule is `service "web" { policy = "write" }`.
    """
    items = value if isinstance(value, list) else [value]
    objects = [item for item in items if isinstance(item, dict)]
    inner = [one for item in objects for one in item.values() if isinstance(one, dict)]
    is_rule = any("policy" in one and len(one) <= 2 for one in inner)
    has_name = any(letters(key) == "name" for item in objects for key in item)
    return isinstance(value, dict | list) and (has_name or not is_rule)


def blocks_in_hcl(text: str) -> set[str]:
    """Guess what an HCL file defines, if the file cannot be parsed.

    This searches the top level of the text for service and check blocks. The result
    contains "service", "check", both or neither.
    """
    found: set[str] = set()
    depth = 0
    for word in _HCL_WORD.finditer(text):
        depth += (word[0] == "{") - (word[0] == "}")
        if word[1] and not depth:
            found.add(word[1].lower())
    return found


def id_of(service: Body) -> str:
    """Return the id by which checks refer to a service, even an invalid service."""
    sent = Document(service)
    return str(sent.get("ID") or sent.get("Name"))


def owner_of(check: Body) -> str:
    """Return the id of a top-level check's service, or '' for a machine-wide check."""
    return str(Document(check).get("ServiceID") or "")


def service(definition: Body, machine: str, warn: Warn) -> RegistrationRequest:
    """Read a service with the checks inside it."""
    sent = Document(definition, warn=warn)
    _refuse_unknown(sent)
    spelling.judge_service(sent)
    if not machine and not sent.peek("Address"):
        raise sent.invalid("address", NO_HOST)
    bare = {
        k: v for k, v in definition.items() if letters(k) not in ("check", "checks")
    }
    read = services.of_agent(rest := Document(bare, warn=warn), machine)
    if not read.request.port:
        raise sent.invalid("port", "is missing: a copy needs one")
    rest.warn_of_unread()
    for key in filter(sent.peek, _NOT_IN_OUR_BODY):
        sent.changed(key, "is not stored")
    if (weights := rest.child("Weights")).peek("Warning") not in (None, 1):
        weights.changed("Warning", "is not stored")
    inner, found = checks.definitions(sent), []
    # Default check ids are numbered in order. As in Consul's files, the single `check`
    # comes after the list `checks`.
    inner.sort(key=lambda one: one is sent.child("Check"))
    for number, one in enumerate(inner, 1):
        default_id = checks.ID_PREFIX + read.consul_id + f":{number}" * (len(inner) > 1)
        found.append(_check(one, default_id, machine or read.request.host))
    return replace(read.request, checks=tuple(found))


def top_level_check(definition: Body, machine: str, warn: Warn) -> NamedCheck:
    """Read a check that is defined outside any service."""
    sent = Document(definition, warn=warn)
    services.checked_service(sent)
    return _check(sent, checks.own_id(sent), machine)


def body_of(request: RegistrationRequest, more: Sequence[NamedCheck]) -> Body:
    """Build the body of ``POST /register`` for a Consul service.

    The body has the service's own checks, followed by ``more``: the checks that apply
    to this service but are defined outside it.
    """
    fields = ("name", "host", "port", "tags", "metadata", "weight", *LABEL_NAMES)
    body = {name: value for name in fields if (value := getattr(request, name))}
    if named := (*request.checks, *more):
        body["checks"] = [_fields_of(check, request) for check in named]
        waits = any(check.initial_state is CheckState.FAILING for check in named)
        body["initial_status"] = "starting" if waits else "healthy"
    return body


def _refuse_unknown(sent: Document) -> None:
    """Refuse any unknown field, as Consul does. Our API refuses only likely typos."""
    for key in sent.keys_beside(_KNOWN)[:1]:
        likely = _NAMES.nearest(key)
        advice = f": did you mean {likely}?" if likely else ""
        raise sent.invalid(key, f"is no field of Consul's definitions{advice}")


def _check(sent: Document, default_id: str, machine: str) -> NamedCheck:
    _refuse_unknown(sent)
    spelling.judge_check(sent)
    if sent.peek("TTL"):
        raise sent.invalid(
            "TTL",
            "is not supported in a file: use HTTP, TCP or GRPC, or let the service that"
            " sends the reports register itself",
        )
    key = "CheckID" if sent.peek("CheckID") else "ID"
    check_id = sent.text(key, limits.MAX_CHECK_ID_LENGTH) or default_id
    try:
        check = checks.translated(sent, check_id, Address(machine, 0))
    except InvalidField as error:
        # Reword the error, because it suggests a TTL check. A definition in a file
        # cannot have a TTL check.
        detail = error.detail.replace("use TTL, ", "use ")
        detail = detail.replace("TTL must be > 0, or give", "HTTP is missing: give")
        raise InvalidField(detail, field=error.field) from None
    for other in list(filter(sent.peek, ("HTTP", "TCP", "GRPC")))[1:]:
        raise sent.invalid(other, "needs a check of its own")
    if check.remove_after_seconds:
        sent.changed("DeregisterCriticalServiceAfter", STAYS)
    sent.skip("ServiceID")
    sent.warn_of_unread()
    return replace(check, host=check.host or machine)


def _fields_of(check: NamedCheck, request: RegistrationRequest) -> Body:
    same = """
        id name notes kind path method body warning_status interval_seconds
        timeout_seconds failures successes
    """
    fields = {name: getattr(check, name) for name in same.split()}
    fields["host"] = check.host != request.host and check.host
    fields["port"] = check.port != request.port and check.port
    fields["tls"] = check.uses_tls
    if check.uses_tls or check.kind == "http":
        fields["tls_server_name"] = check.server_name
        fields["tls_skip_verify"] = check.skips_verification
    for name, value in check.headers:
        fields.setdefault("headers", {}).setdefault(name, []).append(value)
    return {name: value for name, value in fields.items() if value}
