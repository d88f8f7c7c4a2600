"""Any server with the same HTTP API, given by URL: `--peer NAME=URL`, or `--url`.

It belongs to its users. So its instances are marked as those of a load test, expire
soon, and are deregistered before that as far as their ids are known.
"""

import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from urllib.parse import urlsplit

import orjson
import uvloop

from bench.peers.ours import NAME as OURS
from bench.peers.peer import NotHere, Opening, Peer, Server, Setting
from bench.peers.words import RegistryWords
from registry.client.authorities import ca_file, tls_context
from registry.client.credentials import Authorization
from registry.loadtest.connection import Connection, Failed, Target
from registry.loadtest.instances import MARKS, PREFIX, deregister, remove_all

PORTS = {"http": 80, "https": 443}
# Longer than any scenario needs what it registered once, at a slow cluster too.
TTL_S = 600
_HINTS = {
    401: "; set SERVICE_REGISTRY_TOKEN or SERVICE_REGISTRY_TOKEN_FILE",
    403: f"; the token must register and discover {PREFIX}*",
}


def is_url(text: str) -> bool:
    """Whether it is no program."""
    return text.startswith(tuple(f"{scheme}://" for scheme in PORTS))


def by_url(name: str, urls: str) -> Opening:
    """Return how to measure what runs at one URL, or at several with commas between."""

    @contextmanager
    def opened(setting: Setting) -> Iterator[Peer]:
        target = reached(name, urls)
        token = target.logins[target.urls[0]].removeprefix("Bearer ")
        prefix = f"{PREFIX}{time.time_ns() // 1000:x}-"
        words = RegistryWords(prefix, TTL_S, token, MARKS)
        servers = tuple(map(Server, target.urls))
        peer = Peer(name, servers, words, [], token, prefix, TTL_S, MARKS)
        setting.tell(
            f"{name}: registers services {prefix}* at {urls}; they are deregistered at "
            f"the end, and what is not ends by itself {TTL_S} s after its last sign"
        )
        try:
            yield peer
        finally:
            ids = [orjson.loads(answer)["service_id"] for answer in peer.answers]
            if left := uvloop.run(remove_all(target, ids, deregister)):
                setting.tell(f"{name}: {left:,} instances are not deregistered")

    return opened


def reached(name: str, urls: str) -> Target:
    """Try each address. Only `--url` gets the user's token. Raises NotHere."""
    addresses = split(name, urls)
    try:
        uses_tls = tls_context(addresses) is not None
        token = Authorization(addresses) if name == OURS else None
    except ValueError as error:
        raise NotHere(f"{name}: {error}") from None
    logins = {
        url: token.header(url).get("Authorization", "") if token else ""
        for url in addresses
    }
    target = Target(logins, ca_file() * uses_tls)
    for number, url in enumerate(addresses):
        try:
            body = uvloop.run(_read(Connection(target, number)))
        except Failed as error:
            hint = _HINTS.get(error.status, "") * (name == OURS)
            raise NotHere(f"{name}: a read at {url} failed ({error}){hint}") from None
        if b'"instances"' not in body:
            raise NotHere(f"{name}: {url} answers, but is no registry")
    return target


def split(name: str, urls: str) -> Sequence[str]:
    """Return each URL, always with a port. Raises NotHere with what is wrong in it."""
    found = [_checked(name, url) for url in urls.split(",")]
    if len({urlsplit(url).scheme for url in found}) > 1:
        raise NotHere(f"{name}: give all URLs with https, or all with http")
    return found


async def _read(connection: Connection) -> bytes:
    try:
        return (await connection.ask("GET", f"/services/{PREFIX}any")).body
    finally:
        connection.close()


def _checked(name: str, url: str) -> str:
    if not url:
        raise NotHere(f"{name}: a URL is empty")
    if not is_url(url):
        raise NotHere(f"{name}: {url!r} does not begin with http:// or https://")
    try:
        parts = urlsplit(url)
        host, port = parts.hostname, parts.port
    except ValueError as error:
        raise NotHere(f"{name}: {url!r} is no URL ({error})") from error
    if not host or port == 0:
        raise NotHere(f"{name}: {url!r} names no host, or port 0")
    if parts.path.strip("/") or parts.query or parts.fragment or parts.username:
        raise NotHere(f"{name}: {url!r} has more than a host and a port")
    own = parts.netloc if port else f"{parts.netloc.rstrip(':')}:{PORTS[parts.scheme]}"
    return f"{parts.scheme}://{own}"
