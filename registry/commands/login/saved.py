"""Saves a person's logins in a file, renews them, and decides where they are sent.

A command uses a login only if all its --url addresses were given to `registry login`.
The command may also contact other addresses, but only those that the replicas at --url
have reported. TLS ties a host name to one cluster, but a forwarded local port can lead
to another cluster tomorrow. So a replica at a loopback address gets the login only
after it has reported that it belongs to the login's cluster.
"""

import fcntl
import os
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from math import inf
from pathlib import Path
from threading import Lock
from urllib.parse import urlsplit

import msgspec
from msgspec.structs import replace

from registry.commands.arguments.login_files import to_copy
from registry.commands.failures import CommandFailed, Unavailable, WrongSetting
from registry.commands.login import provider
from registry.config.rules import state_directory
from registry.support.names.addresses import is_loopback
from registry.wire.saved_logins import VERSION, Login, LoginFile

# Beyond this number of saved logins, the oldest is dropped.
MAX_LOGINS = 100
# How long to pause after a login could not be renewed because the issuer was
# unreachable.
RETRY_S = 30.0
LOCK_WAIT_S = 4 * provider.TIMEOUT_S


class LoginExpired(ConnectionError):
    """The login has expired. Live views treat this like a lost connection."""

    def __init__(self, failure: CommandFailed) -> None:
        super().__init__(failure.message)
        self.failure = failure


def file() -> Path:
    """Return the path of the logins file. Raises WrongSetting.

    It is in a subfolder, as the state directory itself may hold a replica's data.
    """
    try:
        return state_directory(os.environ) / "login" / "logins.json"
    except ValueError:
        raise WrongSetting("set HOME, as logins are saved below it") from None


def read() -> list[Login]:
    """Return the saved logins.

    A damaged file counts as empty. The next login replaces it.
    """
    try:
        with file().open("rb") as source:
            # Ignore a file that belongs to another user: under sudo, HOME may still be
            # the original user's.
            if os.fstat(source.fileno()).st_uid == os.geteuid():
                stored = msgspec.json.decode(source.read(), type=LoginFile)
                return stored.logins if stored.version == VERSION else []
    except OSError, msgspec.DecodeError, WrongSetting:
        pass
    return []


@contextmanager
def changing() -> Iterator[list[Login]]:
    """Lock the file, yield the logins, and save the changed list. Raises Unavailable.

    Other commands wait for the lock, so that they never use the same refresh token.
    Many issuers end a login whose refresh token is used twice.
    """
    path = file()
    try:
        path.parent.mkdir(0o700, parents=True, exist_ok=True)
        with path.with_suffix(".lock").open("ab") as lock:
            _acquire(lock.fileno())
            logins = read()
            # Create the new file before yielding, so that a read-only folder makes us
            # fail early. Otherwise the caller could spend its refresh token on new
            # tokens that we then cannot save.
            path.with_suffix(".new").unlink(missing_ok=True)
            with open(path.with_suffix(".new"), "xb", opener=_privately) as new:
                yield logins
                new.write(msgspec.json.encode(LoginFile(VERSION, logins[-MAX_LOGINS:])))
            os.replace(new.name, path)
    except OSError as error:
        raise Unavailable(f"{path} cannot be written: {error.strerror}") from None


def _privately(name: str, flags: int) -> int:
    return os.open(name, flags, 0o600)


def _acquire(descriptor: int) -> None:
    until_s = time.monotonic() + LOCK_WAIT_S
    while time.monotonic() < until_s:
        with suppress(BlockingIOError):
            return fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        time.sleep(0.05)
    raise Unavailable(f"another command keeps {file()} locked")


class LoginInUse:
    """The login that one command uses. Any thread may call ``header``."""

    def __init__(self, login: Login, cluster_at: Callable[[str], str]) -> None:
        """Wrap a saved login.

        ``cluster_at(url)`` says which cluster the replica at that URL belongs to. It
        returns the value that the replica reports in ``LoginOptions.cluster``.
        """
        self._login, self._cluster_at = login, cluster_at
        self._lock = Lock()
        self._retry_s = -inf
        # Called with the reason when the login expires. Without this callback, a live
        # view would not show that reason.
        self.on_expiry: Callable[[str], object] = lambda _: None
        self._trouble = "it cannot be renewed"
        # True once we have found a replica of another cluster at one of the login's own
        # addresses. From then on, we send the login to no replica at all. The reason is
        # that we may have learned further addresses from that replica, and those belong
        # to the other cluster, too.
        self._is_elsewhere = False

    def header(self, url: str) -> dict[str, str]:
        """Return the Authorization header for the replica at ``url``.

        Return {} if that replica belongs to another cluster. Raises OSError or
        LoginExpired.
        """
        is_ambiguous = is_loopback(urlsplit(url).hostname or "")
        if is_ambiguous and self._cluster_at(url) != self._login.cluster:
            self._is_elsewhere |= url in self._login.urls
            return {}
        if self._is_elsewhere:
            return {}
        with self._lock:
            if self._login.is_due() and time.monotonic() >= self._retry_s:
                self._renew()
            if not self._login.has_expired():
                return {"Authorization": f"Bearer {self._login.tokens.id_token}"}
            why = f"your login has expired, and {self._trouble}"
            failure = (
                Unavailable(f"{why}; try later, or use a token")
                if self._login.tokens.refresh_token
                else CommandFailed(f"{why}; run {to_copy('login')}")
            )
            self.on_expiry(failure.message)
            raise LoginExpired(failure)

    def _renew(self) -> None:
        try:
            with changing() as logins:
                self._login = self._renewed_in(logins)
        except Unavailable as error:
            self._trouble, self._retry_s = error.message, time.monotonic() + RETRY_S

    def _renewed_in(self, logins: list[Login]) -> Login:
        """Renew our login in the saved list, and return the result.

        Another command may have renewed, replaced or ended the login meanwhile.
        """
        own = self._login
        ended = replace(own, tokens=replace(own.tokens, refresh_token=""))
        for place, login in enumerate(logins):
            if replace(login, tokens=own.tokens) != own:
                continue
            if login.is_due():
                client_id = login.issuer.client_id
                try:
                    tokens = provider.renew(login.provider, client_id, login.tokens)
                except Unavailable:
                    raise
                except CommandFailed as error:
                    self._trouble, tokens = error.message, ended.tokens
                logins[place] = replace(login, tokens=tokens)
            return logins[place]
        return ended


def find(urls: Sequence[str]) -> Login | None:
    """Return the saved login whose addresses include all of ``urls``, or None."""
    return next((login for login in read() if set(urls) <= set(login.urls)), None)
