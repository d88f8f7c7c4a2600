"""The readers of foreign bytes, and how each may refuse them. A literal table.

A target takes bytes and returns, whether it understood them or refused them by its own
kind of error; whatever else is raised is a finding.
"""

import hashlib
from base64 import b64encode, urlsafe_b64encode
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

import msgspec

from bench.launchers import issuer
from cluster.errors import DiskCorrupt, StartRefused
from cluster.raft import hello
from cluster.raft import wire as raft_wire
from cluster.storage.snapshots import SnapshotStore
from cluster.storage.wal import Wal
from cluster.transport import wire as link_wire
from cluster.transport.reasons import HandshakeFailed
from registry.config.load import load
from registry.config.settings import ConfigMistakes
from registry.errors import KeysMissing, RegistryError, Unauthenticated
from registry.http.access import token_file
from registry.http.access.gate import Gate
from registry.http.access.grants import Permission
from registry.http.reading.json_body import json_object
from registry.http.request import ConnectionPeer
from registry.loadtest.connection import Failed
from registry.model import ServiceName
from registry.protocols.native.messages import heartbeat, report_rules, route_options
from registry.protocols.registrations import registration
from registry.routing.policies.policies import parsed
from registry.state.catalog.commands import UnknownCommandError, decode
from registry.state.catalog.machine import CatalogMachine
from tests.formats.catalog_samples import FOLDER, HISTORY, SNAPSHOT, path_of
from tests.programs.fuzz import (
    consul,
    consul_filters,
    consul_keys,
    definition_files,
    dns_packets,
    eureka,
    fast_path,
    feed,
    http,
    load_responses,
)
from tests.support.simulation.files import SimFiles

FORMATS = FOLDER.parent


@dataclass(frozen=True, slots=True)
class Target:
    """One reader."""

    # What it understands.
    samples: Sequence[bytes]
    read: Callable[[bytes], object]
    refusals: tuple[type[Exception], ...] = ()

    def take(self, data: bytes) -> None:
        """Have it read. Raises whatever is no refusal."""
        with suppress(*self.refusals):
            self.read(data)


def _reports(body: bytes) -> None:
    for _ in report_rules.parsed(report_rules.documents(body, "")):
        pass


def _policy(body: bytes) -> None:
    parsed(json_object(body), ServiceName("web"))


def _configuration(file: Path, content: bytes) -> None:
    file.write_bytes(content)
    load({"SERVICE_REGISTRY_DATA_DIR": "data"}, config_file=file, directory=file.parent)


def _tokens(content: bytes) -> None:
    # Its reader gets text: what is none was refused before.
    token_file.read(content.decode(errors="replace"))


def _signed_token(content: bytes) -> None:
    """Take the header, the claims and the signature from three lines."""
    parts = (urlsafe_b64encode(line).rstrip(b"=") for line in content.split(b"\n"))
    with suppress(Unauthenticated, KeysMissing):
        issuer.admit(issuer.trusting(), b".".join(parts).decode())
        raise AssertionError("a token without a valid signature was admitted")


def _authorization(header: bytes) -> None:
    gate = Gate(token_file.read(_TOKEN))
    # As aiohttp reads headers.
    gate.admit(ConnectionPeer("10.0.0.1"), header.decode("utf-8", "surrogateescape"))


def _answer(data: bytes) -> None:
    for mode in link_wire.Mode:
        with suppress(HandshakeFailed):
            link_wire.decode_answer(data, mode)


def _log(segment: bytes) -> None:
    files = SimFiles()
    *before, last = sorted((FORMATS / "wal-v1").iterdir())
    for path in before:
        files.put(path.name, path.read_bytes())
    files.put(last.name, segment)
    wal, _ = Wal.recover(files)
    wal.close()


def _snapshot_file(content: bytes) -> None:
    files = SimFiles()
    (path,) = (FORMATS / "snapshot-v1").iterdir()
    files.put(path.name, content)
    store = SnapshotStore(files)
    if (found := store.newest()) is not None:
        list(store.chunks(found))


def _catalog(snapshot: bytes) -> None:
    chunks = msgspec.msgpack.decode(snapshot, type=list[bytes])
    for _ in CatalogMachine().restore(iter(chunks)):
        pass


def _files(folder: str) -> list[bytes]:
    return [path.read_bytes() for path in sorted((FORMATS / folder).iterdir())]


