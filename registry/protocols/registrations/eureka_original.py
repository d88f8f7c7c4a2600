"""The content of the annotation `eureka`.

The annotation is stored in the Raft log, and is copied by links to other datacenters.
"""

from collections.abc import Collection
from enum import StrEnum

import msgspec
from msgspec.structs import replace


class EurekaStatus(StrEnum):
    """An instance's status in Eureka. Callers use only instances that are UP."""

    UP = "UP"
    DOWN = "DOWN"
    STARTING = "STARTING"
    OUT_OF_SERVICE = "OUT_OF_SERVICE"
    UNKNOWN = "UNKNOWN"


class Original(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    """What a Eureka client sent about its instance.

    Callers get these values back, except for the secrets in them. The metadata and the
    lease are stored in the registration's own fields.
    """

    # The application's name, in upper case.
    app: str
    instance_id: str
    host_name: str
    ip_address: str = ""
    # The status that the client sent. It is kept here even while Eureka's status
    # override makes callers see a different status.
    status: EurekaStatus = EurekaStatus.UP
    port: int = 0
    is_port_enabled: bool = True
    secure_port: int = 443
    is_secure_port_enabled: bool = False
    # Each of the two VIP fields may hold several names, separated by commas.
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
    data_center_metadata: dict[str, str] = {}
    renewal_interval_s: int = 30
    # When the client last changed these values, by its own clock; 0 if it did not say.
    last_dirty_ms: int = 0
    # The following fields were added later. Older releases ignore them.
    sid: str = ""
    # The lease duration that the client sent, or 0 if it equals the registration's TTL.
    duration_s: int = 0
    # The id that Netflix's own server would give the instance, if it differs from ours.
    alias: str = ""
    # The metadata entries that did not fit within the limits of the registration's
    # metadata.
    more_metadata: dict[str, str] = {}

    @property
    def urls(self) -> dict[str, str]:
        """The URLs that were sent, by Eureka's names. They may hold secrets."""
        urls = {
            "homePageUrl": self.home_page_url,
            "statusPageUrl": self.status_page_url,
            "healthCheckUrl": self.health_check_url,
            "secureHealthCheckUrl": self.secure_health_check_url,
        }
        return {field: url for field, url in urls.items() if url}

    def without_vips(self, barred: Collection[str]) -> Original:
        """Return a copy in which the names in ``barred`` are no longer VIP addresses.

        A VIP address is a name by which Eureka's callers look up instances. The names
        in ``barred`` must be in lower case.
        """
        plain, secure = (
            ",".join(v for v in vips.split(",") if v.strip().lower() not in barred)
            for vips in (self.vip_address, self.secure_vip_address)
        )
        return replace(self, vip_address=plain, secure_vip_address=secure)
