"""Translates a Eureka instance into a registration. No I/O. Raises InvalidField.

An instance must not be listed if its client sends a status other than UP. To achieve
that, we add an extra check to the registration. This check has no probe and no TTL, and
does not pass. So the instance is unlisted from the moment it is registered, even if its
other checks pass.

Marking the extra check as failed is a second step, which ``writer.py`` does after the
registration. Until then, our other APIs show the instance as ``starting``.
"""

from collections.abc import Mapping
from contextlib import suppress
from typing import Any

import msgspec
import orjson

from registry.errors import InvalidField
from registry.http.reading.hosts import HOST_RULE, is_host
from registry.http.warnings import Warn, ignore
from registry.model import (
    REPORTED_KIND,
    NamedCheck,
    Registration,
    RegistrationRequest,
    Status,
)
from registry.protocols.eureka import stored
from registry.protocols.eureka.stored import EurekaStatus, Original
from registry.protocols.eureka.writing.instances import SentInstance
from registry.protocols.plain_errors import shown
from registry.protocols.probe_urls import Address, requesting
from registry.protocols.writes import by_our_rule, labels_in
from registry.state.catalog import limits
from registry.state.catalog.outages.declarations import EXPECT, OWNER, RUNBOOK
from registry.support.names.addresses import canonical_host, is_wildcard
from registry.support.names.labels import LABEL_NAMES, ZONE
from registry.support.parsing import scalars
from registry.support.wording.redaction import has_hidden, redact_url, restored_url
from registry.wire.fields import FLAG, invalid

# An instance sets this metadata key to true to have its `healthCheckUrl` probed.
PROBE_KEY = "registry.check"
PROBE_ID = "healthCheckUrl"
# If this metadata key is "false", the instance shares its address: it neither replaces
# other services at that address, nor is replaced by them.
EXCLUSIVE_KEY = "registry.exclusive"
_CONSULS_KEY = "registry-exclusive"
# A likely misspelling of the metadata key `EXPECT`, with a dot instead of the hyphen.
# We warn about it. The mistake is likely because the other metadata keys that we read
# from Eureka's clients contain a dot.
_DOTTED_EXPECT = EXPECT.replace("-", ".")
DEFAULT_WEIGHT = 1
_URL_FIELDS = [name for name in Original.__struct_fields__ if name.endswith("_url")]


def request_of(sent: SentInstance, warn: Warn = ignore) -> RegistrationRequest:
    """Return the request that registers an instance."""
    metadata = sent.metadata
    fitting, more = _split(metadata, warn)
    original = msgspec.structs.replace(sent.original, more_metadata=more)
    address = Address(_host(original), _port(original))
    probes = _probes(original, metadata, address, warn)
    for field, url in original.urls.items():
        if redact_url(url) != url:
            warn(f"{field} has a login or a secret parameter, which callers do not get")
    if _DOTTED_EXPECT in metadata and EXPECT not in metadata:
        warn(f"metadata.{_DOTTED_EXPECT} has no effect: the key is {EXPECT}")
    return RegistrationRequest(
        name=stored.names_of(original)[0],
        host=address.host,
        port=address.port,
        metadata=dict(fitting),
        **_labels(original, metadata, warn),
        weight=_weight(metadata.get("weight"), warn),
        checks=(*status_checks(original.status), *probes),
        annotations=_annotations(original, warn),
        is_separate=True,
        machine=stored.machine_of(address.host, original),
        shares_address=_shares_address(metadata, warn),
        service_id=stored.service_id_of(original.app, original.instance_id),
        ttl_seconds=sent.lease_s,
        # An instance with a probe begins as `starting`, and is listed once the probe
        # passes. The same holds if a failed instance registers again. But if a healthy
        # instance registers again, the catalog keeps it healthy.
        initial_status=Status.STARTING if probes else Status.HEALTHY,
    )


def with_urls_of(former: Registration, said: Original) -> Original:
    """Put the stored secrets back into the URLs that a client has sent.

    ``said`` is what the client sent, and ``former`` is a stored registration. If a URL
    in ``said`` is the redacted form of the URL in ``former``, the result has the stored
    URL instead.

    This is done only if the instance's host is unchanged. A URL can contain
    ``localhost``, which stands for the instance's host, so with a new host it would
    point to another machine.
    """
    before = stored.original_of(former)
    if before is None or canonical_host(former.host) != canonical_host(_host(said)):
        return said
    urls = {n: restored_url(getattr(said, n), getattr(before, n)) for n in _URL_FIELDS}
    return msgspec.structs.replace(said, **urls)


def status_checks(status: EurekaStatus) -> tuple[NamedCheck, ...]:
    """Return a failing check that represents the client's status. UP needs no check.

    Users see the check's id as the reason why the instance is not listed. Each status
    has its own check id, because a check with an unchanged id would keep its old result
    when the client registers again.
    """
    if status is EurekaStatus.UP:
        return ()
    return (NamedCheck(kind=REPORTED_KIND, id=f"its Eureka client says {status}"),)


