"""An instance at one moment, as Eureka's clients know it."""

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

# The application and the id.
Identity = tuple[str, str]
# The host name and the port.
Address = tuple[str, int]

_NOT_LISTED = {
    Status.STARTING: EurekaStatus.STARTING,
    Status.DRAINING: EurekaStatus.OUT_OF_SERVICE,
}


class Sighting(msgspec.Struct, frozen=True, gc=False):
    """What the catalog said of an instance. It is cheap to make, and stays true."""

    instance: Instance
    is_listed: bool = False
    is_drained: bool = False
    override: EurekaStatus | None = None

    @property
    def changed_ms(self) -> int:
        """The wall time of its registration or of its status, whichever is later."""
        return max(self.instance.registration.registered_at_ms, self.instance.since_ms)


class Names(msgspec.Struct, frozen=True, gc=False):
    """The names by which clients find an instance, or tell it from others."""

    # The rights of tokens refer to this name.
    service: str
    # The Java clients and py-eureka-client go by this.
    identity: Identity
    # eureka-js-client goes by this.
    address: Address
    vips: str
    secure_vips: str
    # A second id that works in paths; usually empty.
    alias: str = ""
    # A service of another token that had the application's name first; usually empty.
    senior: str = ""
    # Where a link has copied it from; empty: it is ours.
    datacenter: str = ""

    @property
    def is_stand_in(self) -> bool:
        """True if it is a copy under the name of a service that is failed over."""
        return bool(self.datacenter) and not is_remote(self.service)

    def is_shown_to(self, may_read: Callable[[str], bool]) -> bool:
        """True if a client with these rights gets the instance."""
        return may_read(self.service) and not (self.senior and may_read(self.senior))


class Mirrored(msgspec.Struct, gc=False):
    """An entry of the mirror. Only its texts are set later: a change replaces it."""

    sighting: Sighting
    names: Names
    status: EurekaStatus
    # The time of the last change, by this replica's monotonic clock.
    changed_s: float
    # True if no client can know the instance in another state.
    is_new: bool = False
    # The revision of the mirror when it got this entry.
    revision: int = 0
    # As rendered for lists; empty until a client asks.
    json: bytes = b""
    xml: bytes = b""


def sighting_at(catalog: Catalog, key: InstanceKey) -> Sighting | None:
    """Return an instance as it is now; None if there is none."""
    instance = catalog.instance_at(key)
    if instance is None:
        return None
    if instance.status is not Status.DRAINING:
        is_panic = instance.is_cut_off and catalog.is_panic(key[0])
        return Sighting(instance, is_listed(instance, is_panic=is_panic))
    override = override_of(catalog.maintenance(instance.registration.service_id))
    return Sighting(instance, False, catalog.drains.get(key[:3]) is not None, override)


def entry_of(
    sighting: Sighting, changed_s: float, *, is_spare: bool = False
) -> Mirrored:
    """``is_spare``: the instance has weight 0, and others take the calls."""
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
    """Return what its client said, or would have said if it were one of Eureka's."""
    if registration.datacenter:
        original = _said_at_source(registration)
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
        # Clients put it into URLs as it is.
        host_name=f"[{host}]" if ":" in host else host,
        ip_address=host,
        port=port,
        is_port_enabled=not is_secure,
        secure_port=port if is_secure else 443,
        is_secure_port_enabled=is_secure,
        vip_address=name,
        secure_vip_address=name,
    )


def _said_at_source(copy: Registration) -> Original | None:
    """Ids repeat between datacenters, and clients keep one instance for each id."""
    try:
        said = original_of(copy)
    except msgspec.DecodeError:
        return None  # The source may run another version.
    if said is None:
        return None
    instance_id = remote_name(said.instance_id, copy.datacenter)
    return msgspec.structs.replace(said, instance_id=instance_id, alias="")


def _seniors(registration: Registration) -> dict[str, str]:
    """Return the services that had its names first, by these names in lower case."""
    return {b.name.lower(): b.senior for b in registration.bars if b.tag == SPELLING}


def _without_barred_vips(said: Original, registration: Registration) -> Original:
    """Clients sort instances by their VIP addresses, so a barred one must not show."""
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
