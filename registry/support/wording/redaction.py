"""Hides secrets in text for people: log lines, errors, shown settings.

Messages from other software often echo their input, and users type passwords into
addresses. So every text passes through here before it is shown, wherever it comes from.
Redaction must take linear time, because some texts come from clients.
"""

import os
import re
from urllib.parse import unquote

HIDDEN = "(hidden)"

# The usual names of secrets. They also match at the end of longer names, such as
# sap-password.
_NAMES = (
    "password|passwd|pwd|secret|token|api[_-]?key|access[_-]?key|signature|credentials?"
)
_SECRET_NAME = re.compile(rf"(?i:{_NAMES})\Z")
# A word with an @, as in http://user:password@host.
_WITH_LOGIN = re.compile(r"(?<![^\s\"'<>])[^\s\"'<>]*@[^\s\"'<>]*")
# Matches a host followed by a path. An @ after that is part of the path, and does not
# mark the end of a login.
_HOST_AND_PATH = re.compile(r"[^/@:]*(:\d{1,5})?/")
# Matches the scheme at the beginning of an address, even if a slash is missing.
_SCHEME = re.compile(r"(\b[A-Za-z][A-Za-z0-9+.-]*:/+)")
# Matches what looks like host:port, except that the part after the colon is not a port
# number. Such a text may really be a user name and a truncated password.
_NO_PORT = re.compile(r"([^/?#:\s\[\]]+:)(?!\d{1,5}(?:[/?#\s,;\"']|\Z))[^/?#\s,;]+")
_SECRETS = re.compile(
    # The alternatives, in order: client tokens and Raft keys; Authorization values
    # (only if longer than any ordinary word); assignments such as password=…; JWTs;
    # private keys.
    r"(?:(srt_|srk1:)[\w-]{8,}"
    r"|(\b(?i:Bearer|Basic) )[^\s\"',]{16,}"
    rf"|((?i:{_NAMES})=)[^\s&\"';,]+"
    r"|(?<![\w-])(eyJ)[\w-]{8,}\.[\w.-]{8,}"
    r"|(-----BEGIN [A-Z ]{0,20}PRIVATE KEY-----)[^\"']+)"
)
_PATH = re.compile("/(?!/)")
# Matches the user and password of a URL. They normally end before the first "/" of the
# path, but a password may itself contain a character such as "/".
_URL_LOGIN = re.compile(
    r"\A(\s*(?:[A-Za-z][A-Za-z0-9+.-]*:)?/+)?+(?:[^/?#]*|[^/?#\[:]*:(?!\d+[/?#]).*)@",
    re.DOTALL,
)
_PARAMETER = re.compile(r"[?&;#][^?&;#=]*=[^&#]+")
# Matches each parameter name, even inside another parameter's value, such as `key` in
# a=1;key=2.
_PARAMETER_NAME = re.compile(r"[?&;#]([^?&;#=]*)=(?!\Z)")
# Short names that also indicate a secret, but only as the name of a URL parameter.
_SECRET_PARAMETER = re.compile(
    r"(?:\A|[_.-])(?i:key|auth|authorization|pass|pw|sig|jwt)\Z|[a-z]Key\Z"
)
# Parameter names that end in "key" but hold harmless identifiers, such as sortKey. Any
# other parameter whose name ends in "key" may hold a secret.
_NAMING_KEY = re.compile(
    r"(?i)(?:\A|\.)(?:board|bucket|build|business|cache|category|component|config"
    r"|correlation|country|dashboard|definition|entity|feature|field|filter|flag|foreign"
    r"|group|i18n|idempotency|index|issue|item|job|label|lang|language|locale|lookup|menu"
    r"|message|metric|module|object|order|org|organization|page|partition|plan|plugin"
    r"|process|project|property|public|range|region|repo|repository|route|routing|row"
    r"|search|shard|sort|space|tab|tag|template|tenant|theme|topic|view)[_.-]?key\Z"
)
# Matches "(hidden)" in a URL, also with encoded brackets. Directly after a slash,
# "(hidden)" matches only if an @ follows, because a path may really have a folder of
# this name.
_MARK = re.compile(r"(?<!/)(?:\(|%28)hidden(?:\)|%29)|(?:\(|%28)hidden(?:\)|%29)(?=@)")
# A quick test for signs of a secret. Most texts have none, and need no full search.
_SIGN = re.compile("=|srt_|srk1:|eyJ|earer |asic |-----BEGIN ")
# Matches the names of headers that may hold secrets. Each vendor has its own such
# headers, so a part of the name is enough for a match.
_SECRET_HEADER = re.compile(
    "auth|bearer|cookie|cred|hmac|jwt|key|pass|pwd|secret|session|sig|token", re.I
)


def redact(text: str) -> str:
    """Return the text without the secrets that can be recognized.

    >>> redact("http://me:hunter2@registry:8100: nothing listens there")
    'http://(hidden)@registry:8100: nothing listens there'
    >>> redact("srt_0123456789abcdef is not a digest")
    'srt_(hidden) is not a digest'
    """
    if "@" in text:
        text = _WITH_LOGIN.sub(_without_login, text)
    if _SIGN.search(text):
        text = _SECRETS.sub(rf"\1\2\3\4\5{HIDDEN}", text)
    return text


