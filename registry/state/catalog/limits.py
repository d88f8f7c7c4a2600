"""All limits of the catalog: lengths, ranges and counts.

The API refuses values that are too long or out of range before they are proposed, so
the state machine does not check those again. But the limits on the *number* of
registrations, services and other records depend on the order of commands in the log, so
the state machine enforces them; see ``Limits``.

Changing a limit changes the outcome of some commands. All replicas must therefore
switch to a new limit together, as they do for a new schema (invariant I1).

Patterns are for ``re.fullmatch``. Lengths are in characters, unless the name says
bytes.
"""

from dataclasses import dataclass, replace
from functools import lru_cache

MAX_NAME_LENGTH = 255
# No slash and no leading dot, as a name is one segment of a path.
NAME_PATTERN = r"[A-Za-z0-9_][A-Za-z0-9._:~-]{0,254}"
_IDENTIFIER = (
    "letters (a-z, A-Z), digits and ._:~-, and begin with a letter, a digit or _"
)
NAME_RULE = f"must have 1 to {MAX_NAME_LENGTH} {_IDENTIFIER}"

MAX_SERVICE_ID_LENGTH = 128
SERVICE_ID_PATTERN = r"[A-Za-z0-9_][A-Za-z0-9._:~-]{0,127}"
SERVICE_ID_RULE = f"must have 1 to {MAX_SERVICE_ID_LENGTH} {_IDENTIFIER}"

MAX_HOST_LENGTH = 253
# The characters of host names and IP addresses, including the underscore, which Docker
# Compose uses. None of them can change the meaning of a URL. The full validation of
# hosts is in `registry/http/reading/hosts.py`.
HOST_PATTERN = r"[A-Za-z0-9._:%\[\]-]{1,253}"

MIN_PORT = 1
MAX_PORT = 65_535

MAX_HEALTH_ENDPOINT_LENGTH = 2_048

# The limits on tags are high, because gateways such as Traefik read their routing rules
# from tags.
MAX_TAGS = 128
MAX_TAG_LENGTH = 1_024
# The most bytes that a registration's tags may take together, as UTF-8 JSON.
MAX_TAGS_BYTES = 16_384

MAX_METADATA_KEYS = 64
MAX_METADATA_KEY_LENGTH = 128
MAX_METADATA_STRING_LENGTH = 1_024
# The most bytes that a registration's metadata may take, as UTF-8 JSON.
MAX_METADATA_BYTES = 8_192
MIN_METADATA_INTEGER = -(2**63)
# Integers in metadata must fit into msgpack, whose range goes from the smallest int64
# to the largest uint64. Floats must be in the same range, because in JSON an integer
# outside this range cannot be told from a float.
MAX_METADATA_INTEGER = 2**64 - 1

# The maximum length of a label, such as the zone or the version.
MAX_LABEL_LENGTH = 128

MIN_WEIGHT = 0
MAX_WEIGHT = 65_535

MIN_TTL_SECONDS = 1.0
# Thirty days. A TTL of 0 is also allowed, and means that the lease never expires.
MAX_TTL_SECONDS = 2_592_000.0

MAX_CAUSE_LENGTH = 256

# The maximum length of each of two texts in a sync's copy: where the copy comes from,
# and why its source reports it as unhealthy.
MAX_ORIGIN_LENGTH = 512

MAX_CHECKS = 16
MAX_CHECK_ID_LENGTH = 256
# The most bytes that a registration's named checks may take together in the log.
MAX_CHECKS_BYTES = 16_384
# A check's output is truncated to this length. Each named check counts this many bytes
# towards MAX_BYTES.
MAX_OUTPUT_LENGTH = 512
# The most bytes that a registration's annotations may take together in the log.
MAX_ANNOTATIONS_BYTES = 8_192

# How much of a failed check's response body is kept.
MAX_BODY_LENGTH = 512
# The most registrations for which response bodies of failed checks are kept.
MAX_BODIES = 10_000

MAX_REGISTRATIONS_PER_INSTANCE = 64
MAX_REGISTRATIONS = 1_000_000
MAX_SERVICES = 100_000
# The limit on the total size of all registrations, measured as encoded commands.
MAX_BYTES = 2 * 1024**3
# A link may add a copy only while the catalog is below this share of its limits on
# registrations, services and bytes.
LINKS_SHARE = 0.5
# Expired registrations are remembered so that a heartbeat can revive them. These are
# the limits on their number and their total size. Beyond a limit, the oldest are
# dropped.
MAX_GONE = 100_000
MAX_GONE_BYTES = 256 * 1024**2
# How many ended registrations are remembered for `registry why`. Such a registration
# was deregistered, or was dropped because its instance had too many registrations.
# Before schema 9, it may also have been evicted by another service.
MAX_ENDED = 20_000
MAX_ENDED_BYTES = 64 * 1024**2
# A service keeps its claim on a name or tag ("I had it first") for a while after its
# last registration with that name or tag has ended. These are the limits on such unused
# claims: in total, and for the tags of one service.
MAX_LEFT_CLAIMS = 50_000
MAX_LEFT_TAGS_OF_SERVICE = 256
# How long expired registrations, ended registrations and unused claims on names are
# remembered: one day. Time in which the cluster cannot accept heartbeats does not
# count.
GONE_FOR_S = 86_400.0

# A Register command with ``exclusive`` set ends the registrations of other services at
# its address. One command ends at most this many, which takes some milliseconds. If any
# are left, the next exclusive Register at that address ends more.
MAX_CLEARED = 100
# To find the registrations that it must end, an exclusive Register examines at most
# this many. It does not end those that have set ``shares_address``.
MAX_LOOKED_AT_TO_CLEAR = 1_000

