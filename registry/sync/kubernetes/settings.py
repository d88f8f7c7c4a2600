"""Reads a Service's settings from its labels and annotations alike. Does no I/O."""

import re
from collections.abc import Mapping, Sized
from dataclasses import dataclass, field

import msgspec

from registry.state.catalog import limits
from registry.state.catalog.outages.declarations import EXPECT, OWNER, RUNBOOK
from registry.support.parsing.scalars import flag, whole_number
from registry.support.parsing.spelling import Names
from registry.sync.kubernetes.objects import (
    LIKE_PREFIX,
    PREFIX,
    KubernetesService,
)

_ESSENTIAL = ("sync", "from", "name", "port")
# The names of the labels and annotations that set fields of a registration. A pod may
# have them, too.
FIELDS = ("tags", "version", "weight")
_KEYS = (*_ESSENTIAL, *FIELDS)
NAMES = Names(_KEYS, {"enable": "sync", "enabled": "sync", "service-name": "name"})
_METADATA = "metadata."
# The registry itself reads some metadata keys, and these may be written in a short
# form. This maps each short form to the full form.
_SHORT = {
    EXPECT: f"{PREFIX}{_METADATA}{EXPECT}",
    **{PREFIX + key: f"{PREFIX}{_METADATA}{key}" for key in (EXPECT, OWNER, RUNBOOK)},
}
# The Helm chart puts this label on a Service of the replicas.
_OF_CHART = f"{PREFIX}replicas-of"
# A Service may use only half of an instance's metadata limits. The rest is for the keys
# that the sync adds.
MAX_METADATA_KEYS = limits.MAX_METADATA_KEYS // 2
MAX_METADATA_BYTES = limits.MAX_METADATA_BYTES // 2


@dataclass(frozen=True, slots=True)
class ServiceSettings:
    """The valid settings of a Service that has opted in to the sync."""

    # The name in the registry.
    name: str
    # The name of the Service's port. It may be empty if the Service has only one port.
    port: str
    # True if the sync writes the registry's instances into this Service's slices. False
    # if the sync lists the Service's pods in the registry.
    gets_slices: bool
    # Further fields of the registrations.
    fields: Mapping[str, object]
    metadata: Mapping[str, str]


@dataclass(slots=True)
class Reading:
    """The result of reading a Service."""

    # If the Service has a mistake, these are the settings that are still valid. None if
    # the name or the port is in doubt.
    settings: ServiceSettings | None = None
    # True if the Service seems to opt in to the sync, but has a mistake.
    is_broken: bool = False
    problems: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)


def read(service: KubernetesService) -> Reading:
    """Return the settings of a Service, or its mistakes."""
    reading, given, meant = Reading(), dict[str, str](), set[str | None]()
    about = service.metadata
    for written, value in (*about.labels.items(), *about.annotations.items()):
        key = _SHORT.get(written, written)
        if key == _OF_CHART or not (prefix := LIKE_PREFIX.match(key)):
            continue
        word = key[prefix.end() :]
        known = word if word.startswith(_METADATA) else NAMES.nearest(word)
        if key != f"{PREFIX}{known}":
            meant.add(known)
            choice = f"use one of {', '.join(_KEYS)}, {_METADATA}KEY"
            advice = f"did you mean {PREFIX}{known}?" if known else choice
            reading.problems.append(f"{key} is unknown: {advice}")
        elif given.setdefault(word, value.strip()) != value.strip():
            meant.add(known)
            reading.problems.append(f"the label and the annotation {written} differ")
    if "from" in given or flag(given.get("sync", "false")) is not False:
        try:
            settings = _settings(service, given, reading)
            reading.settings = settings if meant.isdisjoint(_ESSENTIAL) else None
        except ValueError as error:
            reading.problems.append(str(error))
        reading.is_broken = bool(reading.problems)
    elif meant & {"sync", "from"}:
        reading.is_broken = True
    elif given and "sync" not in given:
        reading.warnings.append(f"it is not listed without the label {PREFIX}sync=true")
    return reading


