"""How a registration of Eureka's clients stands in the catalog.

What the catalog has no field for is one annotation, and a status override is a
maintenance with a certain reason. Both are stored in the log, so their names and texts
never change.
"""

from enum import StrEnum

import msgspec

from registry.model import Drain, InstanceDescription, Registration

ANNOTATION = "eureka"
# The status follows.
OVERRIDE_REASON = "Eureka's status override: "


class EurekaStatus(StrEnum):
    """Callers use only instances that are UP."""

    UP = "UP"
    DOWN = "DOWN"
    STARTING = "STARTING"
    OUT_OF_SERVICE = "OUT_OF_SERVICE"
    UNKNOWN = "UNKNOWN"


class Original(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    """What a client said of its instance, and callers must get back unchanged.

    Its metadata and its lease are in the registration's own fields.
    """

    # In upper case.
    app: str
    instance_id: str
    host_name: str
    ip_address: str = ""
    # The client's own word, whatever overrides it.
    status: EurekaStatus = EurekaStatus.UP
    port: int = 0
    is_port_enabled: bool = True
    secure_port: int = 443
    is_secure_port_enabled: bool = False
    # Each may hold several names, with commas between them.
    vip_address: str = ""
    secure_vip_address: str = ""
    home_page_url: str = ""
    status_page_url: str = ""
    health_check_url: str = ""
    secure_health_check_url: str = ""
    app_group_name: str = ""
    asg_name: str = ""
    country_id: int = 1
    data_center_name: str = "MyOwn"
    # Its "@class", if it sent one.
    data_center_class: str = ""
    data_center_metadata: dict[str, str] = {}
    renewal_interval_s: int = 30
    # By the client's clock: when it last changed any of this. 0: it did not say.
    last_dirty_ms: int = 0


_DECODER = msgspec.json.Decoder(Original)


def as_annotation(original: Original) -> tuple[str, str]:
    """Return the pair for ``InstanceDescription.annotations``."""
    return ANNOTATION, msgspec.json.encode(original).decode()


def original_of(described: InstanceDescription) -> Original | None:
    """Return what Eureka's client said; None if another API made the registration."""
    for key, value in described.annotations:
        if key == ANNOTATION:
            return _DECODER.decode(value)
    return None


def identity_of(registration: Registration) -> tuple[str, str]:
    """Return the application and the id by which Eureka's clients know it."""
    original = original_of(registration)
    if original is None:
        return registration.name.upper(), registration.service_id
    return original.app, original.instance_id


def override_of(maintenance: Drain | None) -> EurekaStatus | None:
    """Return the status that overrides an instance's own, if any."""
    if maintenance is None or not maintenance.reason.startswith(OVERRIDE_REASON):
        return None
    return EurekaStatus.__members__.get(maintenance.reason[len(OVERRIDE_REASON) :])
