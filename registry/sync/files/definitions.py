"""Finds the service definitions in files, and merges them into one list. No I/O.

A file is applied as a whole or not at all. Files are independent, with one exception: a
top-level Consul check applies to services in other files of its folder. While the file
with that check cannot be read, the other files are not applied either, as their
services would look healthy without the check.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from posixpath import dirname
from typing import Self

from registry.errors import InvalidField, InvalidJson
from registry.http.warnings import Warn, bounded
from registry.support.names.addresses import canonical_host
from registry.support.parsing.text_files import decode
from registry.support.wording.visible import visible
from registry.sync.files import bodies, consul
from registry.sync.files.bodies import Body
from registry.sync.files.formats import (
    Mistake,
    Place,
    Text,
    format_of,
    letters,
    place_of,
)
from registry.sync.source_listing import WantedInstance, stored
from registry.wire.fields import kind_of

_CONSULS_ENDINGS = (".json", ".hcl")
_OF_A_BODY = ("name", "host", "port", "targets")
_SETTINGS = "the settings of Consul's agent have no effect"
_NO_DEFINITION = "is ignored, as it has no `service` and no `check`"
_TARGETS = (
    "this is a list of Prometheus targets (file_sd), which names no services. Write one"
    ' definition for each target, such as {"name": "web", "host": "10.0.0.5", "port":'
    " 9100}, with its labels as metadata"
)


def origin_of(name: str) -> str:
    """Return the ``origin`` of the copies that are made from a file.

    ``name`` is the file's relative path.
    """
    return stored(f"file {name}")


class _Broken(Exception):
    """A file is invalid. The message names the file, the line and the cause."""


@dataclass(frozen=True, slots=True, eq=False)
class _Definition:
    file_name: str
    text: Text
    place: Place
    fields: Body

    def problem(self, cause: str, path: str) -> str:
        line = self.text.line((*self.place, *place_of(path)))
        return f"{origin_of(self.file_name)}: line {line}: {cause}"

    @contextmanager
    def reading(self, warnings: list[str]) -> Iterator[Warn]:
        """Add the file's name to warnings, and turn parser errors into _Broken."""
        try:
            yield lambda text: warnings.append(f"{origin_of(self.file_name)}: {text}")
        except (InvalidField, InvalidJson) as error:
            path = error.field if isinstance(error, InvalidField) else ""
            raise _Broken(self.problem(error.detail, path)) from None


@dataclass(slots=True)
class DefinedServices:
    """What some files define."""

    wanted: list[WantedInstance] = field(default_factory=list)
    problems: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    # The names of the files that cannot be applied now, for example because they are
    # invalid. The copies that were made from these files stay as they are.
    unknown: set[str] = field(default_factory=set)


