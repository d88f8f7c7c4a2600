"""The body of ``POST /register``: a table of its fields, and the parser that reads it.

A row of ``FIELDS`` says everything about one field: what it may hold, and how the
OpenAPI document describes it. Null means absent, and unknown fields are ignored.
"""

import re
from collections.abc import Callable, Container
from functools import partial
from typing import Annotated, Any, Literal, NamedTuple
from urllib.parse import urlsplit

import orjson
from msgspec import Meta, Struct

from registry.addresses import canonical_host, is_loopback, is_wildcard
from registry.catalog import limits
from registry.http.reading.fields import (
    HEALTHY_WORDS,
    NAME,
    SERVICE_ID,
    duration,
    invalid,
    printable,
    string,
    unfilled,
    whole_number,
)
from registry.http.reading.hosts import ENDPOINT_RULE, HOST_RULE, is_endpoint, is_host
from registry.http.reading.json_body import Fields, json_object, kind_of
from registry.http.reading.known_fields import KnownFields
from registry.http.warnings import Warn, ignore
from registry.model import Check, MetadataValue, RegistrationRequest, Status
from registry.protocols.registrations.checks import Checked, here, parse_check
from registry.protocols.registrations.typical_registration import typical

# The statuses that a registration may begin with.
INITIAL = {status.value: status for status in (Status.HEALTHY, Status.STARTING)}


# A text that can stand for a list with one tag. Others are lists that were not split.
_ONE_TAG = re.compile(r"[^\s,;\[{][^\s,;]*")

# How the hosts begin that mean the machine of whoever uses them.
_NEAR = ("0", ":", "[", "127.", "l", "L")


class Reading(Struct, gc=False):
    """What the rules of single fields may look at."""

    sent: Fields
    # The fields that were read so far, as they stand in a RegistrationRequest.
    parsed: dict[str, Any]
    warn: Warn
    # The client's address; empty if it came by a socket in a folder.
    peer: str
    # The names of the fields as they were sent, in any spelling.
    names: Container[str]


# Returns a field's value, from what was sent and the field's name. Raises InvalidField.
Rule = Callable[[object, str, Reading], object]


class Field(NamedTuple):
    """One field of the body. The OpenAPI document shows its ``schema``, a type."""

    name: str
    rule: Rule
    schema: Any
    about: str = ""
    is_required: bool = False


def parse(body: bytes, warn: Warn = ignore, peer: str = "") -> RegistrationRequest:
    """Parse the body of ``POST /register``. Raises InvalidJson or InvalidField.

    ``peer`` is the address of the client.
    """
    found = parse_typical(body)
    return _by_rules(body, warn, peer) if found is None else found


def _by_rules(body: bytes, warn: Warn, peer: str) -> RegistrationRequest:
    sent = json_object(body)
    if len(sent) == 1 and isinstance(next(iter(sent.values())), dict):
        rule = (
            "is missing: all fields belong directly into the body, not into an object"
        )
        raise invalid("host", rule)
    return _KNOWN.read(sent, partial(_parse, warn, peer, sent.keys()), warn)


def _parse(
    warn: Warn, peer: str, names: Container[str], sent: Fields
) -> RegistrationRequest:
    parsed: dict[str, Any] = {}
    reading = Reading(sent, parsed, warn, peer, names)
    for name, rule in _RULES:
        value = sent.get(name)
        # Serializers write an empty text for what is not set.
        if value is not None and value != "":
            parsed[name] = rule(value, name, reading)
        elif name in _REQUIRED:
            raise invalid(name, "is missing" if value is None else "is empty")
    return RegistrationRequest(**parsed)


# -- rules that several fields share, each with its type


def _text(max_length: int) -> tuple[Rule, Any]:
    def rule(value: object, field: str, _: Reading) -> str:
        return printable(value, field, max_length)

    return rule, Annotated[str, Meta(max_length=max_length)]


