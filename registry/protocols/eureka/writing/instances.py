"""Reads what a client says of its instance. Pure; raises InvalidField.

Null and an empty text mean absent. Numbers and booleans may be texts, and the reverse.
Unknown fields are ignored, as clients send back everything that they have read.
"""

from collections.abc import Mapping
from dataclasses import dataclass

import orjson

from registry.catalog import limits
from registry.fields import FLAG, invalid, kind_of, printable, whole_number
from registry.http.reading.json_body import Fields
from registry.protocols.eureka.stored import EurekaStatus, Original
from registry.protocols.plain_errors import shown
from registry.texts import scalars

# These are Eureka's defaults.
DEFAULT_LEASE_S = 90
DEFAULT_RENEWAL_INTERVAL_S = 30
DEFAULT_SECURE_PORT = 443

# The limit for ids, and for all other texts except URLs.
MAX_TEXT_LENGTH = 512

_MAX_JAVA_INT = 2**31 - 1
_MAX_JAVA_LONG = 2**63 - 1
# Java's clients fail on the whole list if one instance names another data center.
_DATA_CENTERS = {name.lower(): name for name in ("MyOwn", "Amazon", "Netflix")}


@dataclass(frozen=True, slots=True)
class SentInstance:
    """The body of a registration."""

    original: Original
    metadata: Mapping[str, str]
    lease_s: float
    # This counts only if the instance has no override yet.
    override: EurekaStatus | None = None


class _Object:
    """One object of the body. Its keys are found in any letter case."""

    def __init__(self, value: object, name: str = "") -> None:
        self._prefix = name and f"{name}."
        pairs = _mapping(value, name).items()
        # Steeltoe has both overriddenStatus and overriddenstatus.
        self._fields = {key.lower(): item for key, item in pairs if item is not None}

    def get(self, key: str) -> object:
        value = self._fields.get(key.lower())
        return None if isinstance(value, str) and not value.strip() else value

    def child(self, key: str) -> "_Object":
        return _Object(self.get(key), self._prefix + key)

    def text(self, key: str, max_length: int = MAX_TEXT_LENGTH) -> str:
        value = self.get(key)
        if value is None:
            return ""
        if isinstance(value, str | int | float):
            value = _as_text(value).strip()
        return printable(value, self._prefix + key, max_length)

    def required(self, key: str) -> str:
        if text := self.text(key):
            return text
        raise invalid(self._prefix + key, "is missing")

    def url(self, key: str) -> str:
        return self.text(key, limits.MAX_HEALTH_ENDPOINT_LENGTH)

    def seconds(self, key: str, default: int) -> int:
        """As in Eureka, 0 and less mean the default."""
        value = self.get(key)
        found = 0.0 if value is None else scalars.seconds(value)
        if found is None:
            found = scalars.number(value)
        if found is None:
            raise invalid(self._prefix + key, "must be a number of seconds")
        return max(1, int(min(found, limits.MAX_TTL_SECONDS))) if found > 0 else default

    def texts(self, key: str) -> dict[str, str]:
        """Return a map without the type that Jackson writes into it."""
        return {
            name: _as_text(value)
            for name, value in _mapping(self.get(key), self._prefix + key).items()
            if value is not None and name != "@class"
        }


def sent_instance(document: Fields, app_in_path: str) -> SentInstance:
    """Read ``{"instance": {...}}``, or the inner object alone."""
    sent = _Object(document)
    if (inner := sent.get("instance")) is not None:
        sent = _Object(_mapping(inner, "instance"))
    override = None
    if word := sent.text("overriddenStatus"):
        override = status_of(word, "overriddenStatus")
    lease = sent.child("leaseInfo")
    return SentInstance(
        _original(sent, lease, app_in_path),
        sent.texts("metadata"),
        float(lease.seconds("durationInSecs", DEFAULT_LEASE_S)),
        None if override in (EurekaStatus.UP, EurekaStatus.UNKNOWN) else override,
    )


