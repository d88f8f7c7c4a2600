"""Builds the log shipper's sink and disk buffer (spool) from the settings."""

import importlib
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from registry.config.files import read_password
from registry.config.hana import transport_of
from registry.config.service_key import Login, read_login
from registry.config.settings import Config, HanaConfig
from registry.telemetry import logs
from registry.telemetry.sinks import SINKS
from registry.telemetry.sinks.login import LoginGuard, RefusedLogin
from registry.telemetry.sinks.shipper import Shipper
from registry.telemetry.sinks.sink import Destination, NotSupported, Sink

# The folder, in the data directory, that buffers log lines until they are sent.
SPOOL = "unsent-logs"


def sink_of(hana: HanaConfig) -> Sink | None:
    """Build the configured sink, or return None if logs only go to stdout.

    Raises NotSupported.
    """
    transport = transport_of(hana)
    return _maker(transport)(target_of(hana)) if transport else None


def _maker(transport: str) -> Callable[[Destination], Sink]:
    module, _, name = SINKS[transport].partition(":")
    make: Callable[[Destination], Sink] = getattr(importlib.import_module(module), name)
    return make


def target_of(hana: HanaConfig) -> Destination:
    """Return the destination for logs, with the login freshly read from its file.

    Raises NotSupported if the service key cannot be used.
    """
    login = _login_of(hana)
    return Destination(
        hana.odata_url,
        login.name,
        login.secret,
        tls_ca_file=hana.tls_ca_file,
        allow_plaintext=hana.allow_plaintext,
        token_url=login.token_url,
        identity=login.identity,
    )


def _login_of(hana: HanaConfig) -> Login:
    if hana.service_key_file and transport_of(hana) != "jsonl":
        try:
            return read_login(hana)
        except ValueError as error:
            raise NotSupported(str(error)) from None
    if hana.password_file:
        # If the file cannot be read now, use the password that was read at startup.
        with suppress(OSError, ValueError):
            return Login(hana.username, read_password(hana.password_file))
    return Login(hana.username, hana.password)


def refused_login(config: Config) -> RefusedLogin:
    """Return the replica's on-disk record of the last refused login."""
    return RefusedLogin(Path(config.cluster.data_dir) / SPOOL)


def begin(config: Config) -> Shipper | None:
    """Start collecting log lines. They are sent once the shipper starts."""
    transport = transport_of(config.hana)
    if not transport:
        return None
    sink = LoginGuard(
        _maker(transport), lambda: target_of(config.hana), refused_login(config)
    )
    directory = Path(config.cluster.data_dir) / SPOOL
    shipper = Shipper(sink, directory, dropped=logs.dropped_line)
    logs.copy_to(shipper.writer)
    return shipper
