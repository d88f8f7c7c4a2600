"""Loads the configuration, and reports all of its mistakes together.

The environment overrides the JSON file, which overrides the defaults. Each error
message says where the setting was found ("env SERVICE_TTL", "config.json:
service_ttl_seconds"), its value, and what is allowed. An unknown name is only a
warning, with the name that was probably meant: a replica must start even if its
settings include one that only a newer release knows. `registry config check` treats
warnings as mistakes.
"""

import json
import os
from collections.abc import Iterator, Mapping
from contextlib import suppress
from importlib.util import find_spec
from pathlib import Path
from urllib.parse import urlsplit

import msgspec

from registry.config.env_values import plain_value, refuse_placeholder
from registry.config.files import read_object, read_password
from registry.config.hana import transport_of
from registry.config.names import (
    is_comment,
    meant_key,
    section_of,
    setting_of,
    unknown_names,
)
from registry.config.parsers import NO_LOGIN, in_home, parse_path, parse_text
from registry.config.rules import complete, find_doubts, find_mistakes
from registry.config.service_key import read_login
from registry.config.settings import Config, ConfigMistakes, HanaConfig, Loaded
from registry.config.table import BY_ENV, SECTIONS, SETTINGS, Setting, default_of
from registry.support.parsing.text_files import parse_json
from registry.support.wording.redaction import (
    HIDDEN,
    is_secret_name,
    redact_address,
    redact_path,
)

DEFAULT_FILE = Path("config/service_registry.json")
MAX_SHOWN_CHARS = 80

_DATA_DIR = "cluster.data_dir"
# Version 0.1.0 accepted any text for these settings. An invalid value is therefore only
# a warning, because a replica must still start after an upgrade.
_ANY_TEXT = frozenset((_DATA_DIR, "hana.username"))
# Version 0.1.0 accepted any URL for these settings, as long as the URL had a host and
# one of the listed schemes. So such a URL must not prevent a replica from starting.
_ANY_URL = {
    "cluster.advertise": ("http", "https"),
    "hana.odata_url": ("http", "https", "hdbsql", "hana", "file"),
}
# Version 0.1.0 ignored these sections, so a malformed one causes only a warning.
_LATER_SECTIONS = frozenset(("dns", "xds"))
# Settings in which people may write user:password@ before the host.
_ADDRESSES = frozenset(
    (
        "bind_address",
        "cluster.advertise",
        "cluster.peers",
        "cluster.raft_bind",
        "hana.odata_url",
    )
)
# Commands read the settings in several threads at once, and msgspec crashes if two
# threads use a type for the first time simultaneously. So use Config once here, at
# import time.
msgspec.convert({}, Config)


