"""Parses the instance that a Eureka client sends. No I/O. Raises InvalidField.

Null and an empty string mean absent. Numbers and booleans may be sent as strings, and
strings as numbers or booleans. Each value that we ignore or change causes a warning.
Fields that Eureka's server sets itself cause no warning, because clients send back
everything that they have read.
"""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace

from msgspec import structs

from registry.discovery.reads import as_text
from registry.errors import InvalidField
from registry.http.reading.json_body import Fields
from registry.http.warnings import Warn, ignore
from registry.protocols.eureka.stored import EurekaStatus, Original
from registry.protocols.plain_errors import shown
from registry.state.catalog import limits
from registry.support.parsing import scalars
from registry.wire.fields import invalid, kind_of, printable, whole_number

# These are Eureka's defaults.
DEFAULT_LEASE_S = 90
DEFAULT_RENEWAL_INTERVAL_S = 30
DEFAULT_SECURE_PORT = 443

# The limit for ids, and for all other texts except URLs and lists of VIP addresses.
MAX_TEXT_LENGTH = 512

_MAX_JAVA_INT = 2**31 - 1
_MAX_JAVA_LONG = 2**63 - 1
_PLAIN_TIME = re.compile(r"[0-9]{13}").fullmatch
# The only valid data center names. Java's clients fail to parse the whole list if one
# instance has any other name.
_DATA_CENTERS = {name.lower(): name for name in ("MyOwn", "Amazon", "Netflix")}
_AMAZONS_CLASS = "com.netflix.appinfo.AmazonInfo"
_OTHER_CLASSES = (
    "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo",
    "com.netflix.appinfo.MyDataCenterInfo",
)
_NO_SID = ("na", "unknown")
# The fields of an instance, and of its lease, that the server sets.
_SERVERS_FIELDS = ("actionType", "lastUpdatedTimestamp")
_SERVERS_LEASE_FIELDS = (
    "evictionTimestamp",
    "lastRenewalTimestamp",
    "registrationTimestamp",
    "renewalTimestamp",
    "serviceUpTimestamp",
)


@dataclass(frozen=True, slots=True)
class SentInstance:
    """The body of a registration."""

    original: Original
    metadata: Mapping[str, str]
    # The TTL of the registration.
    lease_s: float
    # The status override in the body. Used only if the instance has no override yet.
    override: EurekaStatus | None = None


@dataclass(frozen=True, slots=True)
class _Lease:
    duration_s: int
    interval_s: int
    ttl_s: float


class _Object:
    """One object of the body. Its field names are matched in any letter case."""

    def __init__(self, value: object, warn: Warn, name: str = "") -> None:
        self._prefix = name and f"{name}."
        self._warn = warn
        self._sent = _mapping(value, name, warn)
        # The field names that the parser has read so far, in lower case.
        self._known = {"@class"}
        pairs = self._sent.items()
        # Leave out null values when lower-casing the field names. Steeltoe (a .NET
        # client) sends both `overriddenStatus` and `overriddenstatus`. If one of them
        # is null, it must not overwrite the value of the other.
        self._fields = {key.lower(): item for key, item in pairs if item is not None}

    def get(self, key: str) -> object:
        self._known.add(lower := key.lower())
        value = self._fields.get(lower)
        return None if _is_absent(value) else value

    def has_exactly(self, key: str) -> bool:
        """True if the field is present in this exact letter case, as Eureka needs."""
        return self._sent.get(key) is not None

    def warn(self, key: str, what: str) -> None:
        self._warn(f"{self._prefix}{key} {what}")

    def finish(self, *ignored: str) -> None:
        """Warn about the fields that were never read, except ``ignored``."""
        known = self._known.union(map(str.lower, ignored))
        unknown = [
            self._prefix + key
            for key, value in self._sent.items()
            if key.lower() not in known and not _is_absent(value)
        ]
        warn_of_unknown("fields", unknown, self._warn)

    def child(self, key: str) -> _Object:
        return _Object(self.get(key), self._warn, self._prefix + key)

    def text(self, key: str, max_length: int = MAX_TEXT_LENGTH) -> str:
        value = self.get(key)
        if value is None:
            return ""
        if isinstance(value, str | int | float):
            value = as_text(value).strip()
        return printable(value, self._prefix + key, max_length)

    def text_if_valid(self, key: str) -> str:
        try:
            return self.text(key)
        except InvalidField as error:
            self._warn(f"{error.detail}, so it is ignored")
            return ""

    def integer(self, key: str, default: int) -> int:
        """Return a 32-bit integer. An invalid value gives a warning and the default."""
        value = self.get(key)
        found = default if value is None else _java_integer(value)
        if found is None:
            self.warn(key, f"is no integer of 32 bits: {default} is used")
        return default if found is None else found

    def required(self, key: str) -> str:
        if text := self.text(key):
            return text
        raise invalid(self._prefix + key, "is missing")

    def free_text(self, key: str, max_length: int = MAX_TEXT_LENGTH) -> str:
        """Return a text that may hold any character, such as a line break."""
        value = self.get(key)
        if isinstance(value, str) and len(value) <= max_length:
            return value.strip()
        return self.text(key, max_length)

    def long_text(self, key: str) -> str:
        return self.free_text(key, limits.MAX_HEALTH_ENDPOINT_LENGTH)

    def status(self, key: str, default: EurekaStatus) -> EurekaStatus:
        """Read a status. As in Eureka, an invalid word means UNKNOWN."""
        try:
            return status_of(self.text(key) or default, key)
        except InvalidField as error:
            self._warn(f"{error.detail}: UNKNOWN is used")
            return EurekaStatus.UNKNOWN

    def seconds(self, key: str) -> int | None:
        """Read whole seconds. As in Eureka, only a positive number counts."""
        value = self.get(key)
        found = 0.0 if value is None else scalars.seconds(value)
        if found is None:
            found = scalars.number(value)
        if found is None:
            self.warn(key, "is ignored: it must be a number of seconds")
        if found is None or found <= 0:
            return None
        used = max(1, int(min(found, _MAX_JAVA_INT)))
        if used != found:
            rule = f"must be whole seconds from 1 to {_MAX_JAVA_INT}"
            self.warn(key, f"{rule}: {used} is used")
        return used

    def texts(self, key: str) -> dict[str, str]:
        """Return a map of strings, without the key ``@class`` that Jackson adds."""
        pairs = _mapping(self.get(key), self._prefix + key, self._warn).items()
        if nulls := [shown(name) for name, value in pairs if value is None]:
            self.warn(key, f"loses the keys whose value is null: {', '.join(nulls)}")
        return {
            name: as_text(value)
            for name, value in pairs
            if value is not None and name != "@class"
        }