MAX_SYNCS = 5_000
# The most syncs that may be links to other datacenters. MAX_LINK_PATTERNS limits each
# list of service names and prefixes in a link's settings, such as ``failover``.
MAX_LINKS = 64
MAX_LINK_PATTERNS = 100
MAX_LINK_ORDER = 1_000
# Matches a service name such as `shop`, a prefix such as `shop-*`, or `*` alone.
SERVICES_PATTERN = rf"(?:{NAME_PATTERN}\*?|\*)"
SERVICES_RULE = "must be the name of a service, or the start of names and *"
# The most problems that a sync may list in one report to the registry.
MAX_SYNC_PROBLEMS = 10
# The most copies in one request of a sync, the most bytes of that request, and the most
# copies that one EndSync command ends.
MAX_COPIES_AT_ONCE = 100
MAX_COPIES_BYTES = 512 * 1024
MAX_COPIES_ENDED = 500
# The most names and addresses that a sync's copy may have for its machine.
MAX_MACHINE_NAMES = 8
# The most service names that all syncs together may reserve.
MAX_RESERVED_NAMES = 50_000

# The most outage records that are kept for each state: down, dismissed and idle.
MAX_OUTAGES = 20_000
# The catalog remembers recent problems of services, such as lost instances and crashes.
# It keeps at most this many records for each kind of problem and each retention period.
MAX_SETBACKS = 20_000
# An expectation says how many instances a service should have. Operators may declare at
# most this many expectations. Expectations from metadata are stored when a service's
# last instance ends; they have their own limit of the same size.
MAX_EXPECTATIONS = 10_000
# The most instances that can be expected of a service.
MAX_EXPECTED = MAX_REGISTRATIONS
# A dependency is one caller of one service. These are the limits on dependencies: in
# total, for one service, and for names that no service has.
MAX_DEPENDENCIES = 50_000
MAX_CALLERS = 500
MAX_UNKNOWN_DEPENDENCIES = 1_000

# The most tokens that the cluster stores. The same limit applies separately to the
# records of removed tokens, and to the records of tokens that lost their access to
# keys.
MAX_TOKENS = 10_000
MAX_TOKEN_BYTES = 16 * 1024**2

MAX_DRAINS = 10_000
# The most addresses of lost instances that are remembered, so that failovers can avoid
# them.
MAX_VACATED = 50_000
MAX_POLICIES = 10_000
# The most bytes of former policies that are kept, for all services together.
MAX_PAST_POLICY_BYTES = 32 * 1024**2
MAX_REASON_LENGTH = 200
MAX_HISTORY = 100_000
MAX_HISTORY_OF_SERVICE = 50
# The most history entries that are kept for the services of other datacenters.
MAX_REMOTE_HISTORY = 20_000
# The most events that are kept until the leader has shipped them to a durable log.
# While there is a leader, only the events of the last few seconds are waiting.
MAX_EVENTS = 20_000
# Clients that use little of a shared limit may exceed it by this percentage; see
# ``budgets.fair_share``.
RESERVE_PCT = 10


def with_reserve(limit: int, uses_reserve: bool = True) -> int:
    """Return a cluster-wide limit plus the reserve for clients that use little of it.

    >>> with_reserve(20_000), with_reserve(4), with_reserve(4, False)
    (22000, 5, 4)
    """
    return limit + -(-limit * RESERVE_PCT // 100) if uses_reserve else limit


@dataclass(frozen=True, slots=True)
class Limits:
    """The most registrations, services and other records that the catalog stores.

    The limits must be the same on every replica. Production always uses ``LIMITS``, and
    only tests use smaller limits.
    """

    registrations: int = MAX_REGISTRATIONS
    registrations_per_instance: int = MAX_REGISTRATIONS_PER_INSTANCE
    services: int = MAX_SERVICES
    bytes: int = MAX_BYTES
    gone: int = MAX_GONE
    gone_bytes: int = MAX_GONE_BYTES
    ended: int = MAX_ENDED
    ended_bytes: int = MAX_ENDED_BYTES
    cleared: int = MAX_CLEARED
    drains: int = MAX_DRAINS
    vacated: int = MAX_VACATED
    bodies: int = MAX_BODIES
    policies: int = MAX_POLICIES
    past_policy_bytes: int = MAX_PAST_POLICY_BYTES
    history: int = MAX_HISTORY
    remote_history: int = MAX_REMOTE_HISTORY
    history_of_service: int = MAX_HISTORY_OF_SERVICE
    events: int = MAX_EVENTS
    syncs: int = MAX_SYNCS
    copies_ended: int = MAX_COPIES_ENDED
    reserved_names: int = MAX_RESERVED_NAMES
    outages: int = MAX_OUTAGES
    setbacks: int = MAX_SETBACKS
    expectations: int = MAX_EXPECTATIONS
    dependencies: int = MAX_DEPENDENCIES
    callers: int = MAX_CALLERS
    unknown_dependencies: int = MAX_UNKNOWN_DEPENDENCIES
    left_claims: int = MAX_LEFT_CLAIMS
    left_tags_of_service: int = MAX_LEFT_TAGS_OF_SERVICE
    tokens: int = MAX_TOKENS
    token_bytes: int = MAX_TOKEN_BYTES


_SHARED = (
    "registrations", "services", "bytes", "drains", "policies", "expectations", "syncs"
)  # fmt: skip
LIMITS = Limits()


@lru_cache(maxsize=8)
def with_reserves(limits: Limits) -> Limits:
    """Return the limits with each cluster-wide one raised by ``RESERVE_PCT``.

    The raised limits apply to clients that have few entries, so that such a client can
    still write when another client has filled a limit.
    """
    return replace(limits, **{n: with_reserve(getattr(limits, n)) for n in _SHARED})