class File:
    """The definitions in one version of a file."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.bodies: list[_Definition] = []
        self.consul_services: list[_Definition] = []
        self.consul_checks: list[_Definition] = []
        # Why the file's definitions are unknown, or '' if they are known.
        self.problem = ""
        self.may_hide_checks = False
        # A warning about the whole file.
        self._remark = ""
        # True if the file is probably not meant for this sync. Even then, any existing
        # copies that were made from this file are kept.
        self._is_skipped = False
        self._cached: tuple[object, DefinedServices] = (None, DefinedServices())

    @classmethod
    def unread(cls, name: str, cause: str) -> Self:
        """Return a file whose content is not known."""
        file = cls(name)
        file.problem = f"{origin_of(name)}: {cause}"
        file.may_hide_checks = name.lower().endswith(_CONSULS_ENDINGS)
        return file

    @classmethod
    def of(cls, name: str, content: bytes, *, had_definitions: bool = False) -> Self:
        """Parse a file. A mistake in it is stored as the result's ``problem``.

        Not every .hcl file holds definitions. So an empty or invalid .hcl file is
        skipped, unless it seems to have definitions, or an earlier version of it had
        some.
        """
        is_hcl = name.lower().endswith(".hcl")
        try:
            text = Text(name, content)
        except ValueError as error:
            if is_hcl and not had_definitions:
                return cls._of_broken_hcl(name, content, str(error))
            return cls.unread(name, str(error))
        if is_hcl and not text.documents and not had_definitions:
            return cls._ignored(name, "is empty", is_skipped=True)
        if is_hcl and text.documents and not consul.defines_something(*text.documents):
            return cls._ignored(name, _NO_DEFINITION)
        if all(document is None for document in text.documents):
            none = "services = []" if name.lower().endswith((".toml", ".hcl")) else "[]"
            return cls.unread(name, f"is empty; to define no service, write {none}")
        file = cls(name)
        try:
            for index, document in enumerate(text.documents):
                if document is not None:
                    file._add(text, index, document)
        except Mistake as mistake:
            file = cls.unread(name, f"line {text.line(mistake.place)}: {mistake}")
            file.may_hide_checks &= str(mistake) != _TARGETS
        return file

    @classmethod
    def _of_broken_hcl(cls, name: str, content: bytes, cause: str) -> Self:
        file = cls.unread(name, cause)
        with suppress(ValueError):
            if format_of(name, text := decode(content)) == "hcl":
                if not (blocks := consul.blocks_in_hcl(text)):
                    return cls._ignored(name, f"is skipped: {cause}", is_skipped=True)
                file.may_hide_checks = "check" in blocks
        return file

    @classmethod
    def _ignored(cls, name: str, remark: str, *, is_skipped: bool = False) -> Self:
        file = cls(name)
        file._remark, file._is_skipped = remark, is_skipped
        return file

    @property
    def may_have_checks(self) -> bool:
        return self.may_hide_checks or bool(self.consul_checks)

    @property
    def has_definitions(self) -> bool:
        return bool(self.bodies or self.consul_services or self.consul_checks)

    def _add(self, text: Text, index: int, document: object) -> None:
        if not isinstance(document, dict) or _has(document, *_OF_A_BODY):
            self.bodies += self._each(text, (index,), document)
            return
        is_consuls = self.name.lower().endswith(_CONSULS_ENDINGS)
        own = {k: v for k, v in document.items() if not k.startswith(("x-", "$schema"))}
        if not own:
            raise Mistake('"services" is missing; for none, write []', index)
        for key, value in own.items():
            if letters(key) in ("service", "services"):
                for one in self._each(text, (index, key), value):
                    is_ours = not is_consuls or _has(one.fields, "host")
                    (self.bodies if is_ours else self.consul_services).append(one)
            elif is_consuls and letters(key) in ("check", "checks"):
                self.consul_checks += self._each(text, (index, key), value)
            elif is_consuls and consul.is_setting(key, value):
                self._remark = _SETTINGS
            else:
                rule = 'expected name, host and port, or a list "services"'
                raise Mistake(f"{key[:64]!r} is unknown here: {rule}", index, key)
        if self.bodies and self.consul_checks:
            rule = 'this check must stand inside its service, as that has a "host"'
            raise Mistake(rule, *self.consul_checks[0].place)

    def _each(self, text: Text, place: Place, value: object) -> Iterator[_Definition]:
        items = [(place, value)]
        if isinstance(value, list):
            items = [((*place, index), item) for index, item in enumerate(value)]
        for number, (at, item) in enumerate(items, 1):
            if not isinstance(item, dict):
                what = "a definition" if at == place else f"item {number}"
                rule = "must be an object with fields such as name and port"
                raise Mistake(f"{what} {rule}, not {kind_of(item)}", *at)
            if isinstance(item.get("targets"), list) and not _has(item, "port"):
                raise Mistake(_TARGETS, *at, "targets")
            yield _Definition(self.name, text, at, item)

    def found(self, sync: str, machine: str, checks: _Checks) -> DefinedServices:
        """Return the instances that this file defines, or else its problems.

        ``checks`` holds the Consul checks that are defined outside any service, in any
        file of the same folder. They are added to the services that they apply to.
        """
        if (basis := (sync, machine, checks)) != self._cached[0]:
            try:
                found = self._translate(sync, machine, checks)
            except _Broken as broken:
                found = DefinedServices(problems=[str(broken)], unknown={self.name})
            self._cached = (basis, found)
        return self._cached[1]

    def _translate(self, sync: str, machine: str, checks: _Checks) -> DefinedServices:
        if self.problem:
            raise _Broken(self.problem)
        origin, warnings = origin_of(self.name), list[str]()
        wanted: dict[str, WantedInstance] = {}

        def add(definition: _Definition, body: Body, *key: str) -> None:
            host = canonical_host(body["host"])
            new = WantedInstance.of(sync, (*key, host), origin, body)
            # Mark the instance as running on this machine, unless its definition has
            # the field `host`. Only our own format has that field, not Consul's.
            # ``FileSource`` later adds this machine's address and host name to the
            # marked instances.
            new = new if _has(definition.fields, "host") else new.on()
            if wanted.setdefault(new.service_id, new) != new:
                cause = (
                    f"{key[0]} is defined twice: remove one, or give each its own id"
                )
                raise _Broken(definition.problem(cause, ""))

        for one in self.bodies:
            with one.reading(warnings) as warn:
                body = bodies.checked(one.fields, machine, warn)
            add(one, body, body["name"], str(body["port"]))
        for one in self.consul_services:
            consul_id = consul.id_of(one.fields)
            own = [*checks.get(consul_id, ()), *checks.get("", ())]
            add(one, _of_consul(one, own, machine, warnings), consul_id)
        if self._remark:
            warnings.append(f"{origin}: {self._remark}")
        unknown = {self.name} if self._is_skipped else set()
        return DefinedServices([*wanted.values()], [], [*bounded(warnings)], unknown)


# Top-level checks by the id of their service. Machine-wide checks have the id "".
_Checks = dict[str, list[_Definition]]


def _has(fields: Body, *keys: str) -> bool:
    return any(letters(key) in keys for key in fields)


def _of_consul(
    service: _Definition, checks: list[_Definition], machine: str, warnings: list[str]
) -> Body:
    with service.reading(warnings) as warn:
        request, more = consul.service(service.fields, machine, warn), []
        host = machine or request.host
        try:
            for check in checks:
                with check.reading(warnings) as note:
                    more.append(consul.top_level_check(check.fields, host, note))
        except _Broken as broken:
            origin = origin_of(service.file_name)
            problem = f"{broken} (it is a check of {request.name} in {origin})"
            raise _Broken(problem) from None
        return bodies.checked(consul.body_of(request, more), machine, warn)


def combine(files: Sequence[File], sync: str, machine: str) -> DefinedServices:
    """Return what all files define. ``machine`` is the value of --host."""
    folders: dict[str, list[File]] = defaultdict(list)
    for file in files:
        folders[dirname(file.name)].append(file)
    total = DefinedServices()
    for neighbours in folders.values():
        for found in _of_folder(neighbours, sync, machine):
            total.wanted += found.wanted
            total.problems += map(visible, found.problems)
            total.warnings += found.warnings
            total.unknown |= found.unknown
    return total


def _of_folder(files: list[File], sync: str, machine: str) -> Iterator[DefinedServices]:
    ids = {consul.id_of(one.fields) for file in files for one in file.consul_services}
    doubtful = [file.name for file in files if file.may_hide_checks]
    checks: _Checks = {}
    for check in (one for file in files for one in file.consul_checks):
        owner = consul.owner_of(check.fields)
        checks.setdefault(owner, []).append(check)
        if not doubtful and not (owner in ids if owner else ids):
            cause = "this check belongs to none of Consul's services in its folder"
            doubtful.append(check.file_name)
            problem = check.problem(cause, "service_id")
            yield DefinedServices(problems=[problem], unknown={*doubtful})
    waiting = set()
    for file in files:
        found = file.found(sync, machine, checks if file.consul_services else {})
        if doubtful and file.consul_services and not found.unknown:
            waiting.add(file.name)
        else:
            yield found
    if waiting:
        cause = "may hold checks, so Consul's definitions in its folder wait for it"
        problem = f"{origin_of(doubtful[0])}: {cause}"
        yield DefinedServices(problems=[problem], unknown=waiting)
