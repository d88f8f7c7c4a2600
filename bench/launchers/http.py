"""One HTTP request on a connection of its own, blocking, for asking replicas."""

import http.client
import ssl
from collections.abc import Mapping
from dataclasses import dataclass, field
from urllib.parse import urlsplit

import orjson

TIMEOUT_S = 30.0


@dataclass(frozen=True, slots=True)
class Reply:
    """An answer, read whole."""

    status: int
    body: bytes
    # ``X-Registry-Index``; 0: it has none.
    index: int = 0
    headers: Mapping[str, str] = field(default_factory=dict, compare=False)

    @property
    def json(self) -> dict[str, object]:
        """The body as a JSON object."""
        document: dict[str, object] = orjson.loads(self.body)
        return document

    def __getitem__(self, name: str) -> object:
        """One field of the JSON object."""
        return self.json[name]


def connection_to(url: str, timeout_s: float) -> http.client.HTTPConnection:
    """With https, SSL_CERT_FILE names the authority. The host may be any address."""
    parts = urlsplit(url)
    place = (parts.hostname or "", parts.port)
    if parts.scheme != "https":
        return http.client.HTTPConnection(*place, timeout=timeout_s)
    context = ssl.create_default_context()
    context.check_hostname = False
    return http.client.HTTPSConnection(*place, timeout=timeout_s, context=context)


def login_of(url: str) -> dict[str, str]:
    """Return the header for a URL such as ``https://TOKEN@host``."""
    token = urlsplit(url).username
    return {"Authorization": f"Bearer {token}"} if token else {}


def ask(
    url: str,
    path: str,
    *,
    method: str = "GET",
    body: object = None,
    headers: Mapping[str, str] | None = None,
    timeout_s: float = TIMEOUT_S,
) -> Reply:
    """Send one request. Raises OSError or HTTPException when there is no answer."""
    connection = connection_to(url, timeout_s)
    data = None if body is None else orjson.dumps(body)
    try:
        connection.request(
            method, path, body=data, headers=login_of(url) | dict(headers or {})
        )
        with connection.getresponse() as answer:  # a last one has the socket
            index = int(answer.getheader("X-Registry-Index", "0"))
            return Reply(answer.status, answer.read(), index, dict(answer.headers))
    finally:
        connection.close()


def try_ask(
    url: str,
    path: str,
    *,
    headers: Mapping[str, str] | None = None,
    timeout_s: float = 1.0,
) -> Reply | None:
    """Send a GET; None when there is no answer."""
    try:
        return ask(url, path, headers=headers, timeout_s=timeout_s)
    except OSError, http.client.HTTPException:
        return None


def instances(url: str, service: str, *, query: str = "") -> list[dict[str, object]]:
    """Return what is listed of a service; the answer must be a 200."""
    reply = ask(url, f"/services/{service}{query}")
    assert reply.status == 200, reply.body
    listed = reply["instances"]
    assert isinstance(listed, list)
    return listed


def metric(url: str, name: str) -> float:
    """Return the sum of a metric's samples. The name may end with all labels."""
    text = ask(url, "/metrics").body.decode()
    values = [
        float(line.rpartition(" ")[2])
        for line in text.splitlines()
        if line.startswith((name + "{", name + " "))
    ]
    assert values, f"there is no metric {name}"
    return sum(values)