def _identifier(
    pattern: re.Pattern[str], max_length: int, about: str
) -> tuple[Rule, Any]:
    def rule(value: object, field: str, _: Reading) -> str:
        text = string(value, field)
        if pattern.fullmatch(text) is None:
            text = text.strip()
            if pattern.fullmatch(text) is None:
                raise invalid(field, about + unfilled(text))
        return text

    return rule, _matching(pattern.pattern, max_length)


def _matching(pattern: str, max_length: int) -> Any:
    shown = {"pattern": f"^{pattern}$"}
    return Annotated[str, Meta(max_length=max_length, extra_json_schema=shown)]


def _integer(low: int, high: int) -> tuple[Rule, Any]:
    def rule(value: object, field: str, _: Reading) -> int:
        return whole_number(value, field, low, high)

    return rule, Annotated[int, Meta(ge=low, le=high)]


# -- rules of one field


def _was_ignored(field: str, reading: Reading) -> bool:
    """Return True if version 0.1.0 accepted this body without the field.

    It knew the documented spelling only. So nothing may follow from another one that
    takes living instances off the list.
    """
    return field not in reading.names and all(
        map(reading.names.__contains__, _REQUIRED)
    )


def _service_id(value: object, field: str, reading: Reading) -> object:
    if value == reading.parsed["name"] and _was_ignored(field, reading):
        # Spring's serviceId. With it, all instances would replace each other.
        raise invalid(field, "is the name of the service here, not of an instance")
    return _ANY_SERVICE_ID(value, field, reading)


def _host(value: object, field: str, reading: Reading) -> str:
    host = string(value, field)
    if not is_host(host):
        host = _host_in(host.strip(), field, reading.sent.get("port"))
    if host.startswith(_NEAR):
        _check_reach(host, field, reading)
    return host


def _host_in(text: str, field: str, port: object) -> str:
    """Return the host in ``host:port`` or a URL. Its port must be that of the body."""
    if is_host(text):
        return text
    if not text:
        raise invalid(field, "is empty")
    if not text.isprintable():  # urlsplit leaves out line breaks.
        raise invalid(field, HOST_RULE)
    try:
        url = urlsplit(text if "://" in text else f"//{text}")
        host, own_port = url.hostname or "", url.port
    except ValueError as error:
        raise invalid(field, HOST_RULE) from error
    if "@" in url.netloc or url.path.strip("/") or url.query or not is_host(host):
        raise invalid(field, HOST_RULE + unfilled(text))
    if own_port is not None and str(port).strip().removesuffix(".0") != str(own_port):
        raise invalid(field, f'holds a port: send "host": "{host}", "port": {own_port}')
    return host


def _check_reach(host: str, field: str, reading: Reading) -> None:
    """Doubt a host that means another machine to each client."""
    peer = canonical_host(reading.peer)
    is_here = not peer or is_loopback(peer)
    if is_wildcard(host):
        rule = f"{host} means all addresses of one machine; others cannot call it"
        advice = f": send the address of this instance, such as {peer}"
        reading.warn(f"{field} {rule}{'' if is_here else advice}")
    elif not is_here and is_loopback(host):
        reading.warn(f"{field} {host} can only be reached from its own machine")


def _health_endpoint(value: object, field: str, reading: Reading) -> str:
    endpoint = printable(value, field, limits.MAX_HEALTH_ENDPOINT_LENGTH)
    host, port = reading.parsed["host"], reading.parsed["port"]
    if endpoint and not is_endpoint(endpoint, host, port):
        endpoint = endpoint.strip()
        found = None
        if endpoint.startswith(("/", "http://", "https://")):
            found = here("http", endpoint, Checked(host, port, ""), by_any_name=False)
        if found is None or not is_endpoint(found[1], host, port):
            raise invalid(field, ENDPOINT_RULE)
        return found[1]
    return endpoint


