"""What a token permits, for which services, and how often. No I/O."""

from collections.abc import Mapping
from dataclasses import dataclass
from enum import StrEnum

from registry.model import MARK
from registry.support.names.prefix_patterns import matches, matches_tree
from registry.support.names.remote_names import datacenter_of, is_remote, plain_name

# In a token's entry, this pattern stands for all services. A client needs this pattern
# for any request that concerns all services.
EVERY = "*"
_ROUNDING_S = 1e-6


class Permission(StrEnum):
    """The permissions of a token's entry."""

    # Register, renew, drain and deregister instances.
    REGISTER = "register"
    # Read lists of instances, picks, event streams and histories.
    DISCOVER = "discover"
    # Report the outcome of calls.
    REPORT = "report"
    # Set policies.
    POLICY = "policy"
    # Hold locks. To take part in an election, a client needs ``REGISTER`` instead.
    LOCK = "lock"
    # Write the copies of another datacenter's instances. The patterns of this
    # permission name datacenters, not services.
    LINK = "link"
    # Read keys, and see all sessions.
    READ_KEYS = "read_keys"
    # Write and lock keys, and hold sessions. This permission includes reading the same
    # keys.
    WRITE_KEYS = "write_keys"
    # Download snapshots, which hold all services, the secrets of their checks, and all
    # keys.
    BACKUP = "backup"
    # Includes all other permissions, and allows changes to the cluster.
    ADMIN = "admin"


# An entry grants these permissions per service.
PER_SERVICE = (
    Permission.REGISTER,
    Permission.DISCOVER,
    Permission.REPORT,
    Permission.POLICY,
)
# For these permissions, a token entry lists names, or prefixes of names.
PER_NAME = (*PER_SERVICE, Permission.LOCK, Permission.LINK)
# For these permissions, a token entry lists keys of the key-value store, not services.
PER_KEY = (Permission.READ_KEYS, Permission.WRITE_KEYS)


def needed_for(permission: Permission, service: str) -> tuple[Permission, str]:
    """Return the permission and the name that an entry must list for a service.

    Normally these are just the arguments. The exception is a service of another
    datacenter, such as ``shop@west``. To register its instances, a client needs the
    permission ``link`` for ``west``. The other permissions on services are checked for
    the plain name ``shop``.
    """
    if permission not in PER_SERVICE or not is_remote(service):
        return permission, service
    if permission is Permission.REGISTER:
        return Permission.LINK, datacenter_of(service)
    return permission, plain_name(service)


class RateLimit:
    """Limits requests per second. A whole second's requests may come at once.

    This class uses the generic cell rate algorithm (ITU-T I.371), whose only state is
    the time at which the next request would be due.
    """

    def __init__(self, per_second: float) -> None:
        self.per_second = per_second
        self._each_s = 1 / per_second
        # The burst tolerance: how far ahead of schedule a request may arrive.
        self._early_s = max(0.0, 1 - self._each_s)
        self._due_s = 0.0

    def wait_s(self, now_s: float) -> float:
        """Count a request and return 0, or return how long the client must wait."""
        due_s = max(self._due_s, now_s)
        wait_s = due_s - self._early_s - now_s
        if wait_s > _ROUNDING_S:
            return wait_s
        self._due_s = due_s + self._each_s
        return 0.0

    def take_back(self) -> None:
        """Stop counting the last request towards the limit."""
        self._due_s -= self._each_s


@dataclass(frozen=True, slots=True)
class Grant:
    """What one client may do.

    ``services`` maps each permission to the names for which the client has it. A name
    that ends in ``*`` stands for all names with that prefix.
    """

    # The client's name, for the log.
    name: str
    services: Mapping[Permission, tuple[str, ...]]
    is_admin: bool = False
    # None means that there is no limit.
    rate_limit: RateLimit | None = None
    # When the signed token expires, in seconds since the epoch. None for other tokens.
    expires_s: float | None = None
    # True if the client has ``BACKUP`` only because it may discover all services and no
    # entry sets ``backup``. The snapshots that this client gets leave out the key-value
    # store.
    backs_up_by_discover: bool = False
    # The ids of the token entries that this grant was built from. ``is_of_cluster`` is
    # True if the cluster stores any of these entries.
    entry_ids: tuple[str, ...] = ()
    is_of_cluster: bool = False
    # The uid of the pod that the signed token is bound to, if any.
    pod: str = ""
    # True if the client's token comes from an issuer at which people log in.
    is_person: bool = False

    def patterns(self, permission: Permission) -> tuple[str, ...]:
        """Return the services, locks or keys for which the client has a permission."""
        return (EVERY,) if self.is_admin else self.services.get(permission, ())

    def allows(self, permission: Permission, service: str) -> bool:
        """True if the client has a permission for ``service``.

        To ask about all services, pass ``EVERY``.
        """
        if MARK in service:
            permission, service = needed_for(permission, service)
        patterns = self.services.get(permission, ())
        return self.is_admin or service in patterns or matches(patterns, service)

    def allows_tree(self, permission: Permission, prefix: str) -> bool:
        """True if the permission covers every possible key under ``prefix``."""
        return matches_tree(self.patterns(permission), prefix)


def home_of(grant: Grant | None) -> str:
    """Say where a client's permissions are configured, for an error message."""
    if grant is not None and grant.is_of_cluster:
        return "in the cluster's tokens (see `registry token change`)"
    return "in the tokens file"


# The grant that ``Gate.admit_optional`` returns for a client without the permission. It
# permits nothing.
STRANGER = Grant("", {})
