"""Parses a container's labels, ``service-registry.[GROUP.]FIELD``. Does no I/O.

Each group is one service. The fields are named like the options of `registry register`.
"""

import difflib
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import lru_cache
from typing import Any

import msgspec

from registry.http.reading.hosts import is_host
from registry.state.catalog import limits
from registry.state.catalog.outages.declarations import EXPECT, OWNER, RUNBOOK
from registry.support.names.addresses import is_wildcard
from registry.support.names.labels import LABEL_NAMES
from registry.support.parsing import scalars
from registry.support.parsing.check_settings import CHECK_KINDS, check_of
from registry.support.parsing.spelling import MAX_COMPARED_CHARS, Names

PREFIX = "service-registry."
HOST_RULE = "a name or an IP address that callers can reach, without a port"
# Marks a container from `docker compose run`. Such a container gets all labels of its
# Compose service, but is not synced.
_ONE_OFF = "com.docker.compose.oneoff"
# A label prefix at least this similar to PREFIX (about one wrong letter) counts as a
# typo of it.
_MIN_SIMILARITY = 0.92


@dataclass(frozen=True, slots=True)
class LabelledService:
    """The service that one group of labels defines. Fields not given are empty."""

    # The common prefix of the group's labels.
    prefix: str
    name: str
    # The port inside the container, such as "80/tcp".
    port: str
    host: str
    network: str
    # Further fields of the registration.
    fields: Mapping[str, object]


def callable_host(text: str) -> str | None:
    """Return the text if it obeys HOST_RULE."""
    return text if is_host(text) and not is_wildcard(text) else None


def _port(text: str) -> str | None:
    found = re.fullmatch(r"([0-9]{1,5})(/tcp|/udp|/sctp)?", text.lower())
    if found is None or not limits.MIN_PORT <= int(found[1]) <= limits.MAX_PORT:
        return None
    return f"{int(found[1])}{found[2] or '/tcp'}"


def _tags(text: str) -> list[str] | None:
    if not text.startswith("["):
        return [tag.strip() for tag in re.split(r"[,\n]", text) if tag.strip()]
    try:
        return msgspec.json.decode(text, type=list[str])
    except msgspec.DecodeError:
        return None


def _kind(text: str) -> str | None:
    return text.lower() if text.lower() in CHECK_KINDS else None


# Maps each field to its parser, and to the rule that an error message shows. A parser
# returns None for an invalid value.
_FIELDS: dict[str, tuple[Callable[[str], object], str]] = {
    **dict.fromkeys(("name", "network", "health-endpoint", *LABEL_NAMES), (str, "")),
    "port": (_port, "one port inside the container, such as 80 or 53/udp"),
    "host": (callable_host, HOST_RULE),
    "tags": (_tags, 'a list such as a,b or ["a", "b"]'),
    "weight": (scalars.whole_number, "a whole number"),
    "check": (_kind, "http, tcp or grpc; a path belongs in health-endpoint"),
    **dict.fromkeys(("interval", "timeout"), (scalars.seconds, "a time such as 5s")),
}
_NAMES = Names(_FIELDS, {"interval_seconds": "interval", "timeout_seconds": "timeout"})
# Matches a metadata label. The prefix "metadata." is optional for the keys that the
# registry itself reads, such as the owner.
_METADATA = re.compile(
    rf"((?:[^.]+\.)??)(?:metadata\.(.+)|({EXPECT}|{OWNER}|{RUNBOOK}))"
)


def asks_for_sync(labels: Mapping[str, str]) -> bool:
    """True if a container has one of our labels, even a mistyped one."""
    return not scalars.flag(labels.get(_ONE_OFF)) and any(map(_is_ours, labels))


def _is_ours(label: str) -> bool:
    return _is_our_prefix(re.split(r"[./]", label[:MAX_COMPARED_CHARS])[0].lower())


@lru_cache(1_024)
def _is_our_prefix(word: str) -> bool:
    return bool(difflib.get_close_matches(word, [PREFIX[:-1]], 1, _MIN_SIMILARITY))


def services_of(labels: Mapping[str, str]) -> list[LabelledService]:
    """Return the services that a container's labels define.

    Raises ValueError if any label is wrong, because that label may have been meant to
    set the service's address.
    """
    groups: dict[str, dict[str, Any]] = {}
    for label in sorted(filter(_is_ours, labels)):
        if not label.startswith(PREFIX):
            raise ValueError(f"the label {label!r} must begin with {PREFIX!r}")
        rest, text = label.removeprefix(PREFIX), labels[label].strip()
        if found := _METADATA.fullmatch(rest):
            fields = groups.setdefault(PREFIX + found[1], {})
            fields.setdefault("metadata", {})[found[2] or found[3]] = text
            continue
        word = rest.rpartition(".")[2]
        prefix, field = label.removesuffix(word), _NAMES.meant(word)
        if field is None:
            raise ValueError(f"the label {label!r} is unknown; {_hint(prefix, word)}")
        read, rule = _FIELDS[field]
        # An empty value is the only way to unset a label inherited from the image.
        value = read(text) if text else None
        if text and value is None:
            # Do not show a value that looks like a URL, as it may contain secrets.
            shown = "" if re.search("[@?]", text) else f"={text!r}"
            raise ValueError(f"the label {label}{shown} must be {rule}")
        if groups.setdefault(prefix, {}).setdefault(field, value) != value:
            raise ValueError(f"the label {prefix}{field} is given in two spellings")
    if expected := labels.get(EXPECT, "").strip():
        for fields in groups.values():
            fields.setdefault("metadata", {}).setdefault(EXPECT, expected)
    return [_service(prefix, fields) for prefix, fields in groups.items()]


def _hint(prefix: str, word: str) -> str:
    if nearest := _NAMES.nearest(word):
        return f"did you mean {prefix}{nearest}?"
    return f"after {PREFIX} comes one of {', '.join(_FIELDS)}, metadata.KEY"


def _service(prefix: str, fields: dict[str, Any]) -> LabelledService:
    if "name" not in fields:
        field = next(iter(fields))
        other = f", or did you mean {PREFIX}{field}?" if prefix != PREFIX else ""
        raise ValueError(f"the label {prefix}{field} needs {prefix}name{other}")
    name, port, host, network = (
        fields.pop(field, None) or "" for field in ("name", "port", "host", "network")
    )
    kind, endpoint, *times = (
        fields.pop(field, None)
        for field in ("check", "health-endpoint", "interval", "timeout")
    )
    fields["health_endpoint"] = endpoint
    fields["check"] = check_of(prefix, kind, endpoint, *times)
    given = {field: value for field, value in fields.items() if value is not None}
    return LabelledService(prefix, name, port, host, network, given)
