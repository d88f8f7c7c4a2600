"""Parses the replicas' addresses, and builds request paths. It does no I/O."""

import re
from collections.abc import Sequence
from urllib.parse import quote, urlencode, urlsplit

from registry.support.wording.redaction import redact_address

DEFAULT_URL = "http://localhost:8100"
URL_SETTING = "SERVICE_REGISTRY_URL"
MAX_REPLICAS = 16
_SCHEMES = ("http", "https")
# The separators and quotes that people and env files leave between and around
# addresses.
_SEPARATORS = re.compile(r"[,;\s\"'\u201c\u201d]+")
# Matches typos such as http:/host and http//host, which would parse as a host named
# http.
_BROKEN_SCHEME = re.compile(r"https?(:?/[^/]|//|:$)", re.IGNORECASE)


def replica_urls(given: str | Sequence[str]) -> list[str]:
    """Return the URL of each replica. Raises ValueError.

    >>> replica_urls("a:8100, https://registry.example.com/prod/")
    ['http://a:8100', 'https://registry.example.com/prod']
    >>> replica_urls("ftp://a")
    Traceback (most recent call last):
    ValueError: 'ftp://a' is not the address of a replica, such as http://host:8100
    """
    texts = [given] if isinstance(given, str) else given
    parts = [part for text in texts for part in _SEPARATORS.split(text) if part]
    urls = list(dict.fromkeys(map(_url, parts)))
    if not 1 <= len(urls) <= MAX_REPLICAS:
        raise ValueError(f"name 1 to {MAX_REPLICAS} replicas, not {len(urls)}")
    return urls


def _url(text: str) -> str:
    url = (text if "://" in text else f"http://{text}").rstrip("/")
    try:
        parts = urlsplit(url)
        is_fine = parts.scheme in _SCHEMES and parts.hostname and parts.port != 0
    except ValueError:
        is_fine = False
    if not is_fine or parts.query or parts.fragment or _BROKEN_SCHEME.match(text):
        raise ValueError(
            f"{redact_address(text)!r} is not the address of a replica, such as"
            " http://host:8100"
        )
    return url


def path_of(*segments: str, **query: object) -> str:
    """Make the path of a request, with every segment and option quoted.

    Options that are None are left out. An option whose value is a tuple appears once
    for each element.
    """
    path = "".join(f"/{quote(segment, safe='')}" for segment in segments)
    given = {name: v for name, v in query.items() if v is not None}
    options = urlencode(given, doseq=True)
    return f"{path}?{options}" if options else path