def _weight(value: object, field: str, reading: Reading) -> int:
    weight = whole_number(value, field, limits.MIN_WEIGHT, limits.MAX_WEIGHT)
    if not weight:
        _check_zero(field, "no calls while there are other instances", reading)
    return weight


def _check_zero(field: str, meaning: str, reading: Reading) -> None:
    """Doubt a 0 from a serializer that also writes fields that are not set."""
    if _was_ignored(field, reading):
        raise invalid(field, f"0 means {meaning}")
    if any(value in (None, "") for value in reading.sent.values()):
        reading.warn(f"{field} 0 means {meaning}: leave it out for the default")


def _ttl_seconds(value: object, field: str, reading: Reading) -> float:
    low, high = limits.MIN_TTL_SECONDS, limits.MAX_TTL_SECONDS
    ttl_s = duration(value, field)
    if not ttl_s:
        _check_zero(field, "that it never expires", reading)
    if ttl_s != 0 and not low <= ttl_s <= high:
        rule = f"must be 0 (permanent) or from {low:g} to {high:.0f}"
        raise invalid(field, rule)
    return ttl_s


def _metadata(value: object, field: str, _: Reading) -> dict[str, MetadataValue]:
    if not isinstance(value, dict):
        if value == []:
            return {}  # PHP writes an empty map like this.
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
    # orjson reads a whole number beyond 64 bits as a rounded fraction, so the lower
    # bound as a fraction may stand for a whole number just below it.
    if not low <= value <= high or (value == low and isinstance(value, float)):
        raise invalid(f"{field}.{key}", f"must be from {low} to {high}")


def _tags(value: object, field: str, _: Reading) -> tuple[str, ...]:
    if not isinstance(value, list):
        if value == {}:
            return ()  # Lua writes an empty list like this.
        if isinstance(value, str) and _ONE_TAG.fullmatch(value):
            return (printable(value, field, limits.MAX_TAG_LENGTH),)
        rule = f'must be a list of strings, such as ["a", "b"], not {kind_of(value)}'
        raise invalid(field, rule)
    if None in value or "" in value:  # Many languages split an empty text into [""].
        value = [tag for tag in value if tag not in (None, "")]
    if len(value) > limits.MAX_TAGS:
        raise invalid(field, f"may hold at most {limits.MAX_TAGS}")
    tags = [printable(tag, field, limits.MAX_TAG_LENGTH) for tag in value]
    unique = tuple(dict.fromkeys(tags))
    if len(orjson.dumps(unique)) > limits.MAX_TAGS_BYTES:
        rule = f"may have at most {limits.MAX_TAGS_BYTES} bytes together, as JSON"
        raise invalid(field, rule)
    return unique


def _check(value: object, _: str, reading: Reading) -> Check | None:
    parsed = reading.parsed
    endpoint = parsed.get("health_endpoint", "")
    checked = Checked(parsed["host"], parsed["port"], endpoint)
    return parse_check(value, checked, reading.warn)


def _initial_status(value: object, field: str, reading: Reading) -> Status | None:
    word = value.strip().lower() if isinstance(value, str) else ""
    status = Status.HEALTHY if word in HEALTHY_WORDS else INITIAL.get(word)
    if status is None:
        raise invalid(field, 'must be "healthy" or "starting"')
    if status is Status.STARTING and _is_unintended(field, reading):
        reading.warn(f"{field} starting does not count, as no full check could end it")
        return None
    return status


def _is_unintended(field: str, reading: Reading) -> bool:
    """Return True if the instance would never be listed, but was by version 0.1.0.

    It ignored other spellings of the field, and made a check of any object. Without
    both, the service may want to end the status with a heartbeat.
    """
    parsed = reading.parsed
    check = parsed.get("check")
    if (check and not check.is_lenient) or parsed.get("health_endpoint"):
        return False
    return _was_ignored(field, reading) or "check" in parsed


