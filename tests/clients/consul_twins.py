"""Consul's server and a replica get the same requests about keys and sessions.

Tests speak in Consul's terms: with its ids of sessions, and its indexes as ``Index``.
These are translated for the replica, and its answers are translated back. Each index of
Consul must always meet the same one of the replica, and both must have the same order.
"""

import ssl
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field
from http.client import HTTPConnection, HTTPSConnection
from pathlib import Path
from typing import Any
from urllib.parse import quote, urlencode, urlsplit

import orjson
import pytest

from bench.launchers.certificates import Authority
from bench.launchers.cluster import ALONE, process_cluster
from bench.launchers.ports import ReservedPorts
from bench.launchers.waiting import MAX_WAIT_S
from registry.http.access import token_file
from registry.http.access.grants import Permission
from tests.clients.consul_server import start_consul
from tests.clients.running import installed

NODE = "here"
NO_SESSION = "11111111-2222-3333-4444-555555555555"
_HEADERS = ("X-Consul-Index", "X-Consul-KnownLeader", "X-Consul-LastContact")
_OF_A_QUERY = ("Index", "LastContact", "KnownLeader", "ConsistencyLevel")
_STORING = ("set", "cas", "lock", "unlock")


class Index(int):
    """An index that Consul has shown."""


@dataclass(frozen=True)
class Sent:
    method: str
    # Behind /v1/, and escaped.
    path: str
    options: Mapping[str, object] = field(default_factory=dict)
    # Bytes go as they are, all else as JSON.
    body: Any = None


def on_key(method: str, key: str, body: bytes | None = None, **options: object) -> Sent:
    return Sent(method, f"kv/{quote(key)}", options, body)


def operation(verb: str, key: object, **more: object) -> dict[str, Any]:
    return {"KV": {"Verb": verb, "Key": key, **more}}


def txn(*operations: object, **options: object) -> Sent:
    return Sent("PUT", "txn", options, list(operations))


@dataclass
class Got:
    status: int
    # Parsed if it is JSON.
    body: Any
    headers: tuple[str, ...]
    index: int = field(compare=False)
    raw: bytes = field(compare=False, repr=False)


class Line:
    """One connection. An answer may be read long after its request."""

    def __init__(self, url: str, token: str, tls: ssl.SSLContext | None) -> None:
        self.url, self.token, self._tls = url, token, tls
        address = urlsplit(url).netloc
        self._connection = (
            HTTPConnection(address, timeout=MAX_WAIT_S)
            if tls is None
            else HTTPSConnection(address, timeout=MAX_WAIT_S, context=tls)
        )
        self._headers = {"X-Consul-Token": token} if token else {}
        self.close = self._connection.close

    def another(self) -> Line:
        return Line(self.url, self.token, self._tls)

    def send(self, sent: Sent) -> None:
        body, query = sent.body, urlencode(sent.options)
        if body is not None and not isinstance(body, bytes):
            body = orjson.dumps(body)
        target = f"/v1/{sent.path}" + (f"?{query}" if query else "")
        self._connection.request(sent.method, target, body, self._headers)

    def receive(self) -> Got:
        response = self._connection.getresponse()
        raw, headers = response.read(), response.headers
        is_json = raw and headers.get_content_type() == "application/json"
        return Got(
            response.status,
            orjson.loads(raw) if is_json else raw,
            tuple(name for name in _HEADERS if name in headers),
            int(headers.get("X-Consul-Index", 0)),
            raw,
        )

    def ask(self, sent: Sent) -> Got:
        self.send(sent)
        return self.receive()


