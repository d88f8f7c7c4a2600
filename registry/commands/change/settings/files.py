"""Reads and writes settings files. Errors never quote values, which may be secret."""

import os
from base64 import b64decode, b64encode
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field

import click
import yaml

from registry.commands.change.policy_lines import retry_notes
from registry.commands.failures import WrongSetting
from registry.commands.printing.output import note
from registry.coordination.keys.names import key_mistake
from registry.errors import InvalidField
from registry.routing.policies import rules
from registry.routing.policies.document import Document, differing, full
from registry.state.catalog.limits import MAX_EXPECTED
from registry.state.catalog.policies.policy import Policy
from registry.state.keys.limits import MAX_VALUE_BYTES
from registry.support.parsing.streams import read_at_most
from registry.sync.files import scan
from registry.sync.files.formats import Place, Text, letters, place_of
from registry.wire.fields import SERVICE, whole

MAX_BYTES = scan.MAX_TOTAL_BYTES
MAX_MISTAKES = 20


@dataclass(slots=True)
class FileSettings:
    """The settings that were read from files, by the name of the service or key."""

    expectations: dict[str, int] = field(default_factory=dict)
    policies: dict[str, Policy] = field(default_factory=dict)
    keys: dict[str, bytes] = field(default_factory=dict)
    # Files and folders without settings, such as a git submodule that was not fetched.
    empty: set[str] = field(default_factory=set)


def read_path(path: str, *, prunes: bool) -> FileSettings:
    """Read a file, a folder, or - for stdin. Raises WrongSetting with the mistakes."""
    reader = Reader()
    for name in _files_in(path, reader.settings) if os.path.isdir(path) else [path]:
        try:
            with click.open_file(name, "rb") as file:
                content = read_at_most(file.read, MAX_BYTES + 1)
        except OSError as error:
            raise WrongSetting(f"{name} {scan.cannot_be_read(error)}") from None
        if len(content) > MAX_BYTES:
            raise WrongSetting(f"{name} is larger than {MAX_BYTES >> 20} MiB")
        if prunes and not content.strip():
            # A failed `command > file` leaves an empty file, which must not prune
            # everything.
            raise WrongSetting(f"{name} is empty; --prune needs it filled or deleted")
        reader.add(name, content)
    if reader.mistakes:
        raise reader.error()
    if not reader.has_section:
        raise WrongSetting(
            f"nothing was changed: {path} has no `services` and no `keys`;"
            " to say that there are none, write `services: {}`"
        )
    return reader.settings


def _files_in(folder: str, settings: FileSettings) -> Iterator[str]:
    try:
        found = scan.Scan(folder, MAX_BYTES)
    except scan.Unusable as error:
        raise WrongSetting(str(error)) from None
    note(*(f"registry: {text}" for text in scan.warnings_of(found.ignored)))
    settings.empty |= found.empty
    for name, stamp in sorted(found.stamps.items()):
        if stamp.error:
            raise WrongSetting(f"{os.path.join(folder, name)} {stamp.error}")
        yield os.path.join(folder, name)


