"""Reads the login for SAP HANA from a service key or a mounted binding of SAP BTP.

SAP's tools wrap the same fields in many ways: in `credentials`, in `uaa`, in a list of
bindings, or as a folder with a file for each field. So we search the whole structure
for the one object that holds a login, and ignore everything else.
"""

import os
import re
from contextlib import suppress
from dataclasses import dataclass
from itertools import islice
from pathlib import Path

from registry.config.files import read_text
from registry.config.hana import is_refused_plaintext, transport_of
from registry.config.settings import HanaConfig
from registry.support.parsing.text_files import parse_json
from registry.support.wording.redaction import redact_path

MAX_FILES = 100
XSUAA_TOKEN_PATH = "/oauth/token"
# `cf service-key` prints this line before the service key.
_GREETING = re.compile(r"\AGetting key .*")
# We check the token server's URL with this pattern before we pass it to Python's URL
# parser. That parser's error messages would quote the invalid text, which may contain a
# secret.
_URL = re.compile(
    r"https?://([\w.-]+|\[[0-9A-Fa-f:]+\])(:\d{1,5})?(/[!-~]*)?", re.ASCII
)


@dataclass(frozen=True, slots=True, repr=False)
class Login:
    """A user with a password. If ``token_url`` is set, an OAuth client instead."""

    name: str
    secret: str
    token_url: str = ""
    # The client's certificates and private key as PEM, instead of a secret.
    identity: str = ""


def read_login(hana: HanaConfig) -> Login:
    """Return the login in the file or folder.

    Raises ValueError, whose message never contains a secret.
    """
    name = hana.service_key_file
    if redact_path(name) != name and not os.path.lexists(name):
        raise ValueError(
            "HANA_SERVICE_KEY_FILE names no file. It takes a path, not the key itself"
        )
    try:
        login = _only_login(_read(Path(name)))
        if login.token_url:
            _check_token_url(login.token_url, hana)
    except (OSError, ValueError) as error:
        reason = error.strerror if isinstance(error, OSError) else error
        raise ValueError(f"the service key {name}: {reason}") from None
    return login


def _read(path: Path) -> object:
    if not path.is_dir():
        return parse_json(_GREETING.sub("", read_text(path)))
    entries = list(islice(path.iterdir(), MAX_FILES + 1))
    if len(entries) > MAX_FILES:
        raise ValueError(f"has more than {MAX_FILES} files: name the binding's folder")
    # Skip names that begin with a dot: Kubernetes and editors use them for their own
    # files.
    files = (file for file in entries if file.is_file() and file.name[0] != ".")
    return {file.name: _read_field(file) for file in files}


def _read_field(file: Path) -> object:
    """Return the text of a binding's file, or the JSON object in it."""
    try:
        text = _GREETING.sub("", read_text(file)).strip("\n")
        if file.suffix == ".json":
            return parse_json(text)
    except ValueError as error:
        raise ValueError(f"{file.name} {error}") from None
    # Ignore a parse error, as a password may also begin with a brace.
    with suppress(ValueError):
        if text.startswith("{"):
            return parse_json(text)
    return text


def _only_login(tree: object) -> Login:
    found, unseen = set(), [tree]
    while unseen:
        match unseen.pop():
            case dict(fields) if login := _login_in(fields):
                found.add(login)
            case dict(fields):
                unseen += fields.values()
            case list(items):
                unseen += items
    if not found:
        raise ValueError("has neither a clientid, nor a username with a password")
    if len(found) > 1:
        raise ValueError(f"holds {len(found)} different logins: keep one")
    return found.pop()


def _login_in(fields: dict[str, object]) -> Login | None:
    # Normalize the field names, as SAP's services spell them in several ways: clientid,
    # clientId and client_id.
    texts = {
        name.lower().replace("_", ""): value
        for name, value in fields.items()
        if isinstance(value, str) and value
    }
    if "clientid" in texts:
        return _client_in(texts)
    user = texts.get("username") or texts.get("user")
    return Login(user, texts["password"]) if user and "password" in texts else None


def _client_in(texts: dict[str, str]) -> Login:
    secret, identity, server = texts.get("clientsecret", ""), "", "url"
    if not secret:
        if not texts.keys() >= {"certificate", "key"}:
            raise ValueError("needs a clientsecret, or a certificate and its key")
        identity, server = f"{texts['certificate']}\n{texts['key']}\n", "certurl"
    if not texts.keys() & {"tokenurl", server}:
        raise ValueError(f"names no token server: it needs a {server} or a tokenurl")
    # If a service key has a `tokenurl`, its `url` points to some other API. We must not
    # send the secret to that API.
    url = texts.get("tokenurl") or texts[server].strip().rstrip("/") + XSUAA_TOKEN_PATH
    return Login(texts["clientid"].strip(), secret, url.strip(), identity)


def _check_token_url(url: str, hana: HanaConfig) -> None:
    if transport_of(hana) != "odata":
        raise ValueError("is for OAuth, but SQL needs a username with a password")
    if not _URL.fullmatch(url):
        raise ValueError("its token server must be a URL such as https://HOST")
    if is_refused_plaintext(url, hana):
        raise ValueError(
            "its token server's URL begins with http://, so the secret would be sent"
            " unencrypted: use https://, or set HANA_ALLOW_PLAINTEXT=1"
        )
