"""The source of `registry import` as the user names it: its address, and credentials.

This module does not import aiohttp.
"""

import os
import re
import ssl
from base64 import b64encode
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from urllib.parse import unquote, urlsplit

from registry import client_tls
from registry.client.authorities import trusting
from registry.client.credentials import MAX_FILE_BYTES
from registry.commands.failures import WrongSetting
from registry.commands.replicas import parse_urls
from registry.texts.text_files import decode

EARLIER, EUREKA, CONSUL = "earlier", "eureka", "consul"
ARGUMENT = "EARLIER_URL"
# Consul's own commands read the same settings.
TOKEN_SETTING, TOKEN_FILE_SETTING = "CONSUL_HTTP_TOKEN", "CONSUL_HTTP_TOKEN_FILE"
SAME_CLUSTER = "both are the same registry; --url names this one"

_LOGIN = re.compile(r"(?P<scheme>https?://)?(?P<login>[^/]*)@(?P<rest>[^@]*)")
# A password may have a comma, too.
_NEXT_URL = re.compile(r"\s*,\s*(?=https?://|$)")
_CONSULS_PAGE = re.compile(r"/ui/(#|[^/@]+/(services|nodes|overview)\b)[^@]*$")
_ENDINGS = {
    EUREKA: re.compile(r"/eureka(/v2)?(/apps)?$"),
    CONSUL: re.compile(r"/v1$|/ui$"),
}


@dataclass(frozen=True, slots=True)
class Source:
    """The registry that services move away from."""

    # Without a login, and without a slash at its end.
    url: str
    # Empty if only its answers can tell.
    kind: str
    # "user:password", as in the URL but without escapes.
    login: str = field(default="", repr=False)
    # How many more Eureka servers the user has named. They are not asked.
    peers: int = 0

    @property
    def name(self) -> str:
        """The source's name in the marks of copies."""
        return urlsplit(self.url).netloc

    @property
    def root(self) -> str:
        """The URL without the path of an API."""
        ending = _ENDINGS.get(self.kind)
        return self.url if ending is None else self.url[: _start(ending, self.url)]


def parse_source(text: str, kind: str) -> Source:
    """Read the argument; ``kind`` is from --from, or empty. Raises WrongSetting.

    From a list of Eureka's servers, as in `defaultZone`, the first is taken. Peers
    differ in their times of registration, so switching would look like a restart.
    """
    first, *others = _NEXT_URL.split(text)
    if others and kind in ("", EUREKA):
        source = _parse_one(first, kind)
        if source.kind == EUREKA:
            return replace(source, peers=sum(map(bool, others)))
    return _parse_one(text, kind)


def _parse_one(text: str, kind: str) -> Source:
    if kind in ("", CONSUL) and _CONSULS_PAGE.search(text):
        # The page may show another datacenter than that of its server.
        raise WrongSetting(
            f"{ARGUMENT} is a page of Consul's dashboard: name an agent of that"
            " datacenter, without /ui and what follows"
        )
    login, address = "", text
    if kind != EARLIER and (found := _LOGIN.fullmatch(text.strip())):
        login, address = found["login"], (found["scheme"] or "") + found["rest"]
    elif kind != EARLIER and "@" in text and (kind or "/eureka" in text):
        raise WrongSetting(
            f"{ARGUMENT}: name one address, and write a slash in its password as %2F"
        )
    if "://" not in address and any(
        ending.search(address.rstrip("/")) for ending in _ENDINGS.values()
    ):
        address = f"http://{address}"
    urls = parse_urls(address, ARGUMENT)
    if len(urls) != 1:
        raise WrongSetting("name one address of the source")
    url = urls[0].rstrip("/") if kind != EARLIER else urls[0]
    named = (k for k, ending in _ENDINGS.items() if _start(ending, url) < len(url))
    kind = kind or next(named, "")
    user, _, password = login.partition(":")
    return Source(url, kind, login and f"{unquote(user)}:{unquote(password)}")


def _start(ending: re.Pattern[str], url: str) -> int:
    """Return where the path of an API begins; a host may be called eureka, too."""
    found = ending.search(url, len(url) - len(urlsplit(url).path))
    return len(url) if found is None else found.start()


class Login:
    """The login for Eureka: "user:password", or empty."""

    def __init__(self, login: str) -> None:
        self._basic = b64encode(login.encode()).decode()
        # No message may show these. The last is the password.
        self.secrets = [self._basic, login.partition(":")[2]]

    def header(self) -> dict[str, str]:
        """Return the header for a request; it can be empty."""
        return {"Authorization": f"Basic {self._basic}"} if self._basic else {}


class ConsulToken:
    """The token for Consul. Its file is read for each request, as it may change."""

    def __init__(self) -> None:
        """Raises WrongSetting."""
        # As for Consul's own commands, the file comes first.
        self._file = os.environ.get(TOKEN_FILE_SETTING, "")
        self.text = self._read()
        # No message may show these. The last is the current token.
        self.secrets = [self.text]

    def header(self) -> dict[str, str]:
        """Return the header for a request; it can be empty."""
        if self._file and Path(self._file).is_file():
            with suppress(WrongSetting):  # The file is being replaced.
                self.text = self._read()
            if self.text != self.secrets[-1]:
                self.secrets[:] = [self.secrets[-1], self.text]
        return {"X-Consul-Token": self.text} if self.text else {}

    def _read(self) -> str:
        setting = TOKEN_FILE_SETTING if self._file else TOKEN_SETTING
        try:
            text = self._content() if self._file else os.environ.get(setting, "")
        except OSError as error:  # Hide the file's name, which may be the token.
            raise WrongSetting(f"{setting} cannot be read: {error.strerror}") from None
        except ValueError as error:
            raise WrongSetting(f"{setting}: {error}") from None
        text = text.strip().strip("\"'")
        if not re.fullmatch("[!-~]+" if self._file else "[!-~]*", text):
            raise WrongSetting(f"{setting} contains something else than one token")
        return text

    def _content(self) -> str:
        with Path(self._file).expanduser().open("rb") as file:
            return decode(file.read(MAX_FILE_BYTES))


def authorities(file: str) -> ssl.SSLContext:
    """Return how to verify the source. Raises WrongSetting."""
    if not file:
        return client_tls.system_https()
    try:
        return trusting(file)
    except ValueError as error:
        raise WrongSetting(f"--ca-file {file}: {error}") from None