_LOWEST, _HIGHEST = limits.MIN_METADATA_INTEGER, limits.MAX_METADATA_INTEGER
_METADATA_VALUE = (
    Annotated[str, Meta(max_length=limits.MAX_METADATA_STRING_LENGTH)]
    | Annotated[int, Meta(ge=_LOWEST, le=2**63 - 1)]
    | Annotated[float, Meta(gt=float(_LOWEST), lt=float(_HIGHEST + 1))]
    | bool
)
_METADATA_KEY = Annotated[
    str, Meta(min_length=1, max_length=limits.MAX_METADATA_KEY_LENGTH)
]
_TAG = Annotated[str, Meta(min_length=1, max_length=limits.MAX_TAG_LENGTH)]

_ANY_SERVICE_ID, _SERVICE_ID = _identifier(
    SERVICE_ID, limits.MAX_SERVICE_ID_LENGTH, limits.SERVICE_ID_RULE
)

# In the order in which they are read: the error names the first wrong field, and some
# rules need the fields above them.
FIELDS = (
    Field(
        "host",
        _host,
        _matching(limits.HOST_PATTERN, limits.MAX_HOST_LENGTH),
        "Where clients reach the instance: a name or an address",
        is_required=True,
    ),
    Field("port", *_integer(limits.MIN_PORT, limits.MAX_PORT), is_required=True),
    Field(
        "health_endpoint",
        _health_endpoint,
        Annotated[str, Meta(max_length=limits.MAX_HEALTH_ENDPOINT_LENGTH)],
        "What the health check requests: a path, or a URL of this host and port",
    ),
    Field(
        "name",
        *_identifier(NAME, limits.MAX_NAME_LENGTH, limits.NAME_RULE),
        "Of the service",
        is_required=True,
    ),
    Field(
        "service_id",
        _service_id,
        _SERVICE_ID,
        "Your own id, which makes a retry safe. By default the registry chooses one",
    ),
    Field(
        "ttl_seconds",
        _ttl_seconds,
        Annotated[
            float, Meta(le=limits.MAX_TTL_SECONDS, extra_json_schema={"minimum": 0})
        ],
        "How long the registration lives after a proof of life: 0 (for good), or from "
        f"{limits.MIN_TTL_SECONDS:g}. The default is a setting of the registry",
    ),
    Field(
        "metadata",
        _metadata,
        Annotated[
            dict[_METADATA_KEY, _METADATA_VALUE],
            Meta(max_length=limits.MAX_METADATA_KEYS),
        ],
    ),
    Field("tags", _tags, Annotated[list[_TAG], Meta(max_length=limits.MAX_TAGS)]),
    Field("zone", *_text(limits.MAX_ZONE_LENGTH)),
    Field(
        "weight",
        _weight,
        Annotated[int, Meta(ge=limits.MIN_WEIGHT, le=limits.MAX_WEIGHT)],
    ),
    Field("version", *_text(limits.MAX_VERSION_LENGTH)),
    Field("check", _check, dict[str, Any]),
    Field(
        "initial_status",
        _initial_status,
        Literal[tuple(INITIAL)],
        "starting: not listed before its check has passed once",
    ),
)

_RULES = tuple((field.name, field.rule) for field in FIELDS)
parse_typical = typical(((f.name, f.schema, f.is_required) for f in FIELDS), _NEAR)
_REQUIRED = frozenset(field.name for field in FIELDS if field.is_required)
# Words of Consul, Eureka and others.
_KNOWN = KnownFields(
    (field.name for field in FIELDS),
    suggested={
        "address": "host",
        "ip": "host",
        "ip_addr": "host",
        "hostname": "host",
        "id": "service_id",
        "instance_id": "service_id",
        "service": "name",
        "service_name": "name",
        "app": "name",
        "meta": "metadata",
        "labels": "metadata",
        "checks": "check",
        "health_check": "check",
        "health_check_url": "health_endpoint",
        "health": "health_endpoint",
        "status": "initial_status",
        "ttl": "ttl_seconds",
        "weights": "weight",
    },
)
