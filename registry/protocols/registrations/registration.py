"""The body of ``POST /register``: a table of its fields, and the parser that reads it.

Null and an empty string count as absent, and unknown fields are ignored.
"""

import re
from collections.abc import Container
from dataclasses import replace
from functools import partial
from urllib.parse import urlsplit

import msgspec
import orjson

from registry.discovery.registration.registrar import DEFAULT_KIND, RegistrationDefaults
from registry.errors import InvalidField
from registry.health.leases.check_plan import LENIENT_PROBES_PER_TTL, plans_of
from registry.http.reading.hosts import ENDPOINT_RULE, HOST_RULE, is_endpoint, is_host
from registry.http.reading.json_body import Fields, json_object
from registry.http.reading.known_fields import KnownFields
from registry.http.warnings import Warn, ignore
from registry.model import (
    Check,
    CheckState,
    MetadataValue,
    NamedCheck,
    Registration,
    RegistrationRequest,
    ServiceId,
    Status,
    description_of,
)
from registry.protocols.registrations import check_list, checks
from registry.protocols.registrations.typical_registration import typical
from registry.state.catalog import commands, limits
from registry.state.catalog.rules import SchemaRules, rules_of
from registry.support.names.addresses import canonical_host, is_loopback, is_wildcard
from registry.support.names.labels import PLAIN_NAMES, ZONE
from registry.support.names.leader_tag import LEADER
from registry.wire.fields import (
    FLAG,
    HEALTHY_WORDS,
    NAME,
    SERVICE_ID,
    Field,
    Kind,
    Reading,
    Table,
    any_case,
    described,
    duration,
    integer,
    invalid,
    kind_of,
    list_schema,
    map_schema,
    number,
    pattern_schema,
    printable,
    refuse_remote,
    string,
    text,
    unfilled,
)

# The statuses that a registration may begin with.
INITIAL = {status.value: status for status in (Status.HEALTHY, Status.STARTING)}


# `tags` may be a plain string if it matches this pattern. Other strings are refused,
# because they look like several tags in one string.
_ONE_TAG = re.compile(r"[^\s,;\[{][^\s,;]*")

# The prefixes of hosts that may be loopback or wildcard addresses.
_LOCAL_PREFIXES = ("0", ":", "[", "127.", "l", "L")

_NOT_YET = "does not count until `registry upgrade finalize` has been run"


class Terms(msgspec.Struct, frozen=True, gc=False):
    """The settings and permissions that apply when a registration is parsed."""

    settings: RegistrationDefaults = RegistrationDefaults(ttl_seconds=0.0)
    rules: SchemaRules = rules_of(commands.SCHEMA)
    # Whether this registration may replace, and so end, the registrations of other
    # services at the same host and port.
    may_replace: bool = True
    # The checks that are already stored for this instance. A client may read a
    # registration and send it back, with a check's result in place of its definition in
    # `checks`. We then use the stored check with the same id and kind.
    stored_checks: tuple[NamedCheck, ...] = ()


_ANY_TERMS = Terms()


class Registering(Reading, gc=False):
    """The state of a registration while it is being validated."""

    warn: Warn = ignore
    # The client's address; empty if it came through a Unix socket.
    peer: str = ""
    # The names of the fields as they were sent, in any spelling.
    names: Container[str] = ()
    terms: Terms = _ANY_TERMS


def parse(
    body: bytes, warn: Warn = ignore, peer: str = "", terms: Terms = _ANY_TERMS
) -> RegistrationRequest:
    """Parse the body of ``POST /register``. Raises InvalidJson or InvalidField.

    ``peer`` is the address of the client.
    """
    found = parse_typical(body)
    return _by_rules(body, warn, peer, terms) if found is None else found


