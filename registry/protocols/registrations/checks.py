"""Parses a registration's field ``check``, which defines its health check.

Clients also send checks in the formats of other software, such as Consul. If such a
check is unambiguous, we translate it to our format, and show the translation in a
warning.

Otherwise the instance gets a *lenient* check. With a lenient check, a passing probe
renews the lease, and a failing probe does no harm as long as heartbeats arrive. This
suits both kinds of services that send such checks:

- Some send heartbeats, but would fail any probe.
- Others send no heartbeats, and rely on a probe of their own port.
"""

from dataclasses import replace
from functools import partial
from urllib.parse import urlsplit

import msgspec
import orjson

from registry.discovery.registration.registrar import DEFAULT_KIND
from registry.errors import InvalidField
from registry.http.reading.hosts import ENDPOINT_RULE, is_endpoint
from registry.http.reading.json_body import Fields
from registry.http.reading.known_fields import KnownFields, parse_leniently
from registry.http.warnings import Warn
from registry.model import Check, OtherProbe
from registry.state.catalog import limits
from registry.support.names.addresses import (
    canonical_host,
    host_port,
    is_loopback,
    is_wildcard,
)
from registry.support.parsing.check_settings import INTERVAL_S, TIMEOUT_S
from registry.support.parsing.spelling import Names
from registry.support.wording.redaction import redact_url
from registry.wire.fields import (
    FLAG,
    Field,
    Kind,
    Reading,
    Table,
    any_case,
    described,
    integer,
    invalid,
    kind_of,
    other_words,
    printable,
    seconds,
    text,
)

# Limits on the values of a check's fields.
MAX_KIND_LENGTH = 32
# The highest value of ``failures`` and ``successes``.
MAX_TIMES = 1_000
HTTP_STATUS = (100, 599)
DEFAULT_PATH = "/health"
# The most ignored fields that one warning lists.
MAX_NAMED = 8
EXAMPLE = '{"kind": "http", "path": "/health", "interval_seconds": 10}'

# The name of the field that marks a check as lenient in our responses. (The module's
# docstring explains lenient checks.) Requests can have the field too: `registry import`
# sends it when it registers such a check again.
LENIENT = "lenient"


class Checked(msgspec.Struct, frozen=True, gc=False):
    """The instance's fields that are needed to parse its check."""

    host: str
    port: int
    health_endpoint: str


class _Checking(Reading, gc=False, kw_only=True):
    checked: Checked


def _kind(value: object, field: str, _: object) -> str:
    return any_case(printable(value, field, MAX_KIND_LENGTH)) or DEFAULT_KIND


def _path(value: object, field: str, reading: _Checking) -> str:
    path = printable(value, field, limits.MAX_HEALTH_ENDPOINT_LENGTH)
    is_http = reading.parsed.get("kind", DEFAULT_KIND) == DEFAULT_KIND
    if is_http and not is_endpoint(path, reading.checked.host, reading.checked.port):
        raise invalid(field, ENDPOINT_RULE)
    return path


# The fields of a check. Each field's ``other_words`` lists what Consul, Nomad,
# Kubernetes, docker compose, Eureka and load balancers call that field. If a check uses
# one of those names, we accept it as our field. That is special to checks: in our other
# tables of fields, such a name only makes us suggest the correct name.
ROWS: Table = (
    Field(
        "kind",
        Kind(_kind, {**text(MAX_KIND_LENGTH, 1).schema, "default": DEFAULT_KIND}),
        "`http`, `tcp` or `grpc`",
        other_words=("type", "protocol"),
    ),
    Field(
        "path",
        Kind(_path, text(limits.MAX_HEALTH_ENDPOINT_LENGTH).schema),
        "For http the same as `health_endpoint`, for grpc the service",
        other_words=(
            *("url", "uri", "endpoint", "health_endpoint", "health_check_url"),
            "grpc_service",
        ),
    ),
    Field(
        "interval_seconds",
        seconds(*INTERVAL_S),
        other_words=("interval", "period", "period_seconds"),
    ),
    Field("timeout_seconds", seconds(*TIMEOUT_S), other_words=("timeout",)),
    Field(
        "failures",
        integer(1, MAX_TIMES),
        "Failures in a row that make the instance unhealthy",
        other_words=(
            *("retries", "failure_threshold", "unhealthy_threshold"),
            "failures_before_critical",
        ),
    ),
    Field(
        "successes",
        integer(1, MAX_TIMES),
        "Passes in a row that make the instance healthy again",
        other_words=(
            "success_threshold",
            "healthy_threshold",
            "success_before_passing",
        ),
    ),
    Field(
        "expected_status",
        integer(*HTTP_STATUS),
        "Default: any 2xx",
        other_words=("status_code",),
    ),
)
# Go's clients send an empty string or 0 for a field that is not set.
_TABLE = tuple(replace(field, unset=("", 0)) for field in ROWS)
SCHEMA = described(
    "Check",
    "How an instance is checked. Defaults come from the registry's settings.",
    (
        *_TABLE,
        Field(LENIENT, FLAG, "A pass renews the lease; heartbeats overrule a failure"),
    ),
)
FIELDS = tuple(field.name for field in _TABLE)
_DOCUMENTED = frozenset(FIELDS)
_KNOWN = KnownFields(_TABLE)
_OWN_NAMES = Names(FIELDS)

