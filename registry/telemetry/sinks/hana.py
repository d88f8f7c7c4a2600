"""The sink that writes into a table of SAP HANA by SQL. Only this module uses hdbcli.

hdbcli is SAP's own driver. These rules keep each entry in the table exactly once:

- ``reconnect=False, autocommit=False``: when the driver reconnects by itself, it can
  report a lost transaction as committed. The driver's autocommit splits a batch at each
  mebibyte.
- After any error that is not about the data, the connection is closed and the whole
  batch is sent again. The UPSERT overwrites what was stored.
- A connection has one cursor, and the cursor is never closed before the connection.
  While it closes or frees a cursor, the driver waits for the server's response and
  holds the GIL, so a server that hangs would stop the replica. (The driver releases the
  GIL in all other calls. The tests' emulator runs in the same process, and hangs if
  that changes.)
- The driver trusts the server: some invalid responses crash the process. So the
  server's certificate is always checked, except where plaintext is allowed.
- A connection belongs to one thread. Its ``repr`` contains the password, so it is never
  put into a text.
"""

import importlib
from collections.abc import Sequence
from contextlib import suppress
from datetime import datetime
from typing import Any, NamedTuple
from urllib.parse import parse_qsl, urlsplit

from msgspec.structs import astuple

from registry.support.names.addresses import is_loopback
from registry.support.wording.extras import install_advice
from registry.telemetry.sinks.entry import LogEntry
from registry.telemetry.sinks.sink import (
    Destination,
    LoginRefused,
    NotSupported,
    Rejected,
    Unavailable,
)

# The port of SAP HANA Cloud, which requires TLS.
TLS_PORT = 443
DEFAULT_TABLE = "SERVICE_LOGS"

# In the order of the fields of LogEntry.
COLUMNS = (
    ("EVENT_ID", "NVARCHAR(36) NOT NULL"),
    ("TS", "TIMESTAMP NOT NULL"),
    ('"LEVEL"', "NVARCHAR(16) NOT NULL"),
    ("SERVICE", "NVARCHAR(64) NOT NULL"),
    ("MESSAGE", "NVARCHAR(5000)"),
    ("SERVICE_ID", "NVARCHAR(256)"),
    ("SERVICE_NAME", "NVARCHAR(256)"),
    ("NODE", "NVARCHAR(128)"),
    ("SEQ", "BIGINT"),
    ("ATTRS", "NVARCHAR(5000)"),
)


class Place(NamedTuple):
    """A table in a database."""

    host: str
    port: int
    table: str
    has_tls: bool
    # The name of the tenant database, if it is reached through the port of the system
    # database. Usually empty.
    database: str = ""


def place_of(target: Destination) -> Place:
    """Return the table of ``hdbsql://HOST:PORT/SCHEMA.TABLE?databaseName=TENANT``.

    Port, path and tenant are optional.
    """
    parts = urlsplit(target.url)
    table = parts.path.strip("/") or DEFAULT_TABLE
    host, port = parts.hostname or "", parts.port or TLS_PORT
    may_be_plain = is_loopback(host) or target.allow_plaintext
    has_tls = port == TLS_PORT or bool(target.tls_ca_file) or not may_be_plain
    options = {name.lower(): value for name, value in parse_qsl(parts.query)}
    return Place(host, port, table, has_tls, options.get("databasename", ""))


def create_table(table: str) -> str:
    """Return the statement that creates the table, with a partition for each month.

    The table is partitioned by the time (TS), so TS must be part of the primary key.
    That does not cause duplicates. The time of an entry never changes, so an entry that
    is written again still replaces its earlier row.

    The double parentheses after ``PARTITION BY RANGE (TS)`` are needed, because HANA
    accepts ``DYNAMIC INTERVAL`` only in that form of the clause (SQL Reference,
    "Heterogeneous Create Partition Clauses").
    """
    columns = ",\n  ".join(f"{name} {kind}" for name, kind in COLUMNS)
    return (
        f"CREATE COLUMN TABLE {table} (\n  {columns},\n  PRIMARY KEY (EVENT_ID, TS))\n"
        "PARTITION BY RANGE (TS) ((PARTITION '2026-01-01' <= VALUES < '2026-02-01',"
        " PARTITION OTHERS DYNAMIC INTERVAL 1 MONTH))"
    )


def upsert(table: str) -> str:
    """Return the statement that writes rows. A row that is there is replaced."""
    names = ", ".join(name for name, _ in COLUMNS)
    marks = ", ".join("?" * len(COLUMNS))
    return f"UPSERT {table} ({names}) VALUES ({marks}) WITH PRIMARY KEY"


CONNECT_TIMEOUT_MS = 3_000
ANSWER_TIMEOUT_MS = 10_000