def redact_address(text: str) -> str:
    """Redact a text that should be an address or a list of them, even if malformed.

    ``redact`` assumes that a blank, a quote or a slash ends a login, but passwords can
    contain these characters. Here, everything in front of an address's last @ counts as
    its login.

    >>> redact_address("https://me:hunter 2/'@host:443/logs")
    'https://(hidden)@host:443/logs'
    >>> redact_address("https://me:hunter2")
    'https://me:(hidden)'
    """
    first, *others = _SCHEME.split(text)
    parts = [_hide_before_last_at(first)]
    for scheme, address in zip(others[::2], others[1::2], strict=True):
        shown = _hide_before_last_at(address)
        if shown == address:
            shown = _NO_PORT.sub(rf"\1{HIDDEN}", address, count=1)
        parts += [scheme, shown]
    return redact("".join(parts))


def redact_url(url: str) -> str:
    """Return one URL or path without its login and its secret parameters.

    The rest stays as it is, because programs use the result.

    >>> redact_url("http://me:hunter2@shop/health?full=1&api_key=k")
    'http://(hidden)@shop/health?full=1&api_key=(hidden)'
    """
    if "@" in url and not _PATH.match(url):
        url = _URL_LOGIN.sub(rf"\1{HIDDEN}@", url)
    return _PARAMETER.sub(_without_secret, url) if "=" in url else url


def _without_secret(parameter: re.Match[str]) -> str:
    for found in _PARAMETER_NAME.finditer(parameter[0]):
        name = unquote(found[1])
        if is_secret_name(name) or (
            _SECRET_PARAMETER.search(name) and not _NAMING_KEY.search(name)
        ):
            return redact(parameter[0][: found.end()]) + HIDDEN
    return redact(parameter[0])


def redact_query(url: str) -> str:
    """Return one URL without its login and without any part of its query.

    >>> redact_query("http://shop/health?full=1")
    'http://shop/health?(hidden)'
    """
    url, mark, _ = url.partition("?")
    return redact(url) + (mark and f"?{HIDDEN}")


def has_hidden(url: str) -> bool:
    """True if a URL was copied from a response that had redacted a part of it."""
    return "hidden" in url and _MARK.search(url) is not None


def restored_url(sent: str, stored: str) -> str:
    """Return ``stored`` if ``sent`` is its redacted form, and otherwise ``sent``.

    This preserves the secret when a client reads a URL and writes it back. Only
    redacted forms are compared, so that a client cannot use this to test a guess of the
    secret.

    >>> restored_url("/health?key=(hidden)", "/health?key=db")
    '/health?key=db'
    >>> restored_url("/echo?key=(hidden)", "/health?key=db")
    '/echo?key=(hidden)'
    """
    if not has_hidden(sent) or has_hidden(stored):
        return sent
    shown = redact_url(stored)
    forms = (shown, redact_query(stored), _PARAMETER.sub(_without_any_key, shown))
    return stored if _MARK.sub(HIDDEN, sent) in forms else sent


def _without_any_key(parameter: re.Match[str]) -> str:
    """Hide a URL parameter in the way that replicas of version 0.4.0 do.

    They also hide harmless parameters such as sortKey. ``restored_url`` uses this to
    recognize a URL that such a replica has redacted.
    """
    name = parameter[0].partition("=")[0]
    is_key = _SECRET_PARAMETER.search(unquote(name[1:]))
    return f"{name}={HIDDEN}" if is_key else parameter[0]


def _hide_before_last_at(address: str) -> str:
    login, at, rest = address.rpartition("@")
    # A text with a slash and no colon is a path, not a login.
    is_path = "/" in login and ":" not in login
    return f"{HIDDEN}@{rest}" if at and not is_path else address


def is_secret_name(name: str) -> bool:
    """True if a field with this name probably holds a secret."""
    return _SECRET_NAME.search(name) is not None


def is_secret_header(name: str) -> bool:
    """True if an HTTP header with this name probably holds a secret."""
    return _SECRET_HEADER.search(name) is not None


def redact_path(name: str) -> str:
    """Return the name of a file that was not found, unless it looks like a secret.

    People sometimes paste a secret where its file name belongs. Many secrets contain
    slashes, so a relative name is shown only if its folder exists.

    >>> redact_path("/run/secrets/hana"), redact_path("c2VjcmV0/HVudGVyMg==")
    ('/run/secrets/hana', '(hidden)')
    """
    folder = os.path.dirname(name)
    is_path = name.startswith(("/", "./", "../", "~/")) or os.path.isdir(folder)
    return name if is_path else HIDDEN


def redact_all(value: object) -> object:
    """Return a JSON value without the secrets in its texts."""
    if isinstance(value, str):
        return redact(value)
    if isinstance(value, dict):
        return {key: redact_all(each) for key, each in value.items()}
    if isinstance(value, list | tuple):
        return [redact_all(each) for each in value]
    return value


def _without_login(word: re.Match[str]) -> str:
    first, *others = word[0].split("://")
    if others:
        return "://".join([first, *map(_hide_login, others)])
    # Without a colon before the @, the word is an e-mail address or similar, and has no
    # password.
    return _hide_login(first) if ":" in first.rpartition("@")[0] else first


def _hide_login(address: str) -> str:
    login, at, rest = address.rpartition("@")
    is_hidden = login == HIDDEN or login.endswith(f"/{HIDDEN}")
    if not at or is_hidden or _HOST_AND_PATH.match(login):
        return address
    return f"{HIDDEN}@{rest}"