def _by_rules(
    body: bytes, warn: Warn, peer: str, terms: Terms = _ANY_TERMS
) -> RegistrationRequest:
    sent = json_object(body)
    if len(sent) == 1 and isinstance(next(iter(sent.values())), dict):
        rule = (
            "is missing: all fields belong directly into the body, not into an object"
        )
        raise invalid("host", rule)
    if sent.get("elected") is True and isinstance(tags := sent.get("tags"), list):
        # The client has read the registration of an elected leader, and is sending it
        # back. Drop the tag `leader`, or the instance would keep that tag after losing
        # the leadership.
        sent = {**sent, "tags": [tag for tag in tags if tag != LEADER]}
    request = _KNOWN.read(sent, partial(_parse, warn, peer, terms, sent.keys()), warn)
    if request.checks:
        request = _with_first_status(request, terms.settings)
    if request.check is not None or request.checks:
        _warn_of_changes(request, terms.settings, warn)
    return request


def _parse(
    warn: Warn, peer: str, terms: Terms, names: Container[str], sent: Fields
) -> RegistrationRequest:
    found = Registering(sent, {}, warn, peer, names, terms).values(FIELDS)
    is_separate = found.pop("separate", None) is True
    shares = found.pop("exclusive", None) is False
    return RegistrationRequest(**found, is_separate=is_separate, shares_address=shares)


def _with_first_status(
    request: RegistrationRequest, settings: RegistrationDefaults
) -> RegistrationRequest:
    """Apply the initial status to a registration that has the field ``checks``.

    If the status is "healthy", all checks start as passing, including the TTL checks.
    Otherwise all checks wait for their first result.
    """
    status, named = request.initial_status or settings.initial_status, request.checks
    if status is Status.HEALTHY:
        passing = partial(msgspec.structs.replace, initial_state=CheckState.PASSING)
        named = tuple(passing(one) if one.is_reported else one for one in named)
    elif not _has_full_check(request.check, request.health_endpoint) and all(
        one.is_reported for one in named
    ):
        # The instance has no probe that could change its status from "starting" to
        # "healthy", so register it as healthy. It still stays unlisted until its TTL
        # checks have received their first results.
        status = Status.HEALTHY
    return msgspec.structs.replace(request, checks=named, initial_status=status)


def _has_full_check(check: Check | None, health_endpoint: str) -> bool:
    return bool(health_endpoint or (check and not check.is_lenient))


def _warn_of_changes(
    request: RegistrationRequest, settings: RegistrationDefaults, warn: Warn
) -> None:
    """Warn about each number in the request that is overridden or ignored."""
    ttl_s, check = request.ttl_seconds, request.check
    if check is not None and check.expected_status and check.kind != DEFAULT_KIND:
        warn(f"check.expected_status does not count for a check of kind {check.kind}")
    is_lenient = request.has_lenient_check
    if not ttl_s and not is_lenient:
        return
    registration = Registration(
        *description_of(request),
        service_id=ServiceId(""),
        generation=0,
        registered_at_ms=0,
        ttl_seconds=settings.ttl_seconds if ttl_s is None else ttl_s,
    )
    for plan in plans_of(registration, settings.checks)[:1]:
        if ttl_s and plan.lease_s > ttl_s:
            warn(
                f"ttl_seconds {ttl_s:g} counts as {plan.lease_s:g}, as a check needs so"
                " long for its verdict: send a shorter interval_seconds and"
                " timeout_seconds, or a longer ttl_seconds"
            )
        if check is None or not plan.is_lenient:
            return
        for name, sent_s, used_s in (
            ("interval_seconds", check.interval_seconds, plan.interval_s),
            ("timeout_seconds", check.timeout_seconds, plan.timeout_s),
        ):
            if sent_s > used_s:
                warn(
                    f"check.{name} {sent_s:g} counts as {used_s:g}: a lenient check"
                    f" runs at least {LENIENT_PROBES_PER_TTL} times within ttl_seconds,"
                    " and ends within its interval"
                )