class _Reading:
    """The values read so far, their sources, and any mistakes and warnings."""

    def __init__(self, home: str) -> None:
        self.home = home
        self.values: dict[str, object] = {}
        self.origins: dict[str, str] = {}
        self.failed: set[str] = set()
        self.mistakes: list[str] = []
        self.warnings: list[str] = []

    def take(self, setting: Setting, raw: object, source: str, place: str) -> None:
        """Parse and store one raw value, replacing any earlier value of the setting."""
        try:
            if isinstance(raw, str) and not setting.secret:
                refuse_placeholder(raw)
            value = setting.parse(raw)
            if setting.parse is parse_path:
                value = in_home(str(value), self.home)
            self.values[setting.name] = value
        except ValueError as error:
            self.refuse(setting, raw, place, error)
        else:
            self.origins[setting.name] = source

    def take_alias(
        self, setting: Setting, raw: object, source: str, place: str, rival: str
    ) -> None:
        """Store a value that was given under a setting's alternative name (alias).

        Call this only after the setting's main name has been read. If one source gives
        different values under the two names, that is a mistake. ``rival`` says which
        source to compare with: the same file, or the main name's environment variable.

        An invalid value is only a warning, because version 0.3.0 ignored aliases.
        """
        tried, name = _Reading(self.home), setting.name
        tried.take(setting, raw, source, place)
        self.warnings += tried.mistakes
        if name not in tried.values:
            return
        if self.origins.get(name) == rival and self.values[name] != tried.values[name]:
            self.mistakes.append(
                f"{place} = {_shown(raw)}: is another name for {name}, which is"
                f" {_shown(self.values[name])} ({rival}): keep one"
            )
        self.values |= tried.values
        self.origins |= tried.origins

    def refuse(
        self, setting: Setting, raw: object, place: str, error: ValueError
    ) -> None:
        """Record why a value is invalid."""
        if isinstance(raw, str) and _was_accepted(setting, raw):
            self.take_literally(setting, raw, place, "; ".join(error.args))
            return
        self.failed.add(setting.name)
        shown = "" if setting.secret else f" = {_shown(raw)}"
        # The error has one argument for each mistake, as a list value can contain
        # several mistakes.
        reasons = error.args
        if setting.name in _ADDRESSES and f"{HIDDEN}@" in shown:
            # Report only NO_LOGIN, because the other reasons may reveal part of the
            # password.
            reasons = (NO_LOGIN,)
        self.mistakes += [f"{place}{shown}: {reason}" for reason in reasons]

    def take_literally(
        self, setting: Setting, text: str, place: str, reason: str
    ) -> None:
        """Use a value exactly as it was written, without parsing it.

        This is for values that version 0.1.0 used in that way. ``reason`` is added as a
        warning.
        """
        self.values[setting.name], self.origins[setting.name] = text.strip(), place
        self.warnings.append(f"{place} = {_shown(text)}: {reason}")


def _was_accepted(setting: Setting, text: str) -> bool:
    """Return True if version 0.1.0 accepted this text as the setting's value.

    Such a value causes only a warning, even if it is invalid today.

    Any path counts as accepted: that version did not open every file, so it could start
    with a wrong path. The exception is a path that looks like a private key or a token.
    We reject it, because our messages would reveal the secret.
    """
    if setting.name in _ANY_TEXT:
        return True
    try:
        if setting.name in _ANY_URL:
            return _is_url(parse_text(text), _ANY_URL[setting.name])
        return setting.parse is parse_path and bool(parse_path(text))
    except ValueError:
        return False


def _is_url(text: str, schemes: tuple[str, ...]) -> bool:
    """True for a URL with one of the schemes. May raise ValueError.

    A URL with a user or password is refused, because messages would reveal the
    password.
    """
    url = urlsplit(text)
    has_place = bool(url.hostname) != (url.scheme == "file")
    return url.scheme in schemes and has_place and url.port != 0 and "@" not in text


def load(
    environ: Mapping[str, str],
    *,
    config_file: Path | None = None,
    directory: Path | None = None,
) -> Loaded:
    """Read, check and complete the configuration.

    If ``config_file`` is given, it must exist. Otherwise
    ``config/service_registry.json`` is read if it exists. Relative paths start at
    ``directory`` (default: the working directory). Raises ConfigMistakes with all
    mistakes.
    """
    reading = _read(environ, directory or Path(), config_file)
    for name, meant in unknown_names(environ):
        hint = f"; did you mean {meant}?" if meant else ""
        printable = name.encode("ascii", "backslashreplace").decode()
        reading.warnings.append(f"env {printable}: is not a setting of a replica{hint}")
    config = _with_password(reading, _build(reading))
    reading.mistakes += find_mistakes(config, environ, reading.origins, reading.failed)
    if not reading.mistakes:
        try:
            config = complete(config, environ, reading.origins)
        except ValueError as error:
            reading.mistakes.append(str(error))
    if reading.mistakes:
        raise ConfigMistakes(reading.mistakes, reading.warnings)
    warnings = [*reading.warnings, *find_doubts(config, reading.origins)]
    warnings += [
        f"no log line reaches SAP HANA: {why}" for why in _missing(config.hana)
    ]
    origins = {s.name: reading.origins.get(s.name, "default") for s in SETTINGS}
    return Loaded(config, origins, tuple(warnings))