def _settings(
    service: KubernetesService, given: dict[str, str], reading: Reading
) -> ServiceSettings:
    def wrong(key: str, rule: str) -> ValueError:
        return ValueError(f"{PREFIX}{key} {given[key][:80]!r} {rule}")

    spec, gets_slices, warnings = service.spec, "from" in given, reading.warnings
    is_synced = flag(given.get("sync", "false"))
    if is_synced is None:
        raise wrong("sync", "must be true or false")
    if spec.type == "ExternalName" or not spec.ports:
        raise ValueError("it needs a port, and another type than ExternalName")
    if gets_slices and spec.selector:
        raise wrong("from", "needs a Service without a selector")
    if gets_slices and (is_synced or given.keys() - {"from", "port", "sync"}):
        warnings.append(f"beside {PREFIX}from, only {PREFIX}port has an effect")
    if not (gets_slices or spec.selector):
        warnings.append("it has no selector; only endpoints that are pods are listed")
    name_key = "from" if gets_slices else "name"
    name = given.get(name_key, service.metadata.name)
    if not re.fullmatch(limits.NAME_PATTERN, name):
        raise wrong(name_key, limits.NAME_RULE)

    port = _port(service, given.get("port"))
    if port is None:
        ports = ", ".join(f"{one.name} {one.port}".strip() for one in spec.ports)
        raise wrong("port", f"must be the name or number of one of its ports: {ports}")
    if len(spec.ports) > 1 and "port" not in given:
        warnings.append(f"its first port, {port}, is used; {PREFIX}port can choose")

    fields, metadata = dict[str, object](), dict[str, str]()
    for key in sorted(given.keys() - _ESSENTIAL):
        try:
            if key.startswith(_METADATA):
                text = _short(given[key], limits.MAX_METADATA_STRING_LENGTH)
                more = metadata | {key.removeprefix(_METADATA): text}
                metadata = _small(more, MAX_METADATA_KEYS, MAX_METADATA_BYTES)
            elif given[key]:
                fields[key] = field_of(key, given[key])
        except ValueError as rule:
            reading.problems.append(str(wrong(key, str(rule))))
    return ServiceSettings(name, port, gets_slices, fields, metadata)


def field_of(key: str, text: str) -> object:
    """Parse the value of one of FIELDS. A ValueError names the broken rule."""
    if key == "version":
        return _line(text, limits.MAX_LABEL_LENGTH)
    if key == "tags":
        tags = [_line(tag, limits.MAX_TAG_LENGTH) for tag in _tags(text) if tag]
        return checked_tags(tags)
    weight = whole_number(text)
    if weight is None or not limits.MIN_WEIGHT <= weight <= limits.MAX_WEIGHT:
        raise ValueError(f"must be a whole number from 0 to {limits.MAX_WEIGHT}")
    return weight


def checked_tags(tags: list[str]) -> list[str]:
    """Return the tags. Raises ValueError if they exceed an instance's limits."""
    return _small(tags, limits.MAX_TAGS, limits.MAX_TAGS_BYTES)


def _short(text: str, max_chars: int) -> str:
    if len(text) > max_chars:
        raise ValueError(f"is longer than {max_chars} characters")
    return text


def _line(text: str, max_chars: int) -> str:
    if not text.isprintable():
        raise ValueError("may hold printable characters only")
    return _short(text, max_chars)


def _small[T: Sized](items: T, max_items: int, max_bytes: int) -> T:
    if len(items) > max_items or len(msgspec.json.encode(items)) > max_bytes:
        raise ValueError(f"goes beyond {max_items} entries or {max_bytes} bytes in all")
    return items


def _tags(text: str) -> list[str]:
    if not text.startswith(("[", "- ")):
        return [tag.strip() for tag in re.split("[,\n]", text)]
    try:
        return msgspec.json.decode(text, type=list[str])
    except msgspec.DecodeError:
        raise ValueError('must be written as a,b or ["a", "b"]') from None


def _port(service: KubernetesService, given: str | None) -> str | None:
    ports = service.spec.ports
    found = [one for one in ports if given in (None, one.name, str(one.port))]
    found += [one for one in ports if given == str(one.target_port)]
    return found[0].name if found else None