_OFFER = link_wire.Offer(1, "a", "b", b"k" * 8, b"n" * 32, b"p" * 32)
_HEAD = link_wire.AnswerHead(b"n" * 32, b"p" * 32)
_HELLO = hello.Hello(1, "a", b"i" * 8, "cafe", 1, ("a", "b"), 3, "http://a:1", 5)
_MESSAGES = (
    raft_wire.Append(3, 7, 6, 2, 1, [(b"\x00command", 7, 3)]),
    raft_wire.Ack(3, 8, False, True, 1),
    raft_wire.KeepAlive(3, "cafe", 7, 7, 12345, 5),
    raft_wire.SnapshotPiece(7, 0, b"piece"),
    raft_wire.Question(7, "audit", b"question"),
    raft_wire.Answer(7, b"answer"),
    raft_wire.Found("cafe", ["a", "b", "c"]),
)
_TOKEN = token_file.entry("shop", {Permission.REGISTER: ["web-*"]}, admin=False) % (
    hashlib.sha256(b"secret").hexdigest()
)
_REGISTRATION = (
    b'{"name":"web","host":"10.0.0.1","port":80,"ttl_seconds":30.5,"tags":["a"],'
    b'"metadata":{"k":1,"t":true},"check":{"kind":"http","path":"/health"}}'
)
# In other words and encodings.
_ODD_REGISTRATIONS = (
    b'{"Name":"web","host":"http://web-1:80/","port":"80","check":'
    b'{"HTTP":"http://localhost:80/a?b","Interval":"1m30s","Timeout":"5s"}}',
    b'{"name":"web","host":"[fd00::a]:80","port":80.0,"check":'
    b'{"httpGet":{"path":"/a","port":"http"},"periodSeconds":10}}',
    b"name=web&host=10.0.0.1&port=80&tags=a&tags=b&ttlSeconds=PT30S",
    '{"name":"web","host":"h","port":80,"zone":"grün"}'.encode("utf-16"),
)
_WITH_CHECKS = (
    b'{"name":"web","host":"fd00::a","port":80,"separate":true,"exclusive":false,'
    b'"ttl_seconds":5,"checks":[{"id":"a","name":"A","notes":"b","host":"h","port":81,'
    b'"path":"/a?b","method":"post","headers":{"A":["1","2"],"B":"3"},"body":"{}",'
    b'"tls":true,"tls_server_name":"h","tls_skip_verify":true,"warning_status":429}]}',
    b'{"name":"web","host":"h","port":80,"initial_status":"starting","checks":['
    b'{"kind":"reported","ttl_seconds":"1m","remove_after_seconds":600},'
    b'{"Kind":"grpc","path":"a.B","intervalSeconds":1,"failures":2,"successes":2},'
    b'{"path":"https://h:80/","timeout_seconds":0.5,"expected_status":204}]}',
    b'{"name":"web","host":"h","port":80,"checks":[{"HTTP":"http://h/"},["CMD"]],'
    b'"ttl_seconds":8,"check":{"test":["CMD"],"interval":"30s","timeout":"5s"}}',
)