class Reader:
    """Collects the settings from several files, and the mistakes in these files."""

    def __init__(self) -> None:
        self.settings = FileSettings()
        self.mistakes: list[str] = []
        self.has_section = False
        # Maps each setting to the file that defines it, so that duplicates can be
        # reported.
        self._defined_in: dict[str, str] = {}

    def error(self) -> WrongSetting:
        """Return an error that lists up to MAX_MISTAKES mistakes."""
        shown = self.mistakes[:MAX_MISTAKES]
        if len(self.mistakes) > MAX_MISTAKES:
            shown.append(f"and {len(self.mistakes) - MAX_MISTAKES} more mistakes")
        return WrongSetting(
            "\n  ".join(["nothing was changed", *shown]), mistakes=shown
        )

    def add(self, name: str, content: bytes) -> None:
        """Read one file. Its extension selects the format; the default is YAML."""
        try:
            self._name, self._text = name, Text(name, content, ("routes", "split"))
            self._typed = self._text.as_typed()
        except ValueError as error:
            self.mistakes.append(f"{name}: {error}")
            return
        self.settings.empty.add(name)
        for number, document in enumerate(self._text.documents):
            if not isinstance(document, dict | None):
                self._wrong((number,), "expected `services:` or `keys:`")
                continue
            for section, value in (document or {}).items():
                if value is not None:
                    self.has_section = True
                    self.settings.empty.discard(name)
                self._add_section(number, section, value)

    def _add_section(self, number: int, section: str, value: object) -> None:
        at = (number, section)
        if letters(section) == "services":
            for name, fields in self._entries(at, value):
                for kind, given in self._entries((*at, name), fields):
                    self._add_field((*at, name, kind), name, letters(kind), given)
        elif letters(section) == "keys":
            for key, given in self._entries(at, self._typed[number][section]):
                self._add_key((*at, key), key, given)
        # This name may really be a line of a secret value that lacks its indentation.
        # So do not show the name in the error.
        else:
            self._wrong(at, "this name is neither `services` nor `keys`")

    def _entries(self, at: Place, value: object) -> Iterator[tuple[str, object]]:
        """Yield an object's entries.

        ``value`` may also be a list of objects, because repeated HCL blocks are parsed
        into a list.
        """
        for part in value if isinstance(value, list) else [value]:
            if isinstance(part, dict):
                yield from part.items()
            elif part is not None:
                self._wrong(at, f"{at[-1]} must hold names with their values")

    def _add_field(self, at: Place, name: str, kind: str, value: object) -> None:
        try:
            SERVICE.check(name, "the name", None)
            if kind not in ("expect", "policy"):
                self._wrong(at, f"{name}: {at[-1]!r} is neither `expect` nor `policy`")
            elif value is None:
                self._wrong(at, f"{name}: {kind} has no value")
            elif kind == "expect":
                number = whole(0, MAX_EXPECTED).check(value, kind, None)
                self.settings.expectations[name] = number
            elif isinstance(policy := rules.read(value, name), Policy):
                self.settings.policies[name] = policy
                note(*retry_notes(name, value))
            else:
                for text in policy:
                    self._wrong((*at, *place_of(text.split()[0])), f"{name}: {text}")
        except InvalidField as error:
            self._wrong(at, f"{name}: {error.detail}")
        self._claim(at, f"`{kind}` of {name}")

    def _add_key(self, at: Place, key: str, given: object) -> None:
        value = _bytes_of(given)
        # If the key has no value, do not show its name in the error. YAML reads
        # `{db:secret}` as a key named "db:secret", so the name may contain the secret
        # value.
        if given is None:
            rule = 'use quotes (") if the value is empty, or has a # or a comma'
            self._wrong(at, f"a key has no value after `: `; {rule}")
        elif mistake := key_mistake(key) if key else "it is empty":
            self._wrong(at, f"the key {key[:64]!r} is not valid: {mistake}")
        elif value is None:
            rule = "write a key with its whole path, and JSON in quotes"
            self._wrong(at, f"{key} must be a text, or {{base64: TEXT}}; {rule}")
        elif len(value) > MAX_VALUE_BYTES:
            self._wrong(at, f"{key} has more than {MAX_VALUE_BYTES >> 10} KiB")
        else:
            self.settings.keys[key] = value
            self._claim(at, f"the key {key}")

    def _claim(self, at: Place, what: str) -> None:
        if what in self._defined_in:
            self._wrong(at, f"{what} is also set in {self._defined_in[what]}")
        self._defined_in[what] = self._name

    def _wrong(self, at: Place, cause: str) -> None:
        # Finding the line number is slow in a large file, so find it only for the
        # mistakes that will be shown.
        line = self._text.line(at) if len(self.mistakes) < MAX_MISTAKES else 0
        self.mistakes.append(f"{self._name}: line {line}: {cause}")


def _bytes_of(given: object) -> bytes | None:
    match given:
        case str():
            return given.encode()
        case {"base64": str(text), **others} if not others:
            with suppress(ValueError):
                return b64decode("".join(text.split()), validate=True)
    return None


def written(value: bytes) -> str | dict[str, str]:
    """Convert a key's value to its form in a file: text, or else base64."""
    try:
        return value.decode()
    except UnicodeDecodeError:
        return {"base64": b64encode(value).decode()}


def document_of(settings: FileSettings) -> Document:
    """Convert settings to the content of a settings file, sorted by name."""
    names = sorted({*settings.expectations, *settings.policies})
    services: dict[str, Document] = {name: {} for name in names}
    for name, number in settings.expectations.items():
        services[name]["expect"] = number
    for name, policy in settings.policies.items():
        services[name]["policy"] = differing(full(policy))
    keys = {key: written(value) for key, value in sorted(settings.keys.items())}
    return {"services": services, **({"keys": keys} if keys else {})}


class _Dumper(yaml.SafeDumper):
    def text(self, text: str) -> yaml.ScalarNode:
        style = "|" if "\n" in text else None
        if not text.replace("\n", "").isprintable():
            # Only YAML's double-quoted style can escape unprintable characters.
            style = '"'
        return self.represent_scalar("tag:yaml.org,2002:str", text, style)


_Dumper.add_representer(str, _Dumper.text)


def yaml_of(document: Document) -> str:
    """Return YAML that keeps each value's line breaks, so that diffs are readable."""
    return yaml.dump(
        document, Dumper=_Dumper, sort_keys=False, allow_unicode=True, width=MAX_BYTES
    )