# In other software, a check can have a field whose name is the kind of check, and whose
# value is the target, as in `{"tcp": "host:port"}`.
_TARGETS = ("http", "https", "tcp", "grpc")
_DEFAULT_PORTS = {"http": 80, "https": 443}
# Marks the kinds of checks that the registry cannot run remotely, such as scripts.
_IMPOSSIBLE = "impossible"
# The field names that other software uses in checks, mapped to our names.
_WORDS = Names(
    (*FIELDS, *_TARGETS),
    also={
        **other_words(_TABLE),
        LENIENT: LENIENT,
        "port": "port",
        "host": "host",
        "address": "host",
        "http_get": "http",
        "tcp_socket": "tcp",
        "alias_node": _IMPOSSIBLE,
        "alias_service": _IMPOSSIBLE,
        "args": _IMPOSSIBLE,
        "command": _IMPOSSIBLE,
        "docker_container_id": _IMPOSSIBLE,
        "exec": _IMPOSSIBLE,
        "h2ping": _IMPOSSIBLE,
        "os_service": _IMPOSSIBLE,
        "script": _IMPOSSIBLE,
        "test": _IMPOSSIBLE,
        "ttl": _IMPOSSIBLE,
        "udp": _IMPOSSIBLE,
    },
)


# Maps our name for each field to a pair: the name that the client sent, and the value.
_Given = dict[str, tuple[str, object]]


def parse_check(value: object, checked: Checked, warn: Warn) -> Check | None:
    """Parse the field ``check``; None if there is no check. Raises InvalidField."""
    if isinstance(value, str):
        value = _of_text(value.strip())
    if not isinstance(value, dict):
        rule = f"must be an object such as {EXAMPLE}, not {kind_of(value)}"
        raise invalid("check", rule)
    is_foreign = not value.keys() <= _DOCUMENTED and any(map(_is_foreign, value))
    if is_foreign or value.get("kind") == "https":
        return _translated(value, checked, warn)
    return _KNOWN.read(value, partial(_parse, checked), warn, "check.")


def _parse(checked: Checked, sent: Fields) -> Check:
    """Parse the documented fields."""
    found = _Checking(sent, checked=checked).values(_TABLE, "check.")
    if found.setdefault("kind", DEFAULT_KIND) == DEFAULT_KIND:
        found.setdefault("path", checked.health_endpoint or DEFAULT_PATH)
    return Check(**found)


# -- checks of other software


def _of_text(given: str) -> Fields:
    """Convert a check that was sent as a string (a kind or an address) to an object."""
    if given.lower() in _TARGETS:
        return {"type": given}
    if given.startswith("/") or "://" in given:
        return {"url": given}
    raise invalid("check", f"must be an object such as {EXAMPLE}")


def _is_foreign(name: str) -> bool:
    return _OWN_NAMES.meant(name) is None and _WORDS.meant(name) is not None


