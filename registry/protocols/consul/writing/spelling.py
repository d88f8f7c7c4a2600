"""Finds the keys of a body that are no fields of Consul. Pure.

A mistyped ``Check`` would leave a service listed for good, and a mistyped ``ServiceID``
would deregister a whole node. So a key that resembles a field is refused with
InvalidField. Other unknown keys only get a warning, as a newer Consul may know them.

The lists follow Consul 1.21 and its clients. Clients send back what they have read, so
the fields of answers are accepted and ignored.
"""

from registry.catalog import limits
from registry.http.warnings import Warn
from registry.protocols.consul.writing.document import Document
from registry.texts.spelling import MAX_SEARCHED, Names

_IGNORED_EVERYWHERE = """
    CreateIndex Datacenter Locality ModifyIndex Namespace Partition PeerName Token
    WriteRequest
"""


class _Fields:
    """The fields of one kind of object. Spaces separate the names in both arguments."""

    def __init__(self, *, read: str, ignored: str = "") -> None:
        self._known = f"{read} {ignored} {_IGNORED_EVERYWHERE}".split()
        self._names = Names(self._known)

    def judge(self, sent: Document, warn: Warn) -> None:
        for key in sent.keys_beside(self._known)[:MAX_SEARCHED]:
            if (likely := self._names.nearest(key)) is not None:
                raise sent.invalid(key, f"is an unknown field: did you mean {likely}?")
            warn(f"{sent.name(key)} is an unknown field, so it has no effect")


_SERVICE = _Fields(
    read="""
        Address Check Checks Connect EnableTagOverride ID Kind Meta Name Port Service
        TaggedAddresses Tags Weights
    """,
    ignored="""
        AI ContentHash LocallyRegisteredAsSidecar Ports Proxy ProxyDestination
        SocketPath
    """,
)
_WEIGHTS = _Fields(read="Passing Warning")
_CHECK = _Fields(
    read="""
        AliasNode AliasService Args Body CheckID DeregisterCriticalServiceAfter
        DockerContainerID FailuresBeforeCritical GRPC GRPCUseTLS H2PING HTTP Header ID
        Interval Method Name Notes OSService Output Script ScriptArgs ServiceID Status
        SuccessBeforePassing TCP TCPUseTLS TLSServerName TLSSkipVerify TTL Timeout UDP
    """,
    ignored="""
        Definition DisableRedirects ExposedPort FailuresBeforeWarning H2PingUseTLS Node
        OutputMaxSize ProxyGRPC ProxyHTTP ServiceName ServiceTags Shell Type
    """,
)
_ENTRY = _Fields(
    read="Address Check Checks Node NodeMeta Service",
    ignored="ID Meta SkipNodeUpdate TaggedAddresses",
)
_REMOVAL = _Fields(read="CheckID Node ServiceID", ignored="Address")


def judge_service(body: Document, warn: Warn) -> None:
    """Check the keys of ``agent/service/register``."""
    _refuse_file(body, "Service", ", or use `consul services register FILE`")
    _judge_service(body, warn)
    _judge_checks(body, warn)


def judge_check(body: Document, warn: Warn) -> None:
    """Check the keys of ``agent/check/register`` or ``agent/check/update``."""
    _refuse_file(body, "Check")
    _CHECK.judge(body, warn)


def judge_entry(body: Document, warn: Warn) -> None:
    """Check the keys of ``catalog/register``."""
    _ENTRY.judge(body, warn)
    _judge_service(body.child("Service"), warn)
    _judge_checks(body, warn)


def judge_removal(body: Document, warn: Warn) -> None:
    """Check the keys of ``catalog/deregister``."""
    _REMOVAL.judge(body, warn)


def _judge_service(service: Document, warn: Warn) -> None:
    _SERVICE.judge(service, warn)
    _WEIGHTS.judge(service.child("Weights"), warn)


def _judge_checks(body: Document, warn: Warn) -> None:
    for check in (body.child("Check"), *body.children("Checks", limits.MAX_CHECKS)):
        _CHECK.judge(check, warn)


def _refuse_file(body: Document, singular: str, other_way: str = "") -> None:
    """Refuse a definition as it is written in the configuration of Consul's agent."""
    for key in (singular, f"{singular}s"):
        if isinstance(body.get(key), dict | list) and not body.get("Name"):
            advice = f"send each inner object by itself{other_way}"
            raise body.invalid(key, f"belongs in a definition file: {advice}")