def sent_instance(
    document: Fields, app_in_path: str, warn: Warn = ignore
) -> SentInstance:
    """Read ``{"instance": {...}}``, or the inner object alone."""
    sent = _Object(document, warn)
    if (inner := sent.get("instance")) is not None:
        sent.finish()
        sent = _Object(_mapping(inner, "instance", warn), warn)
    override = _override(sent)
    lease = _lease(sent.child("leaseInfo"))
    instance = SentInstance(
        _original(sent, lease, app_in_path, warn),
        sent.texts("metadata"),
        lease.ttl_s,
        override,
    )
    coordinates = sent.get("isCoordinatingDiscoveryServer")
    if coordinates is not None and scalars.flag(coordinates) is not False:
        sent.warn("isCoordinatingDiscoveryServer", "is ignored: it is always false")
    sent.finish(*_SERVERS_FIELDS)
    return instance


def warn_of_unknown(kind: str, names: Iterable[str], warn: Warn) -> None:
    """Warn once about all the unknown fields or options, if there are any."""
    if listed := ", ".join(map(shown, names)):
        warn(f"unknown {kind} are ignored: {listed}")


def status_of(word: str, field: str) -> EurekaStatus:
    """Read a status in any letter case."""
    status = EurekaStatus.__members__.get(word.strip().upper())
    if status is None:
        raise invalid(field, f"must be one of {', '.join(EurekaStatus)}")
    return status


def timestamp_ms(value: object, warn: Warn) -> int:
    """Read ``lastDirtyTimestamp``. An invalid value counts as 0, and is not refused."""
    if type(value) is str and _PLAIN_TIME(value):  # Fast path for heartbeats.
        return int(value)
    found = 0 if _is_absent(value) else scalars.whole_number(value)
    if found is not None and 0 <= found <= _MAX_JAVA_LONG:
        return found
    warn("lastDirtyTimestamp is ignored: it must be a time in milliseconds")
    return 0


def _override(sent: _Object) -> EurekaStatus | None:
    status = sent.status("overriddenStatus", EurekaStatus.UNKNOWN)
    if status is EurekaStatus.UP:
        sent.warn("overriddenStatus", "is ignored: UP overrides no status")
    return None if status in (EurekaStatus.UP, EurekaStatus.UNKNOWN) else status