class Twins:
    def __init__(self, consul: Line, ours: Line, ca_file: Path) -> None:
        self.consul, self.ours, self.ca_file = consul, ours, ca_file
        # From Consul's to ours.
        self._names = {NODE: ALONE}
        self._indexes = {0: 0}

    def translated(self, sent: Sent) -> Sent:
        *folders, last = sent.path.split("/")
        path = "/".join([*folders, self._names.get(last, last)])
        return Sent(sent.method, path, *self._to_ours([sent.options, sent.body]))

    def ask(self, sent: Sent) -> tuple[Got, Got]:
        """Return the answers of Consul and of the replica as they are."""
        return self.consul.ask(sent), self.ours.ask(self.translated(sent))

    def same(self, sent: Sent) -> Got:
        """Assert that both answer alike, and return Consul's answer."""
        theirs, ours = self.ask(sent)
        self.compare(sent, theirs, ours)
        return theirs

    def compare(self, sent: Sent, theirs: Got, ours: Got) -> None:
        if theirs.status == ours.status == 200 and sent.path == "session/create":
            self._names[theirs.body["ID"]] = ours.body["ID"]
        if sent.path == "txn" and isinstance(theirs.body, dict):
            for name in _OF_A_QUERY:
                theirs.body.pop(name, None)
            if theirs.status == ours.status == 200:
                self._mend_unchanged_writes(sent, theirs.body, ours.body)
        if sent.path.startswith("session/") and isinstance(theirs.body, list):
            for got in (theirs, ours):
                got.body.sort(key=lambda session: session["CreateIndex"])
        self._learn(theirs.body, ours.body)
        mine = Got(ours.status, self._to_consul(ours.body), ours.headers, 0, b"")
        assert mine == theirs, f"{str(sent)[:3000]}\nConsul: {theirs}\nours:   {mine}"

    def clear(self) -> None:
        """Remove all keys and sessions, also where the two differ."""
        for line in (self.consul, self.ours):
            line.ask(on_key("DELETE", "", recurse=""))
            for session in line.ask(Sent("GET", "session/list")).body:
                line.ask(Sent("PUT", f"session/destroy/{session['ID']}"))
        self._names, self._indexes = {NODE: ALONE}, {0: 0}

    def _mend_unchanged_writes(self, sent: Sent, theirs: Any, ours: Any) -> None:
        """Consul 1.7.3 gives them an index that the key does not get."""
        stored = {o["KV"]["Key"] for o in _listed(sent) if o["KV"]["Verb"] in _STORING}
        known = {mine: index for index, mine in self._indexes.items()}
        for one, other in zip(theirs["Results"], ours["Results"], strict=False):
            if one["KV"]["Key"] in stored and other["KV"]["ModifyIndex"] in known:
                one["KV"]["ModifyIndex"] = known[other["KV"]["ModifyIndex"]]

    def _learn(self, theirs: Any, ours: Any, name: str = "") -> None:
        if isinstance(theirs, dict) and isinstance(ours, dict):
            for each, value in theirs.items():
                self._learn(value, ours.get(each), each)
        elif isinstance(theirs, list) and isinstance(ours, list):
            for one, other in zip(theirs, ours, strict=False):
                self._learn(one, other)
        elif name in ("CreateIndex", "ModifyIndex") and theirs not in self._indexes:
            for index, mine in self._indexes.items():
                assert mine != ours
                assert (index < theirs) == (mine < ours)
            self._indexes[theirs] = ours
        elif name == "What" and "current modify index" in theirs:
            # The index may be that of the failed transaction itself.
            self._learn(int(theirs.split()[-3]), int(ours.split()[-3]), "ModifyIndex")

    def _to_ours(self, value: Any) -> Any:
        if isinstance(value, Index):
            return self._indexes[value]
        if isinstance(value, dict):
            return {name: self._to_ours(each) for name, each in value.items()}
        if isinstance(value, list):
            return [self._to_ours(each) for each in value]
        return self._names.get(value, value) if isinstance(value, str) else value

    def _to_consul(self, value: Any, name: str = "") -> Any:
        if isinstance(value, dict):
            return {each: self._to_consul(v, each) for each, v in value.items()}
        if isinstance(value, list):
            return [self._to_consul(each) for each in value]
        if name in ("CreateIndex", "ModifyIndex"):
            return self._index_of(value)
        if name == "What" and "current modify index" in value:
            text, found, _, wanted = value.rsplit(" ", 3)
            return f"{text} {self._index_of(found)} != {self._index_of(wanted)}"
        if isinstance(value, bytes):
            text = self._to_consul(value.decode("latin-1"), "What")
            return text.encode("latin-1")
        if value is not None and name in ("What", "ID", "Session", "Node"):
            for theirs, ours in self._names.items():
                value = value.replace(ours, theirs)
        return value

    def _index_of(self, ours: int | str) -> int:
        found = (index for index, mine in self._indexes.items() if mine == int(ours))
        return next(found, int(ours))


def _listed(sent: Sent) -> list[Any]:
    listed = sent.body if isinstance(sent.body, list) else []
    return [each for each in listed if "KV" in each]


@contextmanager
def running_twins(folder: Path) -> Iterator[Twins]:
    """The replica has TLS, and its client a token with the rights for all keys."""
    program = installed("conda") / "bin" / "consul"
    (token, digest), (own, own_digest) = token_file.mint(), token_file.mint()
    tokens = folder / "tokens.toml"
    tokens.write_text(
        token_file.entry("client", {Permission.WRITE_KEYS: ["*"]}, admin=False) % digest
        + token_file.entry("backup", {}, admin=False, backup=True)
        % token_file.mint()[1]
        + token_file.entry("test", {}, admin=True) % own_digest
    )
    tls = Authority(folder).issue("replica", dns=("localhost",))
    settings = {
        "SERVICE_REGISTRY_TOKENS_FILE": str(tokens),
        "SERVICE_REGISTRY_TLS_CERT_FILE": str(tls.cert_file),
        "SERVICE_REGISTRY_TLS_KEY_FILE": str(tls.key_file),
    }
    with ExitStack() as stack:
        ports = stack.enter_context(closing(ReservedPorts()))
        cluster = stack.enter_context(
            process_cluster(folder, size=1, settings=lambda _: settings, start=False)
        )
        (replica,) = cluster
        replica.headers = {"Authorization": f"Bearer {own}"}
        replica.url = f"https://localhost:{replica.url.rpartition(':')[2]}"
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("SSL_CERT_FILE", str(tls.ca_file))
            cluster.start()
        trust = ssl.create_default_context(cafile=tls.ca_file)
        url = start_consul(program, folder, ports, -1, stack)
        yield Twins(
            stack.enter_context(closing(Line(url, "", None))),
            stack.enter_context(closing(Line(replica.url, token, trust))),
            tls.ca_file,
        )
