"""The source of `registry import` as the user names it: its address, and credentials.

This module does not import aiohttp.
"""

import os
import re
from base64 import b64encode
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import urlsplit

from registry.client.credentials import MAX_FILE_BYTES
from registry.support.parsing.text_files import decode
from registry.sync.errors import UnusableSetting

EARLIER, EUREKA, CONSUL = "earlier", "eureka", "consul"
# Consul's own commands read the same settings.
TOKEN_SETTING, TOKEN_FILE_SETTING = "CONSUL_HTTP_TOKEN", "CONSUL_HTTP_TOKEN_FILE"
SAME_CLUSTER = "both are the same registry; --url names this one"

API_PATHS = {
    EUREKA: re.compile(r"/eureka(/v2)?(/apps)?$"),
    CONSUL: re.compile(r"/v1$|/ui$"),
}


@dataclass(frozen=True, slots=True)
class Source:
    """The registry that services move away from."""

    # The source's URL, without a login and without a trailing slash.
    url: str
    # Empty if the kind must be detected from the source's responses.
    kind: str
    # "user:password", as in the URL but without escapes.
    login: str = field(default="", repr=False)
    # How many more Eureka servers the user has named. The import does not query them.
    peers: int = 0

    @property
    def name(self) -> str:
        """The source's name, as it is written into the metadata of its copies."""
        return urlsplit(self.url).netloc

    @property
    def root(self) -> str:
        """The URL without the path of an API."""
        ending = API_PATHS.get(self.kind)
        if ending is None:
            return self.url
        return self.url[: start_of_api_path(ending, self.url)]


def start_of_api_path(ending: re.Pattern[str], url: str) -> int:
    """Return where an API's path begins in a URL, or else the URL's length.

    Only the path is searched, because a host may also be called "eureka".
    """
    found = ending.search(url, len(url) - len(urlsplit(url).path))
    return len(url) if found is None else found.start()


class Login:
    """The login for Eureka: "user:password", or empty."""

    def __init__(self, login: str) -> None:
        self._basic = b64encode(login.encode()).decode()
        # Secrets to redact from messages. The last is the password.
        self.secrets = [self._basic, login.partition(":")[2]]

    def header(self) -> dict[str, str]:
        """Return the header for a request; it can be empty."""
        return {"Authorization": f"Basic {self._basic}"} if self._basic else {}


class ConsulToken:
    """The token for Consul. The token file may change, so each request rereads it."""

    def __init__(self) -> None:
        """Raises UnusableSetting."""
        # As in Consul's own commands, the token file takes precedence over the token
        # variable.
        self._file = os.environ.get(TOKEN_FILE_SETTING, "")
        self.text = self._read()
        # Secrets to redact from messages. The last is the current token.
        self.secrets = [self.text]

    def header(self) -> dict[str, str]:
        """Return the header for a request; it can be empty."""
        if self._file and Path(self._file).is_file():
            # Keep the old token while the file is being replaced.
            with suppress(UnusableSetting):
                self.text = self._read()
            if self.text != self.secrets[-1]:
                self.secrets[:] = [self.secrets[-1], self.text]
        return {"X-Consul-Token": self.text} if self.text else {}

    def _read(self) -> str:
        setting = TOKEN_FILE_SETTING if self._file else TOKEN_SETTING
        try:
            text = self._content() if self._file else os.environ.get(setting, "")
        except OSError as error:
            # Do not show the file's name: the user may have put the token itself into
            # the environment variable that should name the file.
            detail = f"{setting} cannot be read: {error.strerror}"
            raise UnusableSetting(detail) from None
        except ValueError as error:
            raise UnusableSetting(f"{setting}: {error}") from None
        text = text.strip().strip("\"'")
        if not re.fullmatch("[!-~]+" if self._file else "[!-~]*", text):
            raise UnusableSetting(f"{setting} contains something else than one token")
        return text

    def _content(self) -> str:
        with Path(self._file).expanduser().open("rb") as file:
            return decode(file.read(MAX_FILE_BYTES))
