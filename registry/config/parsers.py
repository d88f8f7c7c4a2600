"""Parsers that turn a variable's text or a JSON value into a typed setting.

Each parser raises ValueError, whose arguments are one message for each mistake. A
message is written to complete the text "<name> = <value>: ...". The environment and the
JSON file use the same parser, so a setting means the same in both. Does no I/O.
"""

import ipaddress
import re
from collections.abc import Callable, Mapping
from urllib.parse import urlsplit

from registry.config.settings import Address
from registry.health.networks import parse_network
from registry.health.workers.count import MAX_WORKERS
from registry.support.names.remote_names import DATACENTER_PATTERN
from registry.support.parsing import scalars
from registry.support.parsing.spelling import Names

Parser = Callable[[object], object]

_HOST = re.compile(r"[A-Za-z0-9_]([A-Za-z0-9._-]{0,252})")
_IPV6 = re.compile(r"[0-9A-Fa-f:.]+(%[A-Za-z0-9._-]+)?")
_NODE_ID = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,62}")
_DATACENTER = re.compile(DATACENTER_PATTERN)
_ZONE = re.compile(r"[A-Za-z0-9_-]{1,63}(\.[A-Za-z0-9_-]{1,63})*")
_UNFIT = re.compile("[\x00-\x1f\x7f\ud800-\udfff]")
_COMMA = re.compile(r"[0-9],[0-9]")
# Separators of list items. They include newlines, for multi-line YAML strings.
_BETWEEN_ITEMS = re.compile(r"[,;\s]+")
# Matches a port without a host, in the forms that other servers accept: 8100, :8100 and
# *:8100.
_ONLY_PORT = re.compile(r"(?:\*?:)?([0-9]+)")
_BROKEN_SCHEME = re.compile(r"https?(:?/|:$)", re.IGNORECASE)
# Matches a private key, Raft key, certificate or token that was given in place of a
# file name.
_CONTENT = re.compile(r"-----BEGIN |srk1:|srt_[\w-]{20}")
_WINDOWS_PATH = re.compile(r"[A-Za-z]:[\\/]")
NO_LOGIN = "must not contain a user or password"
MAX_TEXT_CHARS = 4096
# The most peers that the parser accepts. registry.config.rules decides which cluster
# sizes are allowed.
MAX_PEERS = 64
# The maximum number of networks in one setting. The address of each health check is
# compared with every network, so the list must stay short.
MAX_NETWORKS = 256
# The maximum length of a DNS zone. It is half the maximum length of a DNS name, which
# leaves the other half for a service and its tag.
MAX_ZONE_CHARS = 127


def parse_text(value: object) -> str:
    """Parse a single line of text."""
    if not isinstance(value, str):
        raise ValueError("must be text")
    text = value.strip()
    if len(text) > MAX_TEXT_CHARS:
        raise ValueError(f"is longer than {MAX_TEXT_CHARS} characters")
    if _UNFIT.search(text):
        raise ValueError("contains control characters, or bytes that are not UTF-8")
    return text


def parse_path(value: object) -> str:
    """Parse the path of a file or folder. A ``~`` is left for ``in_home`` to expand."""
    if isinstance(value, str) and _CONTENT.match(value.strip()):
        raise ValueError("must be the name of a file, and not its content")
    text = parse_text(value)
    if _WINDOWS_PATH.match(text):
        raise ValueError("is a Windows path, but the registry does not run on Windows")
    return text


def in_home(path: str, home: str) -> str:
    """Replace a leading ``~`` like a shell. Raises ValueError."""
    if not path.startswith("~"):
        return path
    user, _, rest = path.partition("/")
    if user != "~" or not home:
        raise ValueError("begins with ~: write the path in full")
    return f"{home.rstrip('/')}/{rest}"


def parse_secret(value: object) -> str:
    """Parse a text without stripping it: a password may begin with a space.

    A final line break is removed: ``echo PASSWORD | base64`` adds one.
    """
    if not isinstance(value, str):
        raise ValueError("must be text")
    value = value.rstrip("\r\n")
    if len(value) > MAX_TEXT_CHARS:
        raise ValueError(f"is longer than {MAX_TEXT_CHARS} characters")
    return value


def parse_flag(value: object) -> bool:
    """Parse true or false, also written as 1/0, yes/no, on/off."""
    flag = scalars.flag(value)
    if flag is None:
        raise ValueError("must be true or false (also 1/0, yes/no, on/off)")
    return flag


def one_of(*choices: str, also: Mapping[str, str] | None = None) -> Parser:
    """Build a parser that accepts one of ``choices``.

    ``also`` maps each accepted synonym to its choice.
    """
    names = Names(choices, also or {})

    def parse(value: object) -> str:
        text = value.replace(" ", "-") if isinstance(value, str) else ""
        word = names.meant(text)
        if word is None:
            raise ValueError(f"must be one of {', '.join(choices)}")
        return word

    return parse


