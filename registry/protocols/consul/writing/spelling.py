"""Checks a body for fields that Consul's API does not have. No I/O.

If we ignored a mistyped ``Check``, the service would stay listed forever. If we ignored
a mistyped ``ServiceID``, the request would deregister a whole node. An unknown field
that resembles a known field is therefore refused with InvalidField. Other unknown
fields only cause a warning, because they may be fields of a newer Consul.

The lists of fields below come from Consul 1.21 and its clients. They include the fields
of responses, because clients send back what they have read. If a known field has a
value but is never used, ``Document`` warns about it, unless the registry computes that
field itself.
"""

from registry.protocols.consul.writing.document import Document, key_set
from registry.state.catalog import limits
from registry.support.parsing.spelling import MAX_SEARCHED, Names

_EVERYWHERE = """
    CreateIndex Datacenter Locality ModifyIndex Namespace Partition PeerName Token
    WriteRequest
"""
# The registry computes these fields itself, as Consul does, and ignores sent values.
_DERIVED = ("ContentHash", "CreateIndex", "ModifyIndex", "ServiceName", "ServiceTags")
_SKIPPED = key_set((*_DERIVED, "Namespace", "Partition"))


class _Fields:
    """The known fields of one kind of JSON object.

    ``read`` lists the fields that we use, and ``ignored`` the others, separated by
    spaces.
    """

    def __init__(self, *, read: str, ignored: str = "") -> None:
        self.known = f"{read} {ignored} {_EVERYWHERE}".split()
        self._names = Names(self.known)
        self._keys = key_set(self.known)

    def judge(self, sent: Document) -> None:
        for key in sent.keys_beside(self._keys)[:MAX_SEARCHED]:
            if (likely := self._names.nearest(key)) is not None:
                raise sent.invalid(key, f"is an unknown field: did you mean {likely}?")
            sent.changed(key, "is an unknown field, so it has no effect")
            sent.skip(key)
        if sent.has_any(_SKIPPED):
            sent.skip(*_DERIVED)
            sent.skip_if("Namespace", "default")
            sent.skip_if("Partition", "default")


_SERVICE = _Fields(
    read="""
        Address Check Checks Connect EnableTagOverride ID Kind Meta Name Port Ports
        Service TaggedAddresses Tags Weights
    """,
    ignored="""
        AI ContentHash LocallyRegisteredAsSidecar Proxy ProxyDestination SocketPath
    """,
)
_WEIGHTS = _Fields(read="Passing Warning")
_CHECK = _Fields(
    read="""
        AliasNode AliasService Args Body CheckID Definition
        DeregisterCriticalServiceAfter DockerContainerID FailuresBeforeCritical GRPC
        GRPCUseTLS H2PING HTTP Header ID Interval Method Name Notes OSService Output
        Script ScriptArgs ServiceID Status SuccessBeforePassing TCP TCPUseTLS
        TLSServerName TLSSkipVerify TTL Timeout UDP
    """,
    ignored="""
        DisableRedirects ExposedPort FailuresBeforeWarning H2PingUseTLS Node
        OutputMaxSize ProxyGRPC ProxyHTTP ServiceName ServiceTags Shell Type
    """,
)
_ENTRY = _Fields(
    read="Address Check Checks ID Node NodeMeta Service SkipNodeUpdate TaggedAddresses",
    ignored="Meta",
)
_REMOVAL = _Fields(read="CheckID Node ServiceID", ignored="Address")
_SESSION = _Fields(
    read="Behavior Checks LockDelay Name Node NodeChecks ServiceChecks TTL",
    ignored="ID",
)


def known_fields() -> set[str]:
    """Return the field names of services, checks and nodes.

    The fields inside ``Weights`` are left out.
    """
    return {key for kind in (_SERVICE, _CHECK, _ENTRY, _REMOVAL) for key in kind.known}


def judge_service(body: Document) -> None:
    """Check the field names in the body of ``agent/service/register``."""
    _refuse_file(body, "Service", ", or use `consul services register FILE`")
    _judge_service(body)
    _judge_checks(body)


def judge_check(body: Document) -> None:
    """Check the field names in the body of ``agent/check/register`` or ``update``."""
    _refuse_file(body, "Check")
    _CHECK.judge(body)


def judge_entry(body: Document) -> None:
    """Check the field names in the body of ``catalog/register``."""
    _ENTRY.judge(body)
    _judge_service(body.child("Service"))
    _judge_checks(body)


def judge_removal(body: Document) -> None:
    """Check the field names in the body of ``catalog/deregister``."""
    _REMOVAL.judge(body)


def judge_session(body: Document) -> None:
    """Check the field names in the body of ``session/create``."""
    _SESSION.judge(body)


def _judge_service(service: Document) -> None:
    _SERVICE.judge(service)
    _WEIGHTS.judge(service.child("Weights"))


def _judge_checks(body: Document) -> None:
    for check in (body.child("Check"), *body.children("Checks", limits.MAX_CHECKS)):
        _CHECK.judge(check)


def _refuse_file(body: Document, singular: str, other_way: str = "") -> None:
    """Refuse a body that has the format of a Consul agent's configuration file."""
    for key in (singular, f"{singular}s"):
        if not body.peek("Name") and isinstance(body.peek(key), dict | list):
            advice = f"send each inner object by itself{other_way}"
            raise body.invalid(key, f"belongs in a definition file: {advice}")