def _identifier(pattern: re.Pattern[str], max_length: int, rule: str) -> Kind[str]:
    """Return a validator for a name or an id. It strips surrounding whitespace."""

    def check(value: object, field: str, _: object) -> str:
        if isinstance(value, str) and pattern.fullmatch(value):
            return value
        found = string(value, field).strip()
        if pattern.fullmatch(found) is None:
            refuse_remote(found, field, rule)
            raise invalid(field, rule + unfilled(found))
        return found

    return Kind(check, {**pattern_schema(pattern.pattern), "maxLength": max_length})


def _was_ignored(field: str, reading: Registering) -> bool:
    """True if release 0.1.0 would have accepted this body, but ignored the field.

    That is the case if the client spelled this field differently than documented, but
    spelled the required fields as documented. Release 0.1.0 knew only the documented
    spellings.

    We now recognize other spellings too, so a value that used to be ignored takes
    effect. This function lets a validator make sure that such a value does not unlist
    the instances of a client that has always sent it.
    """
    return field not in reading.names and all(
        map(reading.names.__contains__, _REQUIRED)
    )


def _service_id(value: object, field: str, reading: Registering) -> object:
    if value == reading.parsed["name"] and _was_ignored(field, reading):
        # In Spring, `serviceId` is the name of the service. If we used it as the id,
        # the service's instances would replace each other.
        raise invalid(field, "is the name of the service here, not of an instance")
    return _SERVICE_ID.check(value, field, reading)


def _host(value: object, field: str, reading: Registering) -> str:
    host = string(value, field)
    if not is_host(host):
        host = _host_in(host.strip(), field, reading.sent.get("port"))
    if host.startswith(_LOCAL_PREFIXES):
        _check_reach(host, field, reading)
    return host


def _host_in(given: str, field: str, port: object) -> str:
    """Extract the host from ``host:port`` or from a URL.

    If ``given`` includes a port, it must equal the body's field ``port``.
    """
    if is_host(given):
        return given
    if not given:
        raise invalid(field, "is empty")
    if not given.isprintable():  # urlsplit would silently drop line breaks.
        raise invalid(field, HOST_RULE)
    try:
        url = urlsplit(given if "://" in given else f"//{given}")
        host, own_port = url.hostname or "", url.port
    except ValueError as error:
        raise invalid(field, HOST_RULE) from error
    if "@" in url.netloc or url.path.strip("/") or url.query or not is_host(host):
        raise invalid(field, HOST_RULE + unfilled(given))
    if own_port is not None and str(port).strip().removesuffix(".0") != str(own_port):
        raise invalid(field, f'holds a port: send "host": "{host}", "port": {own_port}')
    return host


def _check_reach(host: str, field: str, reading: Registering) -> None:
    """Warn about a loopback or wildcard host, which other machines cannot call."""
    peer = canonical_host(reading.peer)
    is_here = not peer or is_loopback(peer)
    if is_wildcard(host):
        rule = f"{host} means all addresses of one machine; others cannot call it"
        advice = f": send the address of this instance, such as {peer}"
        reading.warn(f"{field} {rule}{'' if is_here else advice}")
    elif not is_here and is_loopback(host):
        reading.warn(f"{field} {host} can only be reached from its own machine")


def _health_endpoint(value: object, field: str, reading: Registering) -> str:
    endpoint = printable(value, field, limits.MAX_HEALTH_ENDPOINT_LENGTH)
    host, port = reading.parsed["host"], reading.parsed["port"]
    if endpoint and not is_endpoint(endpoint, host, port):
        endpoint = endpoint.strip()
        found = None
        if endpoint.startswith(("/", "http://", "https://")):
            own = checks.Checked(host, port, "")
            found = checks.here("http", endpoint, own, by_any_name=False)
        if found is None or not is_endpoint(found[1], host, port):
            raise invalid(field, ENDPOINT_RULE)
        return found[1]
    return endpoint


def _weight(value: object, field: str, reading: Registering) -> int:
    weight = _WEIGHT.check(value, field, reading)
    if not weight:
        _check_zero(field, "no calls while there are other instances", reading)
    return weight