def seconds(*, min_s: float, max_s: float, zero: str = "") -> Parser:
    """Build a parser of durations. If 0 is allowed, ``zero`` says what 0 means."""
    or_zero = f", or 0 ({zero})" if zero else ""
    wanted = (
        f"must be {min_s:.10g} to {max_s:.10g} seconds{or_zero}, such as 30, 1.5, 500ms"
        " or 5m"
    )

    def parse(value: object) -> float:
        number = scalars.seconds(value)
        if number is None:
            raise ValueError(_with_comma(value) or wanted)
        if not (min_s <= number <= max_s or (zero and number == 0)):
            raise ValueError(wanted)
        return number

    return parse


def whole_seconds(*, max_s: int) -> Parser:
    """Build a parser of durations that have no fraction of a second."""
    wanted = f"must be 0 to {max_s} whole seconds, such as 0, 30 or 5m"

    def parse(value: object) -> int:
        number = scalars.seconds(value)
        if number is None or not 0 <= number <= max_s or number != int(number):
            raise ValueError(wanted)
        return int(number)

    return parse


def _with_comma(value: object) -> str:
    """Return an error message if a number contains a comma, else ''."""
    if not isinstance(value, str) or _COMMA.search(value) is None:
        return ""
    return "has a comma: write 1.5 for one and a half, and 1000 for a thousand"


def count(*, min_count: int, max_count: int) -> Parser:
    """Build a parser of whole numbers within bounds."""
    wanted = f"must be a whole number from {min_count} to {max_count}"

    def parse(value: object) -> int:
        number = scalars.whole_number(value)
        if number is None:
            raise ValueError(_with_comma(value) or wanted)
        if not min_count <= number <= max_count:
            raise ValueError(wanted)
        return number

    return parse


def memory_mib(value: object) -> int:
    """Parse a memory limit in MiB. The bounds catch values given in GiB or bytes."""
    number = scalars.whole_number(value)
    if number is None or not (number == 0 or 64 <= number <= 2**20):
        raise ValueError(
            f"must be a number of MiB from 64 to {2**20}, such as 512, or 0"
        )
    return number


def parse_workers(value: object) -> int | str:
    """Parse a number of worker processes, or auto."""
    if isinstance(value, str) and value.strip().lower() == "auto":
        return "auto"
    number = scalars.whole_number(value)
    if number is None or not 0 <= number <= MAX_WORKERS:
        raise ValueError(f"must be auto, or a whole number from 0 to {MAX_WORKERS}")
    return number


def _split_address(text: str) -> tuple[str, str]:
    if text.startswith("["):
        host, bracket, rest = text[1:].partition("]")
        if _is_ipv6(host) and bracket and not rest:
            raise ValueError("must be host:port, and the port is missing")
        if not bracket or not rest.startswith(":") or not _is_ipv6(host):
            raise ValueError("must be host:port, and an IPv6 address like [::1]:8100")
        return host, rest[1:]
    host, colon, port = text.rpartition(":")
    if not colon or not port:
        raise ValueError("must be host:port, and the port is missing")
    if _is_ipv6(text) or _is_ipv6(host):
        raise ValueError("an IPv6 address must be in brackets, like [::1]:8100")
    if ":" in host:
        raise ValueError("must be host:port, with one colon")
    return host, port


def _is_ipv6(host: str) -> bool:
    try:
        ipaddress.IPv6Address(host)
    except ValueError:
        return False
    return bool(_IPV6.fullmatch(host))


def _is_host(host: str) -> bool:
    """True for a host name or IPv4 address. A host name never ends in a number."""
    if not host.rstrip(".").rpartition(".")[2].isdigit():
        return bool(_HOST.fullmatch(host))
    try:
        ipaddress.IPv4Address(host)
    except ValueError:
        return False
    return True


def address(*, min_port: int = 1, is_own: bool = False) -> Parser:
    """Build a parser of host:port; ``min_port`` 0 lets the system choose the port.

    ``is_own`` means that this replica listens at the address. In that case, a bare port
    means all interfaces.
    """

    def parse(value: object) -> Address:
        if is_own and isinstance(value, int) and not isinstance(value, bool):
            value = str(value)
        text = _without_scheme(parse_text(value))
        if "@" in text:
            raise ValueError(NO_LOGIN)
        if is_own and (found := _ONLY_PORT.fullmatch(text)):
            text = f"0.0.0.0:{found[1]}"
        host, port = _split_address(text)
        if not host:
            raise ValueError("must be host:port, and the host is missing")
        if ":" not in host and not _is_host(host):
            raise ValueError(f"{host!r} is not a host name or address")
        if not re.fullmatch(r"[0-9]{1,5}", port):
            raise ValueError(f"{port!r} is not a port number")
        if not min_port <= int(port) <= 65535:
            raise ValueError(f"the port must be {min_port} to 65535")
        return Address(host, int(port))

    return parse


def _without_scheme(text: str) -> str:
    """Strip the scheme and a final slash from a URL, leaving host:port."""
    scheme, mark, rest = text.partition("://")
    if not mark:
        return text
    if scheme.lower() == "https":
        raise ValueError(
            "must be host:port, without https://; certificates have their own settings"
        )
    return rest.removesuffix("/")


