"""Finds a service by the name in a URL, where letter case may be lost.

HTTP libraries write host names in lower case, so ``registry://OrderService/`` arrives
as ``orderservice``. Service names are case-sensitive. A registry can have 100,000
names, which it keeps sorted. The registry returns that list in parts (pages), and the
search reads only the pages that can contain a spelling of the name:

    ORDERSERVICE ... OrderService ... oRDERSERVICE ... orderservice
    |<- one page ->|                 |<- one page ->|

Tags follow the name, as in ``registry://db;tag=leader/``. No name has a semicolon. In a
URL, a plain ``@`` separates the user name from the host, so ``shop@west`` is written
``registry://shop%40west/``.
"""

import re
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from urllib.parse import unquote

from registry.client.errors import InvalidRequest
from registry.state.catalog.limits import NAME_PATTERN, NAME_RULE
from registry.support.names.remote_names import SUFFIX_PATTERN, is_remote

# The search for a name's spellings makes at most MAX_PAGES paginated requests, for PAGE
# service names each. It usually needs two: one for the spellings that begin with a
# capital, and one for those that begin with a lower-case letter.
PAGE, MAX_PAGES = 100, 20
_QUOTED = re.compile("%[0-9A-Fa-f]{2}")

# Makes one paginated request for service names. Takes the name after which to start,
# and how many names to read. Returns the names, and whether there are more.
ReadNames = Callable[[str, int], Awaitable[tuple[list[str], bool]]]


@dataclass(frozen=True, slots=True)
class UrlName:
    """The name of a service in a URL."""

    name: str
    # False if an HTTP library may have converted the name to lower case.
    is_exact: bool
    # True if the name ends in a colon and digits, such as ``:8080``. That ending may be
    # a port, or a part of the name.
    has_port: bool = field(default=False, repr=False)
    # The tags that follow the name in the URL. They do not change which service is
    # meant. So they are left out of comparisons, and names that differ only in their
    # tags share one cache entry.
    tags: tuple[str, ...] = field(default=(), repr=False, compare=False)
    # Advice for the error message if there is no such service.
    hint: str = field(default="", repr=False, compare=False)


def url_name(host: str, *, keeps_case: bool = False, login: str = "") -> UrlName:
    """Parse the part of a URL that names the service.

    HTTP libraries convert that part to lower case, but a percent-encoded letter keeps
    its case. ``login`` is the user and password that precede the name in the URL.
    Raises InvalidRequest if there is no name, or if anything but tags follows the name.

    >>> url_name("orderservice")
    UrlName(name='orderservice', is_exact=False)
    >>> url_name("%4Frder%53ervice")
    UrlName(name='OrderService', is_exact=True)
    >>> url_name("db;tag=leader;tag=shard:%41").tags
    ('leader', 'shard:A')
    """
    host, *options = host.split(";")
    tags = tuple(map(_tag_in, options)) if options else ()
    if not host:
        raise InvalidRequest.of(
            "name", "the URL names no service; write registry://NAME/PATH"
        )
    has_letter = any(unquote(sign).isalpha() for sign in _QUOTED.findall(host))
    name, _, port = host.rpartition(":")
    has_port = bool(name) and port.isdigit()
    # A datacenter's name never contains a colon, so in ``shop@west:8080`` the number is
    # a port.
    if has_port and is_remote(unquote(name)):
        host, has_port = name, False
    hint = ""
    # The hint leaves out the user name, as that may be a token.
    if login and ":" not in login:
        hint = (
            "a plain @ in a URL ends the login; for a service of the datacenter"
            f" {host}, write registry://NAME%40{host}/"
        )
    return UrlName(unquote(host), keeps_case or has_letter, has_port, tags, hint)


def check_name(name: str) -> None:
    """Raise InvalidRequest if no service can have this name."""
    if not re.fullmatch(NAME_PATTERN + SUFFIX_PATTERN, name or ""):
        raise InvalidRequest.of("service_name", f"a service's name {NAME_RULE}")


def _tag_in(option: str) -> str:
    """Parse ``tag=TAG``, and return the tag.

    If the text ends in something like ``:8080``, that ending is part of the tag. We
    must not strip it as if it were a port, because the URL would then select a
    different tag.
    """
    name, _, tag = option.partition("=")
    if name.lower() != "tag" or not tag:
        rule = "only tags may follow the name in a URL: registry://NAME;tag=TAG/PATH"
        raise InvalidRequest.of("tag", rule)
    return unquote(tag)


def quoted(name: str) -> str:
    """Percent-encode a name so that no HTTP library changes its letter case.

    >>> quoted("OrderService"), quoted("orders:eu")
    ('%4Frder%53ervice', '%6Frders%3Aeu')
    """
    letters = [sign for sign in name if sign.isalpha()]
    # Percent-encode every capital. If there is none, encode the first letter: any
    # encoded letter tells ``url_name`` that the letter case is exact.
    kept_by = [sign for sign in letters if sign.isupper()] or letters[:1]
    return "".join(
        f"%{ord(sign):02X}" if sign in kept_by or sign in ":@" else sign
        for sign in name
    )


async def alike(name: str, read: ReadNames) -> list[str]:
    """Return the registered names that differ from ``name`` at most by letter case."""
    if not name.isascii():
        return []
    found: list[str] = []
    wanted, next_one = name.lower(), name.upper()
    for _ in range(MAX_PAGES):
        names, has_more = await read(_before(next_one), PAGE)
        found += [one for one in names if one.lower() == wanted and one not in found]
        later = _next_spelling(wanted, max(names[-1], next_one)) if has_more else ""
        if not later:
            break
        next_one = later
    return found


def _before(name: str) -> str:
    """Return a string that sorts just before ``name``, as a pagination cursor."""
    return f"{name[:-1]}{chr(ord(name[-1]) - 1)}~"[:255]


def _next_spelling(name: str, after: str) -> str:
    """Return the first upper/lower-case variant of ``name`` that sorts after ``after``.

    Return "" if there is none.

    >>> [_next_spelling("ab", after) for after in ("AB", "Zoo", "ab")]
    ['Ab', 'aB', '']
    """
    best = ""
    for place, letter in enumerate(name):
        if place == len(after):
            return after + name[place:].upper()
        for one in (letter.upper(), letter):
            if one > after[place]:
                best = after[:place] + one + name[place + 1 :].upper()
                break
        if after[place] not in (letter.upper(), letter):
            return best
    return best


def choose(wanted: UrlName, names: list[str]) -> str:
    """Return the name in ``names`` that the URL means. Raises InvalidRequest."""
    if wanted.is_exact and wanted.name in names:
        return wanted.name
    if len(names) > 1:
        urls = ", ".join(f"registry://{quoted(one)}/ is {one}" for one in names)
        raise InvalidRequest(
            f"{wanted.name} matches several services, because URLs do not keep the"
            f" letter case: {urls}",
            code="ambiguous_name",
            field="name",
        )
    return names[0] if names else wanted.name
