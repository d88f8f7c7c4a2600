"""The registration that an instance of Eureka becomes. Pure; raises InvalidField.

A status other than UP becomes a reported check without a TTL, which fails from the
start. So the command that registers the instance also keeps it off the lists, whatever
a probe finds. Readers see the instance as starting until a failure is reported.
"""

from collections.abc import Mapping

import msgspec

from registry.addresses import is_wildcard
from registry.catalog import limits
from registry.fields import FLAG, invalid
from registry.http.reading.hosts import HOST_RULE, is_host
from registry.labels import ZONE
from registry.model import REPORTED_KIND, NamedCheck, RegistrationRequest, Status
from registry.protocols.eureka import stored
from registry.protocols.eureka.stored import EurekaStatus, Original
from registry.protocols.eureka.writing.instances import SentInstance
from registry.protocols.probe_urls import Address, requesting
from registry.protocols.writes import by_our_rule, labels_in
from registry.texts import scalars

# With this key of the metadata an instance asks to be probed.
PROBE_KEY = "registry.check"
PROBE_ID = "healthCheckUrl"
DEFAULT_WEIGHT = 1


def request_of(sent: SentInstance) -> RegistrationRequest:
    """Return the request that registers an instance."""
    original, metadata = sent.original, sent.metadata
    address = Address(_host(original), _port(original))
    probes = _probes(original, metadata, address)
    amazons_zone = original.data_center_metadata.get("availability-zone")
    return RegistrationRequest(
        name=stored.names_of(original)[0],
        host=address.host,
        port=address.port,
        metadata=by_our_rule("metadata", dict(metadata), "metadata"),
        **labels_in({ZONE.name: amazons_zone}) | labels_in(metadata),
        weight=_weight(metadata.get("weight")),
        checks=(*status_checks(original.status), *probes),
        annotations=_annotations(original),
        is_separate=True,
        service_id=stored.service_id_of(original.app, original.instance_id),
        ttl_seconds=sent.lease_s,
        # A healthy instance stays healthy. A failed instance must pass its probe again.
        initial_status=Status.STARTING if probes else Status.HEALTHY,
    )


def status_checks(status: EurekaStatus) -> tuple[NamedCheck, ...]:
    """Return the check for a client's own status; none for UP.

    The check's id is the cause that people read. Each status has its own id, because a
    check keeps its result when the client registers again.
    """
    if status is EurekaStatus.UP:
        return ()
    return (NamedCheck(kind=REPORTED_KIND, id=f"its Eureka client says {status}"),)


def _host(original: Original) -> str:
    for host in (original.host_name, original.ip_address):
        if is_host(host) and not is_wildcard(host):
            return host
    rule = f"or ipAddr must say where callers reach the instance: that host {HOST_RULE}"
    raise invalid("hostName", rule)


def _port(original: Original) -> int:
    is_secure = original.is_secure_port_enabled and not original.is_port_enabled
    return original.secure_port if is_secure else original.port


def _weight(text: str | None) -> int:
    weight = scalars.whole_number(text)
    return DEFAULT_WEIGHT if weight is None or weight > limits.MAX_WEIGHT else weight


def _probes(
    original: Original, metadata: Mapping[str, str], address: Address
) -> tuple[NamedCheck, ...]:
    if not FLAG.check(metadata.get(PROBE_KEY) or False, f"metadata.{PROBE_KEY}", None):
        return ()
    field, url = "healthCheckUrl", original.health_check_url
    # With TLS, Spring still sends an http:// URL, with the same port.
    if original.secure_health_check_url and (
        original.is_secure_port_enabled or not url
    ):
        field, url = "secureHealthCheckUrl", original.secure_health_check_url
    if not url:
        raise invalid(field, f"is missing, but the metadata has {PROBE_KEY}")
    return (requesting(NamedCheck(id=PROBE_ID), url, field, address),)


def _annotations(original: Original) -> tuple[tuple[str, str], ...]:
    annotations = (stored.as_annotation(original),)
    if len(msgspec.msgpack.encode(annotations)) > limits.MAX_ANNOTATIONS_BYTES:
        rule = f"may have at most {limits.MAX_ANNOTATIONS_BYTES} bytes"
        raise invalid("instance", f"{rule} beside its metadata")
    return annotations