def parse_node_id(value: object) -> str:
    """Parse a node id: short, and safe in file names and certificates."""
    text = parse_text(value)
    if not _NODE_ID.fullmatch(text):
        raise ValueError(
            "must be 1 to 63 letters, digits, '.', '_' or '-', first a letter or digit"
        )
    return text


def parse_datacenter(value: object) -> str:
    """Parse a datacenter's name: one DNS label, in lower case as in Consul."""
    text = parse_text(value).lower()
    if not _DATACENTER.fullmatch(text):
        raise ValueError("must be 1 to 63 letters, digits, '_' or '-'")
    return text


def parse_zone(value: object) -> str:
    """Parse a DNS domain.

    The result is in lower case, without a leading or trailing dot.
    """
    text = parse_text(value).removeprefix(".").removesuffix(".")
    if len(text) > MAX_ZONE_CHARS or not _ZONE.fullmatch(text):
        raise ValueError(
            f"must be a domain of at most {MAX_ZONE_CHARS} characters, such as consul"
            " or services.example.com"
        )
    return text.lower()


def parse_peers(value: object) -> dict[str, Address]:
    """Parse all members: ``a=host1:8101,b=…`` or ``{"a": "host1:8101", …}``."""
    if isinstance(value, list) and all(isinstance(part, str) for part in value):
        value = ",".join(value)
    if isinstance(value, dict):
        pairs = list(value.items())
    elif isinstance(value, str):
        pairs = []
        for part in items(re.sub(r"\s*=\s*", "=", value)):
            node_id, equals, where = part.partition("=")
            if not equals:
                raise ValueError(f"{part!r} must be id=host:port")
            pairs.append((node_id, where))
        if not pairs:
            raise ValueError("names no member, such as a=host1:8101")
    else:
        raise ValueError("must be a=host1:8101,b=host2:8101 or an object of those")
    if len(pairs) > MAX_PEERS:
        raise ValueError(f"has more than {MAX_PEERS} members")
    peers: dict[str, Address] = {}
    parse_address = address()
    for node_id, where in pairs:
        try:
            parse_node_id(node_id)
            parsed = parse_address(where)
        except ValueError as error:
            raise ValueError(f"member {node_id!r}: {error}") from None
        if node_id in peers:
            raise ValueError(f"member {node_id!r} is listed twice")
        assert isinstance(parsed, Address)
        peers[node_id] = parsed
    return peers


def items(text: str) -> list[str]:
    """Split a list at commas, semicolons or whitespace."""
    return [part for part in _BETWEEN_ITEMS.split(text) if part]


def networks(*, or_none: bool = False) -> Parser:
    """Build a parser of networks: comma separated text, or a list of texts.

    With ``or_none``, the word "none" gives an empty list. That lets users clear a
    setting whose default is not empty.
    """

    def parse(value: object) -> tuple[str, ...]:
        if isinstance(value, str):
            if or_none and value.strip().lower() == "none":
                return ()
            parts: list[object] = [*items(value)]
        elif isinstance(value, list):
            parts = value
        else:
            raise ValueError("must be networks, such as 10.0.0.0/8,fd00::/8, or a list")
        if len(parts) > MAX_NETWORKS:
            raise ValueError(f"has more than {MAX_NETWORKS} networks")
        found: dict[str, None] = {}
        wrong: list[str] = []
        for part in parts:
            try:
                found[str(parse_network(parse_text(part)))] = None
            except ValueError as error:
                wrong.append(str(error))
        if wrong:
            raise ValueError(*wrong)
        if not found and isinstance(value, str):
            raise ValueError("names no network, such as 10.0.0.0/8")
        return tuple(found)

    return parse


def parse_web_url(value: object) -> str:
    """Parse an http or https URL. It is displayed, so it must hold no password."""
    text = _parse_url(value, ("http", "https"))
    if "?" in text or "#" in text:
        raise ValueError("must end with the host, the port or a path")
    return text


def parse_log_url(value: object) -> str:
    """Parse the address of an OData entity set, a database or a file."""
    text = parse_text(value)
    if text.startswith("file:///"):
        return text
    return _parse_url(text, ("https", "http", "hdbsql", "hana"))


def _parse_url(value: object, schemes: tuple[str, ...]) -> str:
    text = parse_text(value)
    try:
        parts = urlsplit(text)
        port = parts.port
    except ValueError:
        raise ValueError("is not a valid URL") from None
    if "@" in parts.netloc:
        raise ValueError(NO_LOGIN)
    if parts.scheme not in schemes or not parts.hostname or port == 0:
        wanted = " or ".join(f"{scheme}://" for scheme in schemes)
        raise ValueError(f"must begin with {wanted} and name a host")
    if ":" not in parts.hostname and not _is_host(parts.hostname):
        raise ValueError(f"{parts.hostname!r} is not a host name or address")
    return text.rstrip("/")


def parse_advertise(value: object) -> str:
    """Parse an HTTP address into a URL. A plain host:port gets ``http://``."""
    text = parse_text(value)
    if "://" in text:
        return parse_web_url(text)
    if _BROKEN_SCHEME.match(text):
        raise ValueError("must begin with http:// or https://")
    return f"http://{address()(text.rstrip('/'))}"
