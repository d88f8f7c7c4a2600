"""Finds the client's token, and decides which replicas get it.

The command line needs this module for every request that it sends, so the module does
not import aiohttp.
"""

import os
import time
from base64 import b64encode
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import lru_cache
from pathlib import Path
from typing import Self
from urllib.parse import unquote, urlsplit

from registry.client import file_options
from registry.support.parsing.text_files import decode
from registry.support.wording.redaction import redact_path

# The most bytes that are read from a token file. Such a file holds only one token and
# white space, so a larger file is not a token file.
MAX_FILE_BYTES = 16 * 1024
# When a token's secret is rotated, the new secret may reach the token file only after
# the old one has expired. This is how long the client waits for the new secret.
NEW_SECRET_S = 10.0
TOKEN_SETTING = "SERVICE_REGISTRY_TOKEN"
FILE_SETTING = "SERVICE_REGISTRY_TOKEN_FILE"
# Through standard input, a token can be passed into a container without creating a file
# there, and without showing the token in the process list.
_STDIN = "/dev/stdin"
# The path prefixes of the pipes that shells create for process substitution, `<(...)`.
# Such a pipe is empty after the first read.
_DESCRIPTORS = ("/dev/fd/", "/proc/self/fd/")
_SAFE = "https:"
_PREFIX = "srt_"
# Messages redact a file name that has at least this many characters, because it may be
# a token that was given by mistake.
LONG_CHARS = 24
# Quotes that env files may leave around a token. Tokens never contain these characters.
_QUOTES = "\"'\u201c\u201d"

# A stack of functions, of which only the last is used. Each takes a replica's address,
# and returns the Authorization header of the user's saved login for that address.
_saved_logins: list[Callable[[str], dict[str, str]]] = []


@contextmanager
def saved_login(header_for: Callable[[str], dict[str, str]]) -> Iterator[None]:
    """Let clients created in this block use a saved login if they have no token.

    Only the command line calls this. A client in a user's program never uses a saved
    login.
    """
    _saved_logins.append(header_for)
    try:
        yield
    finally:
        _saved_logins.pop()


def authorization(token: str = "") -> dict[str, str]:
    """Return the header with the token; empty if there is no token.

    The token is the argument, else the value of ``SERVICE_REGISTRY_TOKEN``, else the
    content of the file that ``SERVICE_REGISTRY_TOKEN_FILE`` names. A command's
    ``--token-file`` takes precedence over both variables. Raises ValueError if the
    token cannot be used.
    """
    if token:
        return _header(token, "the token")
    if file := file_options.given(FILE_SETTING):
        return header_from(file, file_options.source(FILE_SETTING))
    if given := os.environ.get(TOKEN_SETTING, ""):
        if not given.startswith(_PREFIX) and os.path.isfile(given):
            raise ValueError(
                f"{TOKEN_SETTING} is the name of a file: use {FILE_SETTING} for it"
            )
        return _header(given, TOKEN_SETTING)
    if name := os.environ.get(FILE_SETTING, ""):
        return header_from(name, FILE_SETTING)
    return {}


def is_from_descriptor() -> bool:
    """True if the token "file" is one of this process's file descriptors.

    Examples are ``/dev/stdin`` and ``/dev/fd/63``. Other processes cannot read the
    token through such a path.
    """
    file = file_options.given(FILE_SETTING) or os.environ.get(FILE_SETTING, "")
    return file_name(file).startswith((_STDIN, *_DESCRIPTORS))


def header_from(file: str, setting: str) -> dict[str, str]:
    """Return the Authorization header for the token in ``file``.

    ``setting`` names the source of the path in error messages. Raises ValueError.
    """
    return _header(_text(file, setting), f"{setting}: {file}")


class Authorization:
    """Provides the Authorization header for requests to the replicas at ``urls``.

    The token file is read for each request, so that the token can be replaced while the
    service runs.

    If any address is https, the token is not sent over http, except to addresses that
    got the token before the https address was added. This rule protects a client that
    lists both kinds of address while it migrates from http to https. Otherwise an
    attacker could block https to make the client send its token in plain text.
    """

    def __init__(
        self, urls: Sequence[str], token: str = "", former: Self | None = None
    ) -> None:
        """Read the token now, so that a mistake shows early. Raises ValueError.

        ``former`` is the Authorization that this one replaces, if any. If the token
        cannot be read, the last token of ``former`` is used instead of raising.
        """
        logins = dict(map(without_login, urls))
        # The addresses without user and password, so that messages can show them
        # safely.
        self.urls = list(logins)
        self._logins = {url: header for url, header in logins.items() if header}
        self._token = token
        self._saved_login = _saved_logins[-1] if _saved_logins else None
        try:
            self._last: dict[str, str] = authorization(token)
        except ValueError:
            if former is None:
                raise
            self._last = former._last
        self._is_for_https = any(url.lower().startswith(_SAFE) for url in urls)
        # The http addresses that were configured at the start. They have already
        # received the token, so withholding it would protect nothing. They therefore
        # keep getting it even if an https address is added later.
        plain = () if self._is_for_https else tuple(self.urls)
        self._first_plain: tuple[str, ...] = former._first_plain if former else plain

    @property
    def has_token(self) -> bool:
        """True if the client has found a token, or has a saved login."""
        return bool(self._last or self._saved_login)

    @property
    def has_login(self) -> bool:
        """True if an address has a user and password."""
        return bool(self._logins)

    def is_withheld_from(self, url: str) -> bool:
        """True if there is a token, but it must not be sent to this http address."""
        is_safe = url.lower().startswith(_SAFE) or url in self._logins
        is_safe = is_safe or url in self._first_plain
        return self._is_for_https and not is_safe and self.has_token

    def header(self, url: str) -> dict[str, str]:
        """Return the header for a request to this address; it can be empty."""
        if url in self._logins:
            return self._logins[url]
        if self.is_withheld_from(url):
            return {}
        # If the token file cannot be read, for example while it is being replaced, use
        # the last token.
        with suppress(ValueError):
            self._last = authorization(self._token) or self._last
        return self._last or (self._saved_login(url) if self._saved_login else {})