def _translated(sent: Fields, checked: Checked, warn: Warn) -> Check | None:
    given: _Given = {}
    left_out: list[str] = []
    # Process our documented field names first, so that they win over synonyms.
    for name, value in sorted(sent.items(), key=lambda item: _is_foreign(item[0])):
        if value in (None, "", 0):
            continue
        if (meant := _WORDS.meant(name)) is not None:
            given.setdefault(meant, (name, value))
        else:
            left_out.append(name[:MAX_KIND_LENGTH])
    as_sent = dict(given)  # ``_set_target`` changes ``given``.
    impossible = _set_target(given, checked)
    if impossible or sent.get(LENIENT) is True:
        if checked.health_endpoint:
            warn("check does not count: health_endpoint is checked instead")
            return None
        if sent.get(LENIENT) is not True:
            warn(_why_lenient(impossible))
        return _lenient(sent, as_sent, checked, warn)
    known = {meant: given[meant] for meant in FIELDS if meant in given}
    fields = {meant: value for meant, (_, value) in known.items()}
    translated = {meant: name for meant, (name, _) in known.items() if name != meant}
    parse = partial(_parse, checked)
    check = parse_leniently(fields, translated, parse, warn, "check.")
    without = f", without {', '.join(left_out[:MAX_NAMED])}" if left_out else ""
    warn(f"check was read as {_shown(check)}{without}")
    return check


def _why_lenient(field: str) -> str:
    if field.lower() == "ttl":
        return (
            "check.ttl is no check: send heartbeats, and ttl_seconds beside the check"
        )
    return (
        f"check.{field[:MAX_KIND_LENGTH]} is not possible, so send heartbeats. If the"
        " cluster allows it, the check is lenient: a pass at the instance's own port,"
        " or at one that it names, proves life. A full check is of the own port alone:"
        f" {EXAMPLE}"
    )


def _lenient(sent: Fields, given: _Given, checked: Checked, warn: Warn) -> Check:
    """Return a lenient check in place of a check that we cannot run. Never raises.

    The lenient check probes the instance's own port. The kind and path of that probe
    come only from our documented fields, as in release 0.1.0. If the client asked for a
    probe of another port on the same host, the check has that probe too.
    """
    fields = {name: given[name][1] for name in FIELDS if name in given}
    fields |= {"kind": sent.get("kind"), "path": sent.get("path")}
    if fields["kind"] not in ("tcp", "grpc"):
        fields["kind"] = DEFAULT_KIND
    optional = {name: name for name in fields}
    check = parse_leniently(fields, optional, partial(_parse, checked), warn, "check.")
    other = _other_probe(given, checked.host)
    return msgspec.structs.replace(check, is_lenient=True, other=other)


def _other_probe(given: _Given, host: str) -> OtherProbe | None:
    """Return the probe that the client asked for, to add it to a lenient check.

    The probe may go to any port on the instance's host. Return None if the client named
    no port, or if we cannot run the probe on that host.
    """
    places = (given[word][1] for word in ("port", *_TARGETS, "path") if word in given)
    port = next(filter(None, map(_port_in, places)), 0)
    there = Checked(host, port, "")
    if not port or _set_target(given, there):
        return None
    try:
        check = _parse(there, {n: given[n][1] for n in ("kind", "path") if n in given})
    except InvalidField:
        return None
    return OtherProbe(check.kind, port, check.path)


def _port_in(place: object) -> int:
    """Return the port in an address, or 0. Accepts the same forms as ``here``."""
    address = str(place.get("port") if isinstance(place, dict) else place)
    address = f":{address}" if address.isdigit() else address
    try:
        url = urlsplit(address if "://" in address else f"//{address}")
        return url.port or _DEFAULT_PORTS.get(url.scheme, 0)
    except ValueError:
        return 0


def _set_target(given: _Given, checked: Checked) -> str:
    """Set ``kind`` and ``path`` in ``given`` to what the client wants checked.

    If the registry cannot run such a check, return the name of the field that makes the
    check impossible.
    """
    for place in ("host", "port"):
        if place in given:
            name, value = given[place]
            if here("tcp", {place: value}, checked) is None:
                return name
    impossible, _ = given.get(_IMPOSSIBLE, ("", None))
    kind = next((target for target in _TARGETS if target in given), None)
    if kind is not None:
        name, value = given[kind]
    elif "kind" in given or "path" in given:
        name, value = given.get("kind", ("kind", DEFAULT_KIND))
        kind = _WORDS.meant(str(value))
        # The kind is not one that we can probe. If the client sent it under another
        # name, such as `type`, return that name. If it used our own field `kind`, do
        # not return that field: ``_parse`` will later raise the usual error for its
        # invalid value.
        if kind not in _TARGETS:
            return impossible if name == "kind" else name
        name, value = given.get("path", ("path", True))
    else:
        return impossible
    found = here(kind, value, checked)
    if found is None:
        return name
    given["kind"], given["path"] = ("kind", found[0]), (name, found[1])
    return ""


