"""The bodies of Consul's writes: what is not refused must be fit for the log."""

import math

import msgspec

from registry.http.reading.hosts import is_endpoint, is_host
from registry.model import NamedCheck, RegistrationRequest
from registry.protocols.consul.writing import changes, ids, services, spelling
from registry.protocols.consul.writing.document import Document, go_seconds
from registry.state.catalog import limits
from registry.state.catalog.commands import SCHEMA
from registry.state.catalog.rules import rules_of
from registry.support.parsing.check_settings import INTERVAL_S, TIMEOUT_S
from registry.wire.fields import NAME, SERVICE_ID

AGENT = (
    b'{"ID":"eu/web@1","Name":"web","Tags":["a",""],"Address":"fd00::a","Port":80,'
    b'"Ports":[{"Name":"a","Port":80,"Default":true},{"Name":"b","Port":81}],'
    b'"Meta":{"zone":"z"},"Weights":{"Passing":3,"Warning":0},"Check":null,'
    b'"TaggedAddresses":{"wan":{"Address":"a","Port":1}},"Checks":[{"TTL":"1m30s"}]}',
    b'{"name":"web","check":{"http":"https://u:p@localhost:8443/a b?c","method":"POST",'
    b'"header":{"A":["b"]},"body":"{}","interval":5000000000,"tls_server_name":"x"}}',
    b'{"Name":"web","Checks":[{"TCP":"[::1]:81","Interval":"1s","Timeout":".5s"},'
    b'{"GRPC":"db:9/a.B","Interval":"1h","DeregisterCriticalServiceAfter":"90m"}]}',
)
CATALOG = (
    b'{"Node":"n","Address":"10.0.0.1","NodeMeta":{"a":"b"},"Service":{"Service":"db",'
    b'"Port":5432},"Check":{"Name":"up","ServiceID":"db","Status":"passing",'
    b'"Output":"fine","Definition":{"HTTP":"http://u:p@a/?key=1","Interval":"90s",'
    b'"Header":{"A":["b"]},"Body":"c","TLSSkipVerify":true,"Timeout":5000}}}',
)
DURATIONS = (b"1h2m3.5s", b"-500ms", "1.\u00b5s".encode(), b"0")

_CLIENT = ids.Client(origin="10.0.0.1")


def agent(body: bytes) -> None:
    sent = Document.of_body(body)
    spelling.judge_service(sent)
    _register(services.of_agent(sent, _CLIENT.origin))


def catalog(body: bytes) -> None:
    document = Document.of_body(body)
    spelling.judge_entry(document)
    entry = services.of_catalog(document)
    for sent in entry.checks:
        msgspec.msgpack.encode((sent.check, sent.finding))
    if entry.service is not None:
        _register(entry.service, has_ttls=False)


def duration(text: bytes) -> None:
    found = go_seconds(text.decode(errors="replace"))
    assert found is None or math.isfinite(found)


def _register(service: services.SentService, *, has_ttls: bool = True) -> None:
    assert SERVICE_ID.fullmatch(ids.private_id(service.consul_id, _CLIENT))
    plain = ids.plain_id(service.consul_id)
    request = changes.registered(
        service,
        ids.Chosen(plain, plain),
        _CLIENT,
        None,
        keeps_checks=True,
        rules=rules_of(SCHEMA),
    )
    logged = msgspec.msgpack.encode(request)
    assert msgspec.msgpack.decode(logged, type=RegistrationRequest) == request
    assert SERVICE_ID.fullmatch(plain)
    assert NAME.fullmatch(request.name)
    assert is_host(request.host)
    for check in request.checks:
        if not has_ttls:  # The checks of the catalog have only a status.
            assert check.is_reported
            assert not check.ttl_seconds
            continue
        _judge(check, check.host or request.host, check.port or request.port)


def _judge(check: NamedCheck, host: str, port: int) -> None:
    assert 0 < len(check.id) <= limits.MAX_CHECK_ID_LENGTH
    if check.is_reported:
        assert limits.MIN_TTL_SECONDS <= check.ttl_seconds <= limits.MAX_TTL_SECONDS
        return
    assert is_host(host)
    assert limits.MIN_PORT <= port <= limits.MAX_PORT
    assert INTERVAL_S[0] <= check.interval_seconds <= INTERVAL_S[1]
    assert TIMEOUT_S[0] <= check.timeout_seconds <= TIMEOUT_S[1]
    assert check.kind != "http" or is_endpoint(check.path, host, port)
    assert all((name + value).isprintable() for name, value in check.headers)