def _split(
    metadata: Mapping[str, str], warn: Warn
) -> tuple[dict[str, str], dict[str, str]]:
    """Split metadata into what fits our limits and the rest. Eureka has no limits."""
    try:
        return by_our_rule("metadata", dict(metadata), "metadata", warn), {}
    except InvalidField as error:
        cause = error.detail
    fitting: dict[str, str] = {}
    free_bytes = limits.MAX_METADATA_BYTES
    for key in sorted(metadata, key=_is_ours, reverse=True):
        if len(fitting) == limits.MAX_METADATA_KEYS:
            break
        entry = {key: metadata[key]}
        if (size_bytes := len(orjson.dumps(entry))) <= free_bytes:
            with suppress(InvalidField):
                fitting |= by_our_rule("metadata", entry, "metadata")
                free_bytes -= size_bytes
    more = {key: value for key, value in metadata.items() if key not in fitting}
    warn(f"{cause}, so only Eureka's callers get {', '.join(map(shown, more))}")
    return fitting, more


def _is_ours(key: str) -> bool:
    """True for metadata keys that the registry itself reads, such as the owner."""
    return key.startswith("registry") or key in (OWNER, RUNBOOK)


def _host(original: Original) -> str:
    for host in (original.host_name, original.ip_address):
        if is_host(host) and not is_wildcard(host):
            return host
    rule = f"or ipAddr must say where callers reach the instance: that host {HOST_RULE}"
    raise invalid("hostName", rule)


def _port(original: Original) -> int:
    is_secure = original.is_secure_port_enabled and not original.is_port_enabled
    return original.secure_port if is_secure else original.port


def _labels(
    original: Original, metadata: Mapping[str, str], warn: Warn
) -> dict[str, Any]:
    labels = labels_in(metadata)
    for name in LABEL_NAMES:
        if metadata.get(name) and name not in labels:
            warn(
                f"metadata.{name} is not used as the instance's {name}, which may have"
                f" at most {limits.MAX_LABEL_LENGTH} printable characters"
            )
    amazons_zone = original.data_center_metadata.get("availability-zone")
    return labels_in({ZONE.name: amazons_zone}) | labels


def _weight(text: str | None, warn: Warn) -> int:
    weight = scalars.whole_number(text) if text else DEFAULT_WEIGHT
    if weight is not None and limits.MIN_WEIGHT <= weight <= limits.MAX_WEIGHT:
        return weight
    warn(
        f"metadata.weight is no integer from {limits.MIN_WEIGHT} to"
        f" {limits.MAX_WEIGHT}: the registry uses the weight {DEFAULT_WEIGHT}"
    )
    return DEFAULT_WEIGHT


def _shares_address(metadata: Mapping[str, str], warn: Warn) -> bool:
    text = metadata.get(EXCLUSIVE_KEY)
    if not text and _CONSULS_KEY in metadata:
        warn(f"metadata.{_CONSULS_KEY} has no effect: here the key is {EXCLUSIVE_KEY}")
    is_exclusive = scalars.flag(text) if text else True
    if is_exclusive is None:
        warn(f"metadata.{EXCLUSIVE_KEY} is ignored: it must be true or false")
    return is_exclusive is False


def _probes(
    original: Original, metadata: Mapping[str, str], address: Address, warn: Warn
) -> tuple[NamedCheck, ...]:
    if not FLAG.check(metadata.get(PROBE_KEY) or False, f"metadata.{PROBE_KEY}", None):
        return ()
    field, url = "healthCheckUrl", original.health_check_url
    # Prefer the secure URL. With TLS on, Spring's `healthCheckUrl` still begins with
    # http://, although it names the TLS port.
    secure_url = original.secure_health_check_url
    if secure_url and (original.is_secure_port_enabled or not url):
        field, url = "secureHealthCheckUrl", secure_url
    if not url:
        raise invalid(field, f"is missing, but the metadata has {PROBE_KEY}")
    if has_hidden(url):  # Without the secret, the probe could never authenticate.
        warn(f"{field} is not probed: it was copied from a list, without its secret")
        return ()
    return (requesting(NamedCheck(id=PROBE_ID), url, field, address),)


def _annotations(original: Original, warn: Warn) -> tuple[tuple[str, str], ...]:
    annotations = (stored.as_annotation(original),)
    if len(msgspec.msgpack.encode(annotations)) <= limits.MAX_ANNOTATIONS_BYTES:
        return annotations
    rule = (
        f"may have at most {limits.MAX_ANNOTATIONS_BYTES} bytes beside the metadata"
        " that is within the registry's limits"
    )
    if not original.sid:
        raise invalid("instance", rule)
    warn(f"sid is ignored: an instance {rule}")
    return _annotations(msgspec.structs.replace(original, sid=""), warn)