def read_unchecked(environ: Mapping[str, str]) -> Config:
    """Return the settings of a replica in this environment and working directory.

    Nothing is validated or derived: a missing or invalid setting gets its default.
    Commands use this function to find out how to reach that replica.
    """
    return _build(_read(environ, Path(), None))


def _read(environ: Mapping[str, str], base: Path, config_file: Path | None) -> _Reading:
    reading = _Reading(environ.get("HOME", ""))
    _read_file(reading, base, config_file)
    _read_environment(reading, base, environ)
    return reading


def _read_file(reading: _Reading, base: Path, config_file: Path | None) -> None:
    shown = str(config_file or DEFAULT_FILE)
    try:
        tree = read_object(base / shown)
    except FileNotFoundError:
        if config_file is not None:
            reading.mistakes.append(f"{shown}: there is no such file")
        return
    except ValueError as error:
        reading.mistakes.append(f"{shown}: {error}")
        return
    respelled: list[tuple[str, Setting, object]] = []
    for name, value in _entries(reading, shown, tree):
        setting = setting_of(name)
        if setting is None:
            _warn_of_unknown(reading, shown, name)
        elif value is None or value == "":
            continue
        elif name != setting.name:
            respelled.append((name, setting, value))
        else:
            place = f"{shown}: {name}"
            reading.take(setting, value, f"file {shown}", place)
            _keep_folder(reading, base, setting, value, place)
    for name, setting, value in respelled:
        _take_respelled(reading, shown, name, setting, value)


def _entries(
    reading: _Reading, shown: str, tree: Mapping[str, object]
) -> Iterator[tuple[str, object]]:
    """Yield each dotted name in the configuration file, with its value."""
    for key, value in tree.items():
        section = section_of(key)
        if not section:
            yield key, value
        elif isinstance(value, dict):
            for leaf, inner in value.items():
                yield f"{key}.{leaf}", inner
        elif value is not None:
            is_strict = key == section and section not in _LATER_SECTIONS
            found = reading.mistakes if is_strict else reading.warnings
            found.append(f"{shown}: {key}: must be an object")


def _warn_of_unknown(reading: _Reading, shown: str, name: str) -> None:
    if not is_comment(name):
        meant = meant_key(name)
        hint = f"; did you mean {meant}?" if meant else ""
        reading.warnings.append(f"{shown}: {name}: unknown key{hint}")


def _take_respelled(
    reading: _Reading, shown: str, name: str, setting: Setting, value: object
) -> None:
    """Store a value whose name in the file is not spelled the usual way.

    An invalid value causes only a warning. Version 0.1.0 ignored such names, so they
    must not prevent a replica from starting.
    """
    place, source = f"{shown}: {name}", f"file {shown}"
    if name == setting.alias:
        reading.take_alias(setting, value, source, place, rival=source)
        return
    if setting.name in reading.origins or setting.name in reading.failed:
        reading.warnings.append(f"{place}: is ignored, as {setting.name} is set")
        return
    tried = _Reading(reading.home)
    tried.take(setting, value, source, place)
    reading.values |= tried.values
    reading.origins |= tried.origins
    reading.warnings += [*tried.warnings, *tried.mistakes]


def _keep_folder(
    reading: _Reading, base: Path, setting: Setting, written: object, place: str
) -> None:
    """Keep using a data folder that version 0.1.0 created.

    That version used the name literally, including quotes, ``~`` and variables. The
    expanded name would lead to an empty folder, as if the catalog were lost.
    """
    if setting.name != _DATA_DIR or not isinstance(written, str):
        return
    literal = written.strip()
    if literal in ("", reading.values.get(_DATA_DIR)):
        return
    if os.path.isdir(base / literal):
        reason = "a folder of exactly this name is there, so it is used"
        reading.take_literally(setting, written, place, reason)