def _check_zero(field: str, meaning: str, reading: Registering) -> None:
    """Handle a 0 by which the client may have meant "not set".

    For this field, 0 has a special ``meaning``. If release 0.1.0 would have ignored the
    field, reject the 0 by raising InvalidField. If the body has fields that are null or
    empty, the client seems to send its unset fields too, so warn about the 0.
    """
    if _was_ignored(field, reading):
        raise invalid(field, f"0 means {meaning}")
    if any(value in (None, "") for value in reading.sent.values()):
        reading.warn(f"{field} 0 means {meaning}: leave it out for the default")


def _ttl_seconds(value: object, field: str, reading: Registering) -> float:
    low, high = limits.MIN_TTL_SECONDS, limits.MAX_TTL_SECONDS
    ttl_s = duration(value, field)
    if not ttl_s:
        _check_zero(field, "that it never expires", reading)
    if ttl_s != 0 and not low <= ttl_s <= high:
        rule = f"must be 0 (permanent) or from {low:g} to {high:.0f}"
        raise invalid(field, rule)
    return ttl_s


def _metadata(value: object, field: str, _: Registering) -> dict[str, MetadataValue]:
    if not isinstance(value, dict):
        if value == []:
            return {}  # PHP serializes an empty map as an empty list.
        raise invalid(field, f"must be an object, not {kind_of(value)}")
    if None in value.values():
        value = {key: item for key, item in value.items() if item is not None}
    if len(value) > limits.MAX_METADATA_KEYS:
        raise invalid(field, f"may hold at most {limits.MAX_METADATA_KEYS} keys")
    longest = limits.MAX_METADATA_KEY_LENGTH
    for key, item in value.items():
        if not 1 <= len(key) <= longest or not key.isprintable():
            rule = f"keys must have 1 to {longest} printable characters"
            raise invalid(field, rule)
        if type(item) is not str or len(item) > limits.MAX_METADATA_STRING_LENGTH:
            _check_metadata_value(item, field, key)
    if len(orjson.dumps(value)) > limits.MAX_METADATA_BYTES:
        rule = f"may have at most {limits.MAX_METADATA_BYTES} bytes as JSON"
        raise invalid(field, rule)
    return value


def _check_metadata_value(value: object, field: str, key: str) -> None:
    if value is True or value is False:
        return
    if isinstance(value, str):
        longest = limits.MAX_METADATA_STRING_LENGTH
        raise invalid(f"{field}.{key}", f"may have at most {longest} characters")
    if not isinstance(value, int | float):
        rule = f"must be a string, number or boolean, not {kind_of(value)}"
        raise invalid(f"{field}.{key}", rule)
    low, high = limits.MIN_METADATA_INTEGER, limits.MAX_METADATA_INTEGER
    # orjson parses an integer beyond 64 bits as a rounded float. So a float equal to
    # the lower bound may have been an integer just below that bound.
    if not low <= value <= high or (value == low and isinstance(value, float)):
        raise invalid(f"{field}.{key}", f"must be from {low} to {high}")


def _tags(value: object, field: str, _: Registering) -> tuple[str, ...]:
    if not isinstance(value, list):
        if value == {}:
            return ()  # Lua serializes an empty list as an empty object.
        if isinstance(value, str) and _ONE_TAG.fullmatch(value):
            return (printable(value, field, limits.MAX_TAG_LENGTH),)
        rule = f'must be a list of strings, such as ["a", "b"], not {kind_of(value)}'
        raise invalid(field, rule)
    # Drop empty tags: in many languages, splitting an empty string gives [""].
    if None in value or "" in value:
        value = [tag for tag in value if tag not in (None, "")]
    if len(value) > limits.MAX_TAGS:
        raise invalid(field, f"may hold at most {limits.MAX_TAGS}")
    tags = [printable(tag, field, limits.MAX_TAG_LENGTH) for tag in value]
    unique = tuple(dict.fromkeys(tags))
    if len(orjson.dumps(unique)) > limits.MAX_TAGS_BYTES:
        rule = f"may have at most {limits.MAX_TAGS_BYTES} bytes together, as JSON"
        raise invalid(field, rule)
    return unique