# Login errors that an operator must solve. Source: SAP HANA SQL Reference, SQL Error
# Codes. HANA reports all of them as code 10 unless detailed_error_on_connect is on.
_LOGIN_REFUSED = {
    10: "wrong user or password, or the account is locked",
    20: "the account is outside its validity period",
    414: "the password has expired: the user must change it",
    415: "the account is deactivated",
    416: "the account is locked after failed logins",
    453: "the account has no password",
}
_ABOUT_THE_TABLE = {
    258: "this user may not write to the table",
    259: "there is no such table",
    260: "the table lacks a column",
    362: "there is no such schema",
}
_CLOSED = (
    "the server closed the connection. SAP HANA Cloud does so if this machine's public"
    " address is not in its allowlist, or if the instance is stopped. Otherwise,"
    " perhaps only one side uses TLS"
)
# Parts of the driver's error messages, each with a plain explanation. Where an
# explanation mentions the trusted authority, it means the one in HANA_TLS_CA_FILE.
_MEANINGS = (
    ("Connection refused", "nothing listens there"),
    ("Cannot resolve host name", "unknown host name"),
    ("Socket connect timeout", "no answer: a firewall, or a wrong address"),
    ("connect timeout expired", "the server accepts connections but does not answer"),
    ("closed by peer", _CLOSED),
    ("reset by peer", _CLOSED),
    ("received HTTP response", "an HTTP server, not SAP HANA"),
    ("Invalid connect reply", "not SAP HANA"),
    ("Invalid SSL Record Header", "the server does not speak TLS"),
    (
        "certificate verify failed",
        "its certificate is not signed by a trusted authority",
    ),
    ("does not match names", "its certificate is for another host"),
)


class HanaSink:
    """Writes entries into a table of SAP HANA; see ``Sink``."""

    def __init__(self, target: Destination) -> None:
        self._target = target
        self._place: Place = place_of(target)
        self._connection: Any = None
        self._cursor: Any = None

    @property
    def table(self) -> str:
        """The table that this sink writes into."""
        return self._place.table

    def send(self, entries: Sequence[LogEntry]) -> None:
        """Write the entries in one transaction; see ``Sink``."""
        rows = [_row(entry) for entry in entries]
        self._execute(upsert(self._place.table), rows)

    def check(self) -> str:
        """Log in and look at the table; see ``Sink``."""
        table = self._place.table
        self._execute(f"SELECT EVENT_ID FROM {table} WHERE 1 = 0", None)
        return f"table {table} at {self._place.host}:{self._place.port} is there"

    def create(self) -> None:
        """Create the table. Raises SinkError if that fails."""
        self._execute(create_table(self._place.table), None)

    def close(self) -> None:
        """Close the connection; see ``Sink``."""
        if self._connection is not None:
            with suppress(Exception):
                self._connection.close()
        self._cursor = self._connection = None

    def _execute(self, sql: str, rows: list[tuple[object, ...]] | None) -> None:
        dbapi = _driver()
        is_connected = False
        try:
            if self._connection is None:
                self._connection = dbapi.connect(**self._settings())
                self._cursor = self._connection.cursor()
            is_connected = True
            if rows is None:
                self._cursor.execute(sql)
            else:
                self._cursor.executemany(sql, rows)
            self._connection.commit()
        except dbapi.Error as error:
            self._raise(dbapi, error, is_connected=is_connected)

    def _raise(self, dbapi: Any, error: Any, *, is_connected: bool) -> None:
        """Close the connection, and raise the SinkError for the driver's error."""
        self.close()
        code = getattr(error, "errorcode", 0)
        text = self._target.without_secrets(str(getattr(error, "errortext", error)))
        # Always raise "from None": the cause's traceback would contain the connection.
        if code in _LOGIN_REFUSED:
            raise LoginRefused(f"{_LOGIN_REFUSED[code]} ({text})") from None
        if code in _ABOUT_THE_TABLE:
            text = f"{_ABOUT_THE_TABLE[code]} ({text})"
            raise Unavailable(text, needs_operator=True) from None
        is_data = isinstance(error, dbapi.DataError | dbapi.IntegrityError)
        if is_connected and is_data and code > 0:
            raise Rejected(f"{code}: {text}") from None
        meaning = next((words for said, words in _MEANINGS if said in text), "")
        raise Unavailable(f"{meaning} ({text})" if meaning else text) from None

    def _settings(self) -> dict[str, object]:
        place, target = self._place, self._target
        settings: dict[str, object] = {
            "address": place.host,
            "port": place.port,
            "user": target.username,
            "password": target.password,
            "encrypt": place.has_tls,
            "sslValidateCertificate": True,
            "autocommit": False,
            "reconnect": False,
            "connectTimeout": CONNECT_TIMEOUT_MS,
            "communicationTimeout": ANSWER_TIMEOUT_MS,
        }
        if place.database:
            settings["databaseName"] = place.database
        if target.tls_ca_file:
            settings["sslTrustStore"] = target.tls_ca_file
            # Otherwise the driver trusts the system's authorities, too.
            settings["sslUseDefaultTrustStore"] = False
        return settings


def _driver() -> Any:
    try:
        return importlib.import_module("hdbcli.dbapi")
    except ImportError:
        raise NotSupported(missing_driver()) from None


def missing_driver() -> str:
    """Say how to get the driver."""
    return (
        "SAP's driver is missing, and SQL needs it. Build the image with HDBCLI=1. To"
        f" add it outside an image, {install_advice('hana')}"
    )


def _row(entry: LogEntry) -> tuple[object, ...]:
    """Return the values of an entry in the order of COLUMNS."""
    event_id, timestamp, *others = astuple(entry)
    return event_id, datetime.fromisoformat(timestamp).replace(tzinfo=None), *others