def status_of(word: str, field: str) -> EurekaStatus:
    """Read a status in any letter case."""
    status = EurekaStatus.__members__.get(word.strip().upper())
    if status is None:
        raise invalid(field, f"must be one of {', '.join(EurekaStatus)}")
    return status


def timestamp_ms(value: object) -> int:
    """Read ``lastDirtyTimestamp``. An invalid value counts as 0, and is not refused."""
    return _natural(value, _MAX_JAVA_LONG)


def _original(sent: _Object, lease: _Object, app_in_path: str) -> Original:
    host_name, app = sent.required("hostName"), sent.required("app").upper()
    if app != app_in_path.upper():
        raise invalid("app", f"is {shown(app)}, but the path has {shown(app_in_path)}")
    center = sent.child("dataCenterInfo")
    center_name = _DATA_CENTERS.get(center.required("name").lower(), "MyOwn")
    # As Eureka's InstanceInfo.getId().
    machine = center.child("metadata").text("instance-id")
    default_id = machine if machine and center_name == "Amazon" else host_name
    port, is_enabled = _port(sent, "port", is_enabled_by_default=True)
    secure_port, is_secure = _port(sent, "securePort", is_enabled_by_default=not port)
    return Original(
        app=app,
        instance_id=sent.text("instanceId") or default_id,
        host_name=host_name,
        ip_address=sent.text("ipAddr"),
        status=status_of(sent.text("status") or EurekaStatus.UP, "status"),
        port=port,
        is_port_enabled=is_enabled,
        secure_port=secure_port or DEFAULT_SECURE_PORT,
        is_secure_port_enabled=is_secure,
        vip_address=sent.text("vipAddress"),
        secure_vip_address=sent.text("secureVipAddress"),
        home_page_url=sent.url("homePageUrl"),
        status_page_url=sent.url("statusPageUrl"),
        health_check_url=sent.url("healthCheckUrl"),
        secure_health_check_url=sent.url("secureHealthCheckUrl"),
        app_group_name=sent.text("appGroupName"),
        asg_name=sent.text("asgName"),
        country_id=_natural(sent.get("countryId"), _MAX_JAVA_INT) or 1,
        data_center_name=center_name,
        data_center_metadata=center.texts("metadata"),
        renewal_interval_s=lease.seconds(
            "renewalIntervalInSecs", DEFAULT_RENEWAL_INTERVAL_S
        ),
        last_dirty_ms=timestamp_ms(sent.get("lastDirtyTimestamp")),
    )


def _port(sent: _Object, key: str, *, is_enabled_by_default: bool) -> tuple[int, bool]:
    """Read ``{"$": 80, "@enabled": "true"}`` or ``80``; 0 if it is absent."""
    number, said = sent.get(key), None
    if isinstance(number, dict):
        inner = sent.child(key)
        number, said = inner.get("$"), inner.get("@enabled")
        if number is None:
            raise invalid(key, 'must be a number, or {"$": 8080, "@enabled": "true"}')
    is_enabled = is_enabled_by_default
    if said is not None:
        is_enabled = FLAG.check(said, f"{key}.@enabled", None)
    if number is None or not is_enabled:
        # Clients write -1 for a port that they do not have.
        return _natural(number, limits.MAX_PORT), False
    return whole_number(number, key, 0, limits.MAX_PORT), True


def _natural(value: object, highest: int) -> int:
    found = scalars.whole_number(value)
    return found if found is not None and 0 <= found <= highest else 0


def _mapping(value: object, field: str) -> Fields:
    if isinstance(value, dict):
        return value
    if value is None or value == []:  # PHP writes an empty map like this.
        return {}
    raise invalid(field, f"must be an object, not {kind_of(value)}")


def _as_text(value: object) -> str:
    return value if isinstance(value, str) else orjson.dumps(value).decode()