def _check(value: object, _: str, reading: Registering) -> Check | None:
    parsed = reading.parsed
    endpoint = parsed.get("health_endpoint", "")
    checked = checks.Checked(parsed["host"], parsed["port"], endpoint)
    return checks.parse_check(value, checked, reading.warn)


def _checks(value: object, field: str, reading: Registering) -> tuple[NamedCheck, ...]:
    if not reading.terms.rules.native_named_checks:
        reading.warn(f"{field} {_NOT_YET}")
        return ()
    own = checks.Checked(reading.parsed["host"], reading.parsed["port"], "")
    return check_list.parse_checks(
        value, own, reading.warn, reading.terms.stored_checks
    )


def _new_flag(value: object, field: str, reading: Registering) -> bool | None:
    """Validate a flag. An invalid value causes only a warning.

    Earlier releases ignored the field, so they accepted any value in it.
    """
    try:
        return FLAG.check(value, field, reading)
    except InvalidField as error:
        reading.warn(f"{error.detail}; it does not count")
        return None


def _separate(value: object, field: str, reading: Registering) -> bool | None:
    is_separate = _new_flag(value, field, reading)
    if is_separate and not reading.terms.rules.separate_instances:
        reading.warn(f"{field} {_NOT_YET}")
    return is_separate


def _exclusive(value: object, field: str, reading: Registering) -> bool | None:
    is_exclusive, terms = _new_flag(value, field, reading), reading.terms
    if is_exclusive is False and not terms.rules.address_sharing:
        reading.warn(f"{field} {_NOT_YET}")
    elif is_exclusive and not terms.settings.exclusive:
        reading.warn(
            f"{field} true has no effect, as the setting registration.exclusive_address"
            " is not replace"
        )
    elif is_exclusive and not terms.may_replace:
        reading.warn(
            f"{field} true has no effect: it needs the right to register every service"
        )
    return is_exclusive


def _initial_status(value: object, field: str, reading: Registering) -> Status | None:
    word = any_case(value) if isinstance(value, str) else ""
    status = Status.HEALTHY if word in HEALTHY_WORDS else INITIAL.get(word)
    if status is None:
        raise invalid(field, 'must be "healthy" or "starting"')
    if status is Status.STARTING and _is_unintended(field, reading):
        reading.warn(f"{field} starting does not count, as no full check could end it")
        return None
    return status


def _is_unintended(field: str, reading: Registering) -> bool:
    """True if ``initial_status: starting`` would keep the instance unlisted by mistake.

    A full (not lenient) check ends "starting" when it passes. Without such a check, the
    instance stays unlisted until it sends a heartbeat with a status. Usually, we assume
    that the client intends to send that heartbeat.

    But release 0.1.0 listed the instance without that heartbeat in two cases, and
    clients that rely on this must keep working:

    - The client does not use the documented spelling of ``initial_status``. That
      release ignored other spellings.
    - The client sends a ``check`` that is not a full check. That release treated any
      object in ``check`` as a full check.
    """
    parsed = reading.parsed
    endpoint = parsed.get("health_endpoint", "")
    if _has_full_check(parsed.get("check"), endpoint) or parsed.get("checks"):
        return False
    return _was_ignored(field, reading) or "check" in parsed


_LOWEST, _HIGHEST = limits.MIN_METADATA_INTEGER, limits.MAX_METADATA_INTEGER
_METADATA_VALUE = {
    "anyOf": [
        text(limits.MAX_METADATA_STRING_LENGTH).schema,
        integer(_LOWEST, 2**63 - 1).schema,
        {
            "type": "number",
            "exclusiveMinimum": float(_LOWEST),
            "exclusiveMaximum": float(_HIGHEST + 1),
        },
        FLAG.schema,
    ]
}
_HOST = {**pattern_schema(limits.HOST_PATTERN), "maxLength": limits.MAX_HOST_LENGTH}
_TAGS = list_schema(text(limits.MAX_TAG_LENGTH, 1).schema, limits.MAX_TAGS)
_WEIGHT = integer(limits.MIN_WEIGHT, limits.MAX_WEIGHT)
_SERVICE_ID = _identifier(
    SERVICE_ID, limits.MAX_SERVICE_ID_LENGTH, limits.SERVICE_ID_RULE
)

