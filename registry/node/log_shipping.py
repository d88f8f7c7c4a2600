"""Turns the settings of log shipping into a sink with its spool."""

import importlib
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from registry.config.files import read_password
from registry.config.hana import transport_of
from registry.config.settings import Config, HanaConfig
from registry.telemetry import logs
from registry.telemetry.sinks import SINKS
from registry.telemetry.sinks.login import LoginGuard, RefusedLogin
from registry.telemetry.sinks.shipper import Shipper
from registry.telemetry.sinks.sink import Destination, Sink

# The spool's folder in the data directory.
SPOOL = "unsent-logs"


def sink_of(hana: HanaConfig) -> Sink | None:
    """Make the sink in the settings; None if lines only go to stdout."""
    transport = transport_of(hana)
    return _maker(transport)(target_of(hana)) if transport else None


def _maker(transport: str) -> Callable[[Destination], Sink]:
    module, _, name = SINKS[transport].partition(":")
    make: Callable[[Destination], Sink] = getattr(importlib.import_module(module), name)
    return make


def target_of(hana: HanaConfig) -> Destination:
    """Return where to send to, with the password that its file has now."""
    password = hana.password
    if hana.password_file:
        # While the file cannot be read, the former password stays in force.
        with suppress(OSError, ValueError):
            password = read_password(hana.password_file) or password
    return Destination(
        hana.odata_url,
        hana.username,
        password,
        tls_ca_file=hana.tls_ca_file,
        allow_plaintext=hana.allow_plaintext,
    )


def refused_login(config: Config) -> RefusedLogin:
    """Return what this machine's replica remembers of a refused login."""
    return RefusedLogin(Path(config.cluster.data_dir) / SPOOL)


def begin(config: Config) -> Shipper | None:
    """Collect every log line from now on; they are sent once the shipper starts."""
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
