"""The interface of a log sink, its destination, and the meaning of its errors.

    SinkError
    +- Unavailable   may have been written or not: send the same again, later
    |  +- LoginRefused  not written; another try could lock the account
    +- TooLarge      not written: send fewer entries at once
    +- Rejected      not written, and an entry may be the reason
    +- NotSupported  the settings or a missing library prevent any write

Sending an entry again is always harmless. A database replaces the stored entry with the
same id, and a file gets a duplicate line with that id.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Protocol

from registry.telemetry.sinks.entry import LogEntry

MAX_REASON_CHARS = 300
# Shorter secrets are not redacted. They occur by chance in any text, and the places of
# the redactions would reveal what they are.
MIN_SECRET_CHARS = 4


class SinkError(Exception):
    """Entries were not written. The text is for people and holds no secret."""


class Unavailable(SinkError):
    """The sink cannot be reached, or accepts nothing now."""

    def __init__(self, reason: str, *, needs_operator: bool = False) -> None:
        """``needs_operator`` marks errors that persist, such as a wrong password."""
        super().__init__(reason)
        self.needs_operator = needs_operator


class LoginRefused(Unavailable):
    """The password, or the OAuth client's secret or certificate, is not accepted."""

    def __init__(self, reason: str) -> None:
        super().__init__(reason, needs_operator=True)


class TooLarge(SinkError):
    """The batch is larger than the sink accepts at once."""


class Rejected(SinkError):
    """The whole batch was refused because of at least one entry."""

    def __init__(self, reason: str, *, may_be_the_sink: bool = False) -> None:
        """Create the error.

        ``may_be_the_sink`` is True if the entries may not be at fault, because a broken
        sink would give the same error. HTTP 500 is an example.
        """
        super().__init__(reason)
        self.may_be_the_sink = may_be_the_sink


class NotSupported(SinkError):
    """A library is missing, or this sink cannot work with the settings."""


@dataclass(frozen=True, slots=True)
class Destination:
    """The address and login for shipping logs. Its ``repr`` holds no secret."""

    url: str
    # With a ``token_url``, these are the id and the secret of an OAuth client.
    username: str = ""
    password: str = field(default="", repr=False)
    # Authorities to trust instead of the system's.
    tls_ca_file: str = ""
    allow_plaintext: bool = False
    token_url: str = ""
    # The OAuth client's certificates and private key, in PEM format. They are used
    # instead of a client secret.
    identity: str = field(default="", repr=False)

    def without_secrets(self, text: str, *secrets: str) -> str:
        """Redact secrets in a server's message, and cut it to MAX_REASON_CHARS."""
        for secret in (self.password, *secrets):
            if len(secret) >= MIN_SECRET_CHARS:
                text = text.replace(secret, "<hidden>")
        # Truncate only after redacting, because half a password would not be
        # recognized.
        return " ".join(text.split())[:MAX_REASON_CHARS]


class Sink(Protocol):
    """Writes entries to one target. Only one thread may use it, and calls may block.

    The constructor takes a Destination and does no I/O. Each call ends in bounded time,
    and raises only SinkError.
    """

    def send(self, entries: Sequence[LogEntry]) -> None:
        """Write all entries. They may have been sent before."""

    def check(self) -> str:
        """Test the connection without writing; return what was found, for people."""

    def close(self) -> None:
        """Close all connections and files. Never raises."""