# The fields are validated in this order. The order matters because the error names the
# first invalid field, and because validating some fields needs the fields above them.
# ``other_words`` has Consul's and Eureka's names for a field.
_ROWS: Table = (
    Field(
        "host",
        Kind(_host, _HOST),
        "Where clients reach the instance: a name or an address",
        is_required=True,
        other_words=("address", "ip", "ip_addr", "hostname"),
    ),
    Field("port", integer(limits.MIN_PORT, limits.MAX_PORT), is_required=True),
    Field(
        "health_endpoint",
        Kind(_health_endpoint, text(limits.MAX_HEALTH_ENDPOINT_LENGTH).schema),
        "What the health check requests: a path, or a URL of this host and port",
        other_words=("health_check_url", "health"),
    ),
    Field(
        "name",
        _identifier(NAME, limits.MAX_NAME_LENGTH, limits.NAME_RULE),
        "The name of the service",
        is_required=True,
        other_words=("service", "service_name", "app"),
    ),
    Field(
        "service_id",
        Kind(_service_id, _SERVICE_ID.schema),
        "Your own id, which makes a retry safe. By default the registry chooses one",
        other_words=("id", "instance_id"),
    ),
    Field(
        "ttl_seconds",
        Kind(_ttl_seconds, number(0, limits.MAX_TTL_SECONDS).schema),
        "How long the registration lives after a heartbeat or a passing check: 0 (for "
        f"ever), or at least {limits.MIN_TTL_SECONDS:g}. The default is a setting",
        other_words=("ttl",),
    ),
    Field(
        "metadata",
        Kind(_metadata, map_schema(_METADATA_VALUE, limits.MAX_METADATA_KEYS, 1)),
        other_words=("meta", "labels"),
    ),
    Field("tags", Kind(_tags, _TAGS)),
    Field(ZONE.name, text(limits.MAX_LABEL_LENGTH)),
    Field("weight", Kind(_weight, _WEIGHT.schema), other_words=("weights",)),
    *(Field(name, text(limits.MAX_LABEL_LENGTH)) for name in PLAIN_NAMES),
    Field("check", Kind(_check, checks.SCHEMA), other_words=("health_check",)),
    Field(
        "checks",
        Kind(_checks, check_list.SCHEMA),
        "Several checks, all of which must pass. An invalid check is left out",
        unset=([], {}),
    ),
    Field(
        "initial_status",
        Kind(_initial_status, {"enum": list(INITIAL)}),
        "With `starting`, the instance is not listed until its checks have passed once",
        other_words=("status",),
    ),
    Field(
        "separate",
        Kind(_separate, FLAG.schema),
        "With `true` it is an instance of its own, with its own status and checks, even"
        " if other registrations of the service have the same host and port",
    ),
    Field(
        "exclusive",
        Kind(_exclusive, FLAG.schema),
        "With `false` it neither ends other services at its host and port, nor is ended"
        " by them, whatever the registry's setting says",
    ),
)
# Treat an empty string as a missing field, because serializers write an empty string
# for a field that is not set.
FIELDS = tuple(replace(field, unset=("", *field.unset)) for field in _ROWS)
SCHEMA = described(
    "Registration",
    "An instance of a service. Sending the same name, host and port again renews it.",
    FIELDS,
)
parse_typical = typical(FIELDS, _LOCAL_PREFIXES)
_REQUIRED = frozenset(field.name for field in FIELDS if field.is_required)
_KNOWN = KnownFields(FIELDS)
