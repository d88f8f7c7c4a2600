"""Keeps a replica from repeating a login that SAP HANA has refused.

After a few failed logins (six, by default), SAP HANA locks an account for a day. Three
replicas that try again every half minute reach that count within a minute. So a replica
tries a login once. After a refusal it waits, also across restarts, until the user, the
password or the address change, or until `registry hana check` has logged in from the
replica's machine, for example after the account was unlocked.

An OAuth token server does not lock accounts for a day, and its refusal may be
temporary. So an OAuth login is also tried again after a long pause.
"""

import hashlib
import hmac
import os
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path

from registry.telemetry.sinks.entry import LogEntry
from registry.telemetry.sinks.sink import Destination, LoginRefused, Sink

REFUSED_FILE = "refused-login"
WAITS = (
    "this replica does not try this login again until the login or the address"
    " changes, or until `registry hana check` succeeds on this machine"
)
# The pause before a refused OAuth login is tried again. It is shorter than the 15
# minutes after which undelivered lines raise an alert.
OAUTH_PAUSE_S = 600.0
PAUSES = (
    f"this replica tries again in {OAUTH_PAUSE_S / 60:g} minutes, or when the service"
    " key changes, or when `registry hana check` succeeds on this machine"
)
_SALT_BYTES = 16
# scrypt's cost: each guess at the password takes 4 MiB and some milliseconds.
_COST = 2**12


class RefusedLogin:
    """Remembers the last refused login on disk: a salted hash, never the password."""

    def __init__(
        self, directory: Path, *, wall_s: Callable[[], float] = time.time
    ) -> None:
        self._path = directory / REFUSED_FILE
        self._wall_s = wall_s
        # The refused login and the time of the refusal, if they could not be saved to
        # disk.
        self._unsaved: Destination | None = None
        self._unsaved_s = 0.0

    def is_refused(self, target: Destination) -> bool:
        """True if this login was refused, and may not be tried again yet."""
        refused_s = self._refused_at(target)
        if refused_s is None:
            return False
        return not target.token_url or abs(self._wall_s() - refused_s) < OAUTH_PAUSE_S

    def _refused_at(self, target: Destination) -> float | None:
        if target == self._unsaved:
            return self._unsaved_s
        with suppress(OSError):
            saved = self._path.read_bytes()
            if hmac.compare_digest(saved, _digest(target, saved[:_SALT_BYTES])):
                return self._path.stat().st_mtime
        return None

    def remember(self, target: Destination) -> None:
        """Remember a refused login. Never raises."""
        self._unsaved, self._unsaved_s = target, self._wall_s()
        partial = self._path.with_name(f"{REFUSED_FILE}.tmp")
        with suppress(OSError):
            self._path.parent.mkdir(mode=0o700, exist_ok=True)
            flags = os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC
            with open(os.open(partial, flags, 0o600), "wb") as file:
                file.write(_digest(target, os.urandom(_SALT_BYTES)))
                file.flush()
                os.fsync(file.fileno())
            partial.replace(self._path)
            self._unsaved = None

    def forget(self) -> None:
        """Forget the refusal, so that the login is tried again. Raises OSError."""
        self._path.unlink(missing_ok=True)


def _digest(target: Destination, salt: bytes) -> bytes:
    # For a password login, ``oauth`` is empty. So for such a login, the digest is the
    # same as the one that older versions have saved.
    oauth = target.token_url + target.identity
    login = "\0".join((target.url, target.username, target.password + oauth)).encode()
    return salt + hashlib.scrypt(login, salt=salt, n=_COST, r=8, p=1)


class LoginGuard:
    """Wraps a sink, and does not repeat a refused login; see ``Sink``.

    ``current`` returns the destination with its current login, or raises SinkError.
    """

    def __init__(
        self,
        make: Callable[[Destination], Sink],
        current: Callable[[], Destination],
        refused: RefusedLogin,
    ) -> None:
        self._make = make
        self._current = current
        self._refused = refused
        self._target: Destination | None = None
        self._sink: Sink | None = None
        # True once the current login has succeeded.
        self._is_proven = False

    def send(self, entries: Sequence[LogEntry]) -> None:
        """Write the entries, unless the login was refused before; see ``Sink``."""
        self._try(lambda sink: sink.send(entries))

    def check(self) -> str:
        """Test the connection, unless the login was refused before; see ``Sink``."""
        return self._try(lambda sink: sink.check())

    def close(self) -> None:
        """Close the sink; see ``Sink``."""
        if self._sink is not None:
            self._sink.close()

    def _try[Result](self, ask: Callable[[Sink], Result]) -> Result:
        target = self._current()
        if self._sink is None or target != self._target:
            sink = self._make(target)
            self.close()
            self._target, self._sink, self._is_proven = target, sink, False
        waits = PAUSES if target.token_url else WAITS
        if not self._is_proven and self._refused.is_refused(target):
            raise LoginRefused(f"this login was refused before; {waits}")
        try:
            answer = ask(self._sink)
        except LoginRefused as error:
            self._is_proven = False
            self._refused.remember(target)
            raise LoginRefused(f"{error}; {waits}") from None
        self._is_proven = True
        return answer
