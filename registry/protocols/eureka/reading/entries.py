"""The states of instances, as Eureka's clients see them."""

from collections.abc import Callable

import msgspec

from registry.model import Instance, Registration, Status
from registry.protocols.eureka.stored import (
    EurekaStatus,
    Original,
    original_of,
    override_of,
)
from registry.protocols.schemes import scheme_of
from registry.state.catalog.commands import InstanceKey
from registry.state.catalog.instances.name_claims import SPELLING
from registry.state.catalog.views import Catalog, is_listed
from registry.support.names.remote_names import is_remote, plain_name, remote_name

# Eureka's application name and instance id.
Identity = tuple[str, str]
# The host name and the port.
Address = tuple[str, int]

_NOT_LISTED = {
    Status.STARTING: EurekaStatus.STARTING,
    Status.DRAINING: EurekaStatus.OUT_OF_SERVICE,
}


class Sighting(msgspec.Struct, frozen=True, gc=False):
    """An instance's state at one moment. It is immutable and cheap to create."""

    instance: Instance
    is_listed: bool = False
    is_drained: bool = False
    override: EurekaStatus | None = None

    @property
    def changed_ms(self) -> int:
        """The wall time of the instance's last status change.

        If the instance registered after that change, this is the time of the
        registration.
        """
        return max(self.instance.registration.registered_at_ms, self.instance.since_ms)


class Names(msgspec.Struct, frozen=True, gc=False):
    """The names by which clients find and identify an instance."""

    # Our name for the service. The permissions of tokens refer to this name.
    service: str
    # The Java clients and py-eureka-client identify instances by application and id.
    identity: Identity
    # eureka-js-client identifies instances by this address.
    address: Address
    vips: str
    secure_vips: str
    # A second instance id that clients may use in URL paths. Usually empty.
    alias: str = ""
    # Usually empty. It is set if the instance is blocked from its application name:
    # another service had that name first, and the instance's token may not register
    # that service. The value is the name of that other service.
    senior: str = ""
    # The datacenter from which a link copied the instance. Empty if it is local.
    datacenter: str = ""

    @property
    def is_stand_in(self) -> bool:
        """True if this is another datacenter's instance, serving in a failover."""
        return bool(self.datacenter) and not is_remote(self.service)

    def is_shown_to(self, may_read: Callable[[str], bool]) -> bool:
        """True if a client with these permissions may see the instance."""
        return may_read(self.service) and not (self.senior and may_read(self.senior))


class Mirrored(msgspec.Struct, gc=False):
    """One instance in the mirror, which holds the catalog in Eureka's format.

    When the instance changes, the entry is replaced. An entry is never modified, except
    that its cached JSON and XML are filled in on demand.
    """

    sighting: Sighting
    names: Names
    status: EurekaStatus
    # The time of the last change, by this replica's monotonic clock.
    changed_s: float
    # True if no client can have seen an earlier state of the instance.
    is_new: bool = False
    # The mirror's revision number at the time when this entry was added.
    revision: int = 0
    # The cached renderings for lists. They are empty until a client asks.
    json: bytes = b""
    xml: bytes = b""


def sighting_at(catalog: Catalog, key: InstanceKey) -> Sighting | None:
    """Return an instance as it is now; None if there is none."""
    instance = catalog.instance_at(key)
    if instance is None:
        return None
    if instance.status is not Status.DRAINING:
        is_panic = instance.is_ejected and catalog.is_panic(key[0])
        return Sighting(instance, is_listed(instance, is_panic=is_panic))
    override = override_of(catalog.maintenance(instance.registration.service_id))
    return Sighting(instance, False, catalog.drains.get(key[:3]) is not None, override)


def entry_of(
    sighting: Sighting, changed_s: float, *, is_spare: bool = False
) -> Mirrored:
    """Build a mirror entry.

    ``is_spare`` means that the instance has weight 0 while other instances have a
    positive weight. Such an instance is shown as OUT_OF_SERVICE.
    """
    registration = sighting.instance.registration
    said = described(registration)
    names = Names(
        registration.name,
        (said.app, said.instance_id),
        (said.host_name, said.port),
        said.vip_address,
        said.secure_vip_address,
        said.alias,
        _seniors(registration).get(said.app.lower(), "") if registration.bars else "",
        registration.datacenter,
    )
    status = EurekaStatus.OUT_OF_SERVICE if is_spare else _status(sighting, said.status)
    return Mirrored(sighting, names, status, changed_s)


def described(registration: Registration) -> Original:
    """Return what the Eureka client sent, or an equivalent for other registrations."""
    if registration.datacenter:
        original = _original_of_copy(registration)
    else:
        original = original_of(registration)
    if original is not None:
        return _without_barred_vips(original, registration)
    name = plain_name(registration.name)
    host, port = registration.host.strip("[]"), registration.port
    is_secure = scheme_of(registration) == "https"
    return Original(
        app=name.upper(),
        instance_id=registration.service_id,
        # Clients put the host name into URLs unchanged, so IPv6 needs brackets.
        host_name=f"[{host}]" if ":" in host else host,
        ip_address=host,
        port=port,
        is_port_enabled=not is_secure,
        secure_port=port if is_secure else 443,
        is_secure_port_enabled=is_secure,
        vip_address=name,
        secure_vip_address=name,
    )


def _original_of_copy(copy: Registration) -> Original | None:
    """Return the Eureka data of an instance copied from another datacenter.

    The datacenter's name is added to the instance id, because ids can repeat between
    datacenters, and clients keep only one instance for each id.
    """
    try:
        said = original_of(copy)
    except msgspec.DecodeError:
        return None  # The other datacenter may run a release with another format.
    if said is None:
        return None
    instance_id = remote_name(said.instance_id, copy.datacenter)
    return msgspec.structs.replace(said, instance_id=instance_id, alias="")


def _seniors(registration: Registration) -> dict[str, str]:
    """Map each lower-cased blocked name to the service that had that name first."""
    return {b.name.lower(): b.senior for b in registration.bars if b.tag == SPELLING}


def _without_barred_vips(said: Original, registration: Registration) -> Original:
    """Remove the VIP addresses that another service had first.

    Clients group instances by VIP address, and would mix the two services.
    """
    if not registration.bars:
        return said
    return said.without_vips(_seniors(registration).keys() - {said.app.lower()})


def _status(sighting: Sighting, own: EurekaStatus) -> EurekaStatus:
    if sighting.is_listed:
        return EurekaStatus.UP
    if sighting.is_drained:
        return EurekaStatus.OUT_OF_SERVICE
    said = sighting.override or own
    if said is not EurekaStatus.UP:
        return said
    return _NOT_LISTED.get(sighting.instance.status, EurekaStatus.DOWN)