def fields_of(check: Check, host: str) -> Fields:
    """Return a check as responses show it, without the fields that use defaults."""
    fields = {name: value for name in FIELDS if (value := getattr(check, name))}
    return fields | lenient_fields(check.other, host) if check.is_lenient else fields


def lenient_fields(other: OtherProbe | None, host: str) -> Fields:
    """Return the extra response fields of a lenient check at ``host``."""
    fields: Fields = {LENIENT: True}
    if other is not None:
        # Show the extra probe in Consul's format, such as {"http": URL}. If a client
        # sends this check back to us, we parse it to the same probe.
        address = host_port(host, other.port)
        url = f"{other.kind}://{address}/{other.path.removeprefix('/')}"
        is_url = other.kind == "http" and not other.path.startswith("/")
        fields[other.kind] = other.path if is_url else url
    return fields


def _shown(check: Check) -> str:
    """Return a check as a person would write it."""
    fields = {
        name: int(value) if isinstance(value, float) and value.is_integer() else value
        for name, value in fields_of(check, "").items()
    }
    # Hide secrets, because `registry why` shows this warning to other users.
    if check.path:
        fields["path"] = redact_url(check.path)
    return orjson.dumps(fields).decode()


def here(
    kind: str, value: object, checked: Checked, *, by_any_name: bool = True
) -> tuple[str, str] | None:
    """Convert a check's target to our kind and path, if it is the instance itself.

    Return None if the target is not the instance's registered host and port.

    ``value`` is the target: an address, a port, a probe object in Kubernetes' format,
    or ``True`` for the default. If ``by_any_name`` is true, an address may name the
    instance's host in another form; see ``_may_be_same``.
    """
    if value is True:
        value = DEFAULT_PATH if kind == "https" else ""
    if isinstance(value, dict):
        value = _address(kind, value, checked.port)
    address = str(value)
    if kind == "grpc" and ":" not in address:
        return kind, address  # The value is only the name of a gRPC service.
    if kind != "https" and (not address or address.startswith("/")):
        return kind, address
    if address.startswith("/"):
        address = f":{checked.port}{address}"
    elif address.isdigit():
        address = f":{address}"
    try:
        url = urlsplit(address if "://" in address else f"{kind}://{address}")
        port = url.port or _DEFAULT_PORTS.get(url.scheme, checked.port)
    except ValueError:
        return None
    # Treat a missing or loopback host as the instance's host, because Consul and
    # Kubernetes run their checks on the instance's machine.
    host = canonical_host(url.hostname or "localhost")
    own = canonical_host(checked.host)
    is_same = _may_be_same(host, own) if by_any_name else host == own
    is_same = is_same or is_loopback(host) or is_wildcard(host)
    if port != checked.port or not is_same or "@" in url.netloc:
        return None
    if url.scheme == "tcp":
        return "tcp", ""
    if url.scheme == "grpc":
        return "grpc", url.path.strip("/")
    path = f"{url.path or '/'}{url.query and '?'}{url.query}"
    if url.scheme == "https":
        return "http", f"https://{host_port(checked.host, checked.port)}{path}"
    return ("http", path) if url.scheme == "http" else None


def _may_be_same(host: str, other: str) -> bool:
    """True if two hosts may be the same machine.

    That is assumed for a name and an IP address, and for a short name and its fully
    qualified form. Services often register with one form, and use the other form in
    their check.
    """
    if host == other or _is_address(host) != _is_address(other):
        return True
    return host.startswith(f"{other}.") or other.startswith(f"{host}.")


def _is_address(host: str) -> bool:
    return ":" in host or (host.count(".") == 3 and host.replace(".", "").isdigit())


def _address(kind: str, probe: Fields, own_port: int) -> str:
    """Return the address of a probe that is written in Kubernetes' format."""
    port, host = str(probe.get("port")), probe.get("host") or "localhost"
    if not port.isdigit():  # A container's named port: assume the registered port.
        port = str(own_port)
    path = str(probe.get("path") or probe.get("service") or "").lstrip("/")
    scheme = str(probe.get("scheme") or kind).lower()
    return f"{scheme}://{host}:{port}/{path}"