def _read_environment(
    reading: _Reading, base: Path, environ: Mapping[str, str]
) -> None:
    for name, setting in BY_ENV.items():
        written, place = environ.get(name, ""), f"env {name}"
        try:
            value = _env_value(setting, written)
        except ValueError as error:
            reading.refuse(setting, written, place, error)
        else:
            is_set = not isinstance(value, str) or value.strip()
            if is_set and name == setting.env_alias:
                reading.take_alias(setting, value, place, place, f"env {setting.env}")
            elif is_set:
                reading.take(setting, value, place, place)
        _keep_folder(reading, base, setting, written, place)


def _env_value(setting: Setting, text: str) -> object:
    """Return the cleaned-up value of an environment variable. Raises ValueError."""
    if setting.secret:
        return text
    is_text = setting.parse in (parse_path, parse_text)
    value = plain_value(text, may_hold_marks=is_text)
    if not is_text and value[:1] in ("[", "{"):
        # The value may be JSON, because templates write lists that way. If it does not
        # parse, keep it as text: an IPv6 address also begins with "[".
        with suppress(ValueError):
            return parse_json(value)
    return value


def _build(reading: _Reading) -> Config:
    tree: dict[str, object] = {}
    sections: dict[str, dict[str, object]] = {name: {} for name in SECTIONS}
    for setting in SETTINGS:
        value = reading.values.get(setting.name, default_of(setting.name))
        section, _, leaf = setting.name.rpartition(".")
        (sections[section] if section else tree)[leaf] = value
    return msgspec.convert({**tree, **sections}, Config)


def _with_password(reading: _Reading, config: Config) -> Config:
    """Read the password from its file, if there is one."""
    hana = config.hana
    if not hana.password_file:
        return config
    origin = reading.origins["hana.password_file"]
    if hana.password:
        reading.mistakes.append(
            "hana.password and hana.password_file are both given"
            f" ({reading.origins['hana.password']}, {origin}): keep one"
        )
        return config
    try:
        text = read_password(hana.password_file)
    except (OSError, ValueError) as error:
        reason = error.strerror if isinstance(error, OSError) else error
        # Redact the file's name in the message, because the operator may have given the
        # password itself in place of the name.
        name = redact_path(hana.password_file)
        reading.mistakes.append(f"hana.password_file ({origin}): {name}: {reason}")
        return config
    reading.origins["hana.password"] = f"file {hana.password_file}"
    return msgspec.structs.replace(
        config, hana=msgspec.structs.replace(hana, password=text)
    )


def _missing(hana: HanaConfig) -> Iterator[str]:
    """Yield reasons why logs cannot be shipped yet.

    The registry starts anyway, and queues the log lines.
    """
    transport = transport_of(hana)
    if hana.service_key_file and transport in ("odata", "hdbcli"):
        try:
            read_login(hana)
        except ValueError as error:
            yield str(error)
    if transport == "hdbcli" and find_spec("hdbcli") is None:
        # Imported here: other commands do not need the sink.
        from registry.telemetry.sinks.hana import missing_driver

        yield missing_driver()


def _shown(raw: object) -> str:
    hidden = _without_secrets(raw)
    text = hidden if isinstance(hidden, str) else json.dumps(hidden)
    return repr(text[:MAX_SHOWN_CHARS] + ("…" if len(text) > MAX_SHOWN_CHARS else ""))


def _without_secrets(raw: object) -> object:
    if isinstance(raw, str):
        return redact_address(raw)
    if isinstance(raw, list):
        return [_without_secrets(each) for each in raw]
    if isinstance(raw, dict):
        return {
            name: HIDDEN if is_secret_name(name) else _without_secrets(value)
            for name, value in raw.items()
        }
    return raw