TARGETS: dict[str, Target] = {
    "registration": Target(
        (_REGISTRATION, *_ODD_REGISTRATIONS), registration.parse, (RegistryError,)
    ),
    "registration-checks": Target(_WITH_CHECKS, registration.parse, (RegistryError,)),
    "consul-filter": Target(
        consul_filters.SAMPLES, consul_filters.read, (RegistryError,)
    ),
    "heartbeat": Target(
        (b'{"status":"unhealthy","note":"full"}', b'{"check":"db","status":"warning"}'),
        heartbeat.status_report,
        (RegistryError,),
    ),
    "report": Target(
        (
            b'{"pick":"a-1-1","outcome":"success","latency_ms":1.5}',
            b'{"reports":[{"service":"web","instance":"h:80","ok":9,"slow":1}]}',
            b'{"pick":"a","outcome":"cancelled","retry":true,"key_hash":32}',
            b'{"service":"web","instance":"h:80","ok":2,"error":1,"first_tries":['
            b'{"calls":4,"failed":1,"given_up":1,"client_errors":1,"key_hash":7,'
            b'"has_status":true,"sample_ms":[1.5]},{"calls":0}]}',
            b'{"service":"web","instance":"h:80","outcome":"error"}\n{"pick":"b","outcome":"reset"}\n',
        ),
        _reports,
        (RegistryError,),
    ),
    "pick": Target(
        (b'{"picks":[{"service":"web","tags":["a"],"attrs":{"x":"1"},"n":2}]}',),
        route_options.many,
        (RegistryError,),
    ),
    "policy": Target(
        (
            b'{"balancing":{"policy":"p2c"},"breaker":{"window":{"type":"count",'
            b'"size":50},"error_statuses":["5xx",429]},"failover":["other"]}',
            b'{"routes":[{"match":{"a":"1"},"subset":{"tags":["x"]}},'
            b'{"split":[{"subset":{"metadata":{"k":1}},"pct":100}]}]}',
        ),
        _policy,
        (RegistryError,),
    ),
    "tokens": Target(
        (
            _TOKEN.encode(),
            b'[[token]]\nname="a"\nservice_account=["*/*","a/b*"]\nper_second=1\n'
            b'register=["{name}.{namespace}"]\n[[issuer]]\naudience="b"\n',
            b'[[issuer]]\nname="ci"\nurl="https://ci.invalid"\nkeys_file="/k"\n'
            b'[[token]]\nname="a"\nissuer="ci"\nsubject="repo:[a]/*"\npolicy="*"\n',
            b'[[issuer]]\nname="co"\nurl="https://co.invalid"\nclient_id="a"\n'
            b'[[token]]\nname="a"\nissuer="co"\ngroup=["a*"]\nadmin=true\n',
        ),
        _tokens,
        (ValueError,),
    ),
    "signed-token": Target(
        (
            b'{"alg":"ES256","kid":"first"}\n{"iss":"https://cluster.invalid","sub":"a",'
            b'"aud":["service-registry"],"exp":99999999999,"nbf":1}\n' + b"s" * 64,
        ),
        _signed_token,
    ),
    "authorization": Target(
        (b"Bearer secret", b"Basic " + b64encode(b"any:secret")),
        _authorization,
        (Unauthenticated,),
    ),
    "consul-agent": Target(consul.AGENT, consul.agent, (RegistryError,)),
    "consul-catalog": Target(consul.CATALOG, consul.catalog, (RegistryError,)),
    "consul-duration": Target(consul.DURATIONS, consul.duration),
    "consul-transaction": Target(
        consul_keys.TRANSACTIONS, consul_keys.transaction, (RegistryError,)
    ),
    "consul-session": Target(
        consul_keys.SESSIONS, consul_keys.session, (RegistryError,)
    ),
    "consul-key": Target(consul_keys.PATHS, consul_keys.path, (RegistryError,)),
    "definition-files": Target(definition_files.SAMPLES, definition_files.read),
    "eureka": Target(eureka.SAMPLES, eureka.register, (RegistryError,)),
    "eureka-gzip": Target(eureka.PACKED, eureka.register_packed, (RegistryError,)),
    "offer": Target((_OFFER.encode(),), link_wire.decode_offer, (HandshakeFailed,)),
    "answer": Target((_HEAD.encode() + b"sealed",), _answer),
    "hello": Target((hello.encode(_HELLO),), hello.decode),
    "raft": Target(
        [raft_wire.encode(b"i" * 8, message) for message in _MESSAGES],
        raft_wire.decode,
        (ValueError,),
    ),
    "feed-to-member": Target(feed.TO_MEMBER, feed.to_member, (ValueError,)),
    "feed-to-reader": Target(feed.TO_READER, feed.to_reader, (ValueError,)),
    "command": Target(
        [path_of(name).read_bytes() for name, *_ in HISTORY],
        decode,
        # Refused alike by every replica. None of ours is nested: the API sees to that.
        (
            UnknownCommandError,
            msgspec.DecodeError,
            UnicodeDecodeError,
            RecursionError,
        ),
    ),
    "load-response": Target(load_responses.SAMPLES, load_responses.read, (Failed,)),
    "fast-path": Target(fast_path.SAMPLES, fast_path.compare),
    "dns": Target(dns_packets.SAMPLES, dns_packets.compare),
    "catalog": Target(
        (path_of(SNAPSHOT).read_bytes(),), _catalog, (ValueError, msgspec.DecodeError)
    ),
    "log": Target(_files("wal-v1")[-1:], _log, (DiskCorrupt, StartRefused)),
    "snapshot": Target(
        _files("snapshot-v1"), _snapshot_file, (DiskCorrupt, StartRefused)
    ),
}
CONFIGURATION, HTTP = "configuration", "http"
NAMES = (*TARGETS, CONFIGURATION, HTTP)


@contextmanager
def targets() -> Iterator[dict[str, Target]]:
    """Have all of them, also those that need a folder or a server."""
    with TemporaryDirectory() as folder, http.serving() as port:
        file = Path(folder) / "registry.json"
        yield TARGETS | {
            CONFIGURATION: Target(
                (
                    b'{"bind_address": "127.0.0.1:8100", "service_ttl_seconds": 300}',
                    b'{"health_check": {"allow": ["10.0.0.0/8"], "tls_verify": true}}',
                ),
                partial(_configuration, file),
                (ConfigMistakes,),
            ),
            HTTP: Target(http.SAMPLES, partial(http.ask, port)),
        }