class Rotation:
    """Decides whether to retry a request whose token was refused.

    A token can be rotated: it gets a new secret, and the old secret expires. Two things
    can then cause a refusal:

    - A blocking request still carries the old secret. The replica refuses the request
      as soon as that secret expires, even if the token file already has the new one.
    - The new secret reaches the token file a little after the old one has expired.

    In both cases a retry can succeed, so refused requests are retried for a short grace
    period.
    """

    def __init__(self) -> None:
        # The end of the grace period; None while the token works. A token that has
        # never worked gets no grace period.
        self._until_s: float | None = 0.0

    def accepted(self) -> None:
        """Record that a replica has accepted the token."""
        self._until_s = None

    def may_be_under_way(self) -> bool:
        """True if a request should be retried after its token was refused as unknown.

        A retry is made only during the grace period, and only if the token comes from a
        file.
        """
        if self._until_s is None:
            self._until_s = time.monotonic() + NEW_SECRET_S
        is_from_file = file_options.given(FILE_SETTING) or (
            os.environ.get(FILE_SETTING) and not os.environ.get(TOKEN_SETTING)
        )
        return bool(is_from_file) and time.monotonic() < self._until_s


def without_login(url: str) -> tuple[str, dict[str, str]]:
    """Return the URL without its login, and a header that carries the login.

    >>> without_login("http://me:pass%20word@h:8100")
    ('http://h:8100', {'Authorization': 'Basic bWU6cGFzcyB3b3Jk'})
    """
    parts = urlsplit(url)
    login, at, host = parts.netloc.rpartition("@")
    if not at:
        return url, {}
    user, _, password = login.partition(":")
    encoded = b64encode(f"{unquote(user)}:{unquote(password)}".encode()).decode()
    return parts._replace(netloc=host).geturl(), {"Authorization": f"Basic {encoded}"}


def file_name(setting: str) -> str:
    """Return the path in a setting, with quotes removed and ``~`` expanded."""
    name = setting.strip().strip(_QUOTES)
    with suppress(RuntimeError):  # Raised if the home directory cannot be found.
        return name and str(Path(name).expanduser())
    return name


def shown_name(name: str) -> str:
    """Return a file name for a message; redact it if it may really be a secret.

    Any long name counts as a possible secret, because the tokens of other software,
    such as a proxy, have no known prefix.
    """
    return name if len(name) < LONG_CHARS else redact_path(name)


def _text(name: str, setting: str) -> str:
    name = file_name(name)
    if name.startswith(_PREFIX):
        advice = f": use {TOKEN_SETTING} for it" if setting == FILE_SETTING else ""
        raise ValueError(f"{setting} holds a token instead of a file name{advice}")
    try:
        if name == _STDIN:
            return decode(_standard_input())
        if name.startswith(_DESCRIPTORS) and is_pipe(name):
            return decode(_piped(name))
        with Path(name).open("rb") as file:
            return decode(file.read(MAX_FILE_BYTES))
    except ValueError as error:
        # It is safe to show this error: it names a position in the file, but quotes
        # none of the file's content.
        raise ValueError(f"{setting}: {name}: {error}") from None
    except OSError as error:
        raise ValueError(
            f"{setting}: {shown_name(name)} cannot be read: {error.strerror}"
        ) from None


@lru_cache(1)
def _standard_input() -> bytes:
    """Return the content of standard input.

    The result is cached, because a pipe is empty after the first read. We read
    descriptor 0 instead of opening ``/dev/stdin``, because that file may belong to
    another user.
    """
    with open(0, "rb", closefd=False) as file:
        return file.read(MAX_FILE_BYTES)


def is_pipe(name: str) -> bool:
    """True if the file is a pipe, such as ``<(...)``, and can be read only once."""
    try:
        return Path(name).is_fifo()
    except OSError:
        return False


@lru_cache(4)
def _piped(name: str) -> bytes:
    with Path(name).open("rb") as file:
        return file.read(MAX_FILE_BYTES)


def _header(text: str, where: str) -> dict[str, str]:
    """Return the Authorization header for the token in ``text``.

    The error messages never quote ``text``, because errors end up in logs.
    """
    words = text.split()
    if len(words) == 2 and words[0].lower().rstrip(":") == "bearer":
        del words[0]
    words = [word.strip(_QUOTES) for word in words]
    if not any(words):
        raise ValueError(f"{where} is empty")
    if "[[token]]" in words:
        raise ValueError(
            f"{where} is the server's token file, which holds only hashes: a client"
            " needs the token that `registry token create` printed"
        )
    if len(words) > 1 or not (words[0].isascii() and words[0].isprintable()):
        raise ValueError(f"{where} must contain exactly one token")
    return {"Authorization": f"Bearer {words[0]}"}