def _lease(sent: _Object) -> _Lease:
    """Parse ``leaseInfo``, and compute the TTL of the registration.

    The client sends a lease duration and a heartbeat interval. The TTL is the duration
    or twice the interval, whichever is longer.

    The duration alone would not be enough. Netflix's server keeps a lease for twice the
    requested duration, so some clients get away with one heartbeat per duration. Here,
    the leases of those clients would expire.
    """
    duration_s = sent.seconds("durationInSecs") or DEFAULT_LEASE_S
    said_s = sent.seconds("renewalIntervalInSecs")
    # If a client sends a short duration but no interval, assume that it renews once per
    # duration.
    interval_s = said_s or min(duration_s, DEFAULT_RENEWAL_INTERVAL_S)
    ttl_s = float(min(max(duration_s, 2 * interval_s), limits.MAX_TTL_SECONDS))
    lasts = f"the lease lasts {ttl_s:.0f} s"
    if duration_s > ttl_s:
        sent.warn("durationInSecs", f"is above the limit: {lasts}")
    elif interval_s > duration_s:
        sent.warn("renewalIntervalInSecs", f"is above durationInSecs: {lasts}")
    sent.finish(*_SERVERS_LEASE_FIELDS)
    return _Lease(duration_s, said_s or DEFAULT_RENEWAL_INTERVAL_S, ttl_s)


def _original(sent: _Object, lease: _Lease, app_in_path: str, warn: Warn) -> Original:
    host_name, app = sent.required("hostName"), sent.required("app").upper()
    if app != app_in_path.upper():
        raise invalid("app", f"is {shown(app)}, but the path has {shown(app_in_path)}")
    center = sent.child("dataCenterInfo")
    center_name, center_metadata = _data_center(center)
    instance_id, alias = _ids(sent, host_name, center_name)
    if center_name == "Amazon":
        # Eureka's server also adds `instance-id` to this metadata.
        center_metadata.setdefault("instance-id", instance_id)
    (port, is_enabled), (secure_port, is_secure) = _ports(sent, warn)
    sid = sent.text_if_valid("sid")
    return Original(
        app=app,
        instance_id=instance_id,
        alias=alias,
        host_name=host_name,
        ip_address=sent.text("ipAddr"),
        status=sent.status("status", EurekaStatus.UP),
        port=port,
        is_port_enabled=is_enabled,
        secure_port=secure_port,
        is_secure_port_enabled=is_secure,
        vip_address=sent.long_text("vipAddress"),
        secure_vip_address=sent.long_text("secureVipAddress"),
        home_page_url=sent.long_text("homePageUrl"),
        status_page_url=sent.long_text("statusPageUrl"),
        health_check_url=sent.long_text("healthCheckUrl"),
        secure_health_check_url=sent.long_text("secureHealthCheckUrl"),
        app_group_name=sent.free_text("appGroupName"),
        asg_name=sent.free_text("asgName"),
        country_id=sent.integer("countryId", 1),
        data_center_name=center_name,
        data_center_metadata=center_metadata,
        renewal_interval_s=lease.interval_s,
        duration_s=0 if lease.duration_s == lease.ttl_s else lease.duration_s,
        last_dirty_ms=timestamp_ms(sent.get("lastDirtyTimestamp"), warn),
        sid="" if sid in _NO_SID else sid,
    )


def _ids(sent: _Object, host_name: str, center_name: str) -> tuple[str, str]:
    """Return an instance's id, and its alias (a second id) or "".

    If the client sends no ``instanceId``, the server must derive one. Netflix's server
    (in ``InstanceInfo.getId``) and Spring's server (in ``CloudJacksonJson``) derive
    different ids, and a client may expect either. So we use Spring's id if the metadata
    provides one. Netflix's id becomes the alias if it differs from the id that we use.
    """
    said, is_named = sent.text("instanceId"), sent.has_exactly("instanceId")
    if said and is_named:
        return said, ""
    center = sent.child("dataCenterInfo")
    amazons_id = center.child("metadata").text("instance-id") or host_name
    default = amazons_id if center_name == "Amazon" else host_name
    netflixs_id = amazons_id if center.get("@class") == _AMAZONS_CLASS else default
    if not said and not is_named:
        said = springs_id(host_name, _mapping(sent.get("metadata"), "metadata"))
    instance_id = said or default
    return instance_id, "" if netflixs_id == instance_id else netflixs_id


def springs_id(host_name: str, metadata: Mapping[str, object]) -> str:
    """Return the id that Spring's server takes from the metadata; empty if none."""
    value = metadata.get("instanceId")
    if _is_absent(value):
        return ""
    text = as_text(value).rstrip()
    found = text if text.startswith(host_name) else f"{host_name}:{text}"
    return found if len(found) <= MAX_TEXT_LENGTH and found.isprintable() else ""


def has_springs_id(sent: SentInstance) -> bool:
    """True if the instance has an alias, and its id is the one that Spring derives.

    Spring's server derives that id from the instance's metadata. Release 0.2.0 does not
    do so: it stores such an instance under the id that is now the alias.
    """
    said = sent.original
    springs = springs_id(said.host_name, sent.metadata)
    return bool(said.alias) and said.instance_id == springs


def under_released_id(sent: SentInstance) -> SentInstance:
    """Return the instance with the id that replicas of release 0.2.0 expect."""
    if not has_springs_id(sent):
        return sent
    said = sent.original
    swapped = structs.replace(said, instance_id=said.alias, alias=said.instance_id)
    return replace(sent, original=swapped)


def _data_center(center: _Object) -> tuple[str, dict[str, str]]:
    """Return the data center's name and metadata.

    The name determines the Java class (``@class``) that callers get.
    """
    is_implied = center.get("@class") == _AMAZONS_CLASS and not center.text("name")
    word = "Amazon" if is_implied else center.required("name")
    metadata = center.texts("metadata")
    name = _DATA_CENTERS.get(word.lower(), "MyOwn")
    if name.lower() != word.lower():
        center.warn("name", f"must be MyOwn, Amazon or Netflix: {name} is used")
    classes = (_AMAZONS_CLASS,) if name == "Amazon" else _OTHER_CLASSES
    if center.get("@class") not in (None, *classes):
        center.warn("@class", f"is ignored: callers get {classes[0]}")
    if metadata and name != "Amazon":
        center.warn("metadata", "reaches callers only if the name is Amazon")
    center.finish()
    return name, metadata


def _ports(sent: _Object, warn: Warn) -> tuple[tuple[int, bool], tuple[int, bool]]:
    """Return (number, is enabled) for the plain port and for the secure port.

    An invalid port is refused only if the other port is not usable either.
    """
    errors: list[InvalidField] = []

    def read(key: str, default: int, *, is_usual: bool) -> tuple[int, bool]:
        try:
            return _port(sent, key, default, is_enabled_by_default=is_usual)
        except InvalidField as error:
            errors.append(error)
            return default, False

    port, is_enabled = read("port", 0, is_usual=True)
    has_port = 0 < port <= limits.MAX_PORT
    secure, is_secure = read("securePort", DEFAULT_SECURE_PORT, is_usual=not has_port)
    for error in errors:
        if not is_enabled and not is_secure:
            raise error
        warn(f"{error.detail}, so it is disabled")
    if is_secure and not secure:
        secure = DEFAULT_SECURE_PORT
        sent.warn("securePort", f"is enabled, but 0: {secure} is used")
    if port and not has_port and not is_secure:
        # The plain port is out of range, and the secure port is disabled. The invalid
        # number would become the registration's port, so replace it with 0.
        port = 0
        sent.warn("port", f"must be from 0 to {limits.MAX_PORT}: 0 is used")
    return (port, is_enabled), (secure, is_secure)


def _port(
    sent: _Object, key: str, default: int, *, is_enabled_by_default: bool
) -> tuple[int, bool]:
    """Read ``{"$": 80, "@enabled": "true"}`` or ``80``."""
    number, said = sent.get(key), None
    owner, number_key = sent, key
    if isinstance(number, dict):
        owner, number_key = sent.child(key), "$"
        has_other_keys = not number.keys() <= {"$", "@enabled"}
        number, said = owner.get("$"), owner.get("@enabled")
        if number is None and has_other_keys:
            raise invalid(key, 'must be a number, or {"$": 8080, "@enabled": "true"}')
        owner.finish()
    flag = scalars.flag(said)
    if flag is None and said is not None:
        owner.warn("@enabled", "is ignored: it must be true or false")
    # Clients write -1 for a port that they do not have.
    is_missing = number is None or _java_integer(number) == -1
    if is_missing and flag:
        sent.warn(key, "has no valid number, so it is disabled")
        return default, False
    if is_missing or not (is_enabled_by_default if flag is None else flag):
        return owner.integer(number_key, default), False
    return whole_number(number, key, 0, limits.MAX_PORT), True


def _java_integer(value: object) -> int | None:
    found = scalars.whole_number(value)
    is_valid = found is not None and -_MAX_JAVA_INT - 1 <= found <= _MAX_JAVA_INT
    return found if is_valid else None


def _is_absent(value: object) -> bool:
    return value is None or (isinstance(value, str) and not value.strip())


def _mapping(value: object, field: str, warn: Warn = ignore) -> Fields:
    if isinstance(value, dict):
        return value
    if value is None or value == []:  # PHP serializes an empty map as an empty list.
        return {}
    if isinstance(value, str) and field in ("metadata", "leaseInfo"):
        # Eureka's server also ignores a string here, if the body is XML.
        warn(f"{field} is ignored: it must be an object")
        return {}
    raise invalid(field, f"must be an object, not {kind_of(value)}")
