"""Counts the first tries of calls. These counts are used to compare versions.

Retries are left out: a request that fails everywhere would count against the version
that gets its retry. Routing keys and instances are hashed into a few groups. That
limits the size of the counts, and still shows if a few keys or instances have most of
the bad calls.
"""

from collections.abc import Sequence
from typing import NamedTuple
from zlib import crc32

from registry.routing.traffic.latencies import add_sample
from registry.selection.results import GROUPS
from registry.state.catalog.commands import Key, TryCounts, VersionTries

# How long a new version or a new instance may take to warm up. During this time, its
# slow calls do not count against it.
WARM_UP_MS = 30_000
# ``group_of`` takes a CRC modulo this prime, so that all bits of the CRC affect an
# instance's group. The low bits alone would not do: a CRC is a linear function, so the
# same instances would end up in a group together in every step of a release.
_MIX = 65_521


class Tries(NamedTuple):
    """Counts the calls to one instance that were first tries, not retries.

    A call counts in at most one of ``errors``, ``given_up`` and ``client_errors``.
    """

    calls: int
    errors: int = 0
    given_up: int = 0
    client_errors: int = 0
    key_hash: int | None = None
    # The latencies of some of these calls. Latencies are needed only for calls with a
    # routing key.
    sample_ms: Sequence[float] = ()
    # False if the report has no status codes, so that 4xx responses look like
    # successes.
    has_status: bool = True


def group_of(key: Key, step_ms: int) -> int:
    """Hash an instance into a group. The groups change with each step of a release."""
    return crc32(f"{step_ms} {key[1]} {key[2]}".encode()) % _MIX % GROUPS


def add_kinds(total: TryCounts, more: Tries | TryCounts) -> None:
    """Add calls to a sum, without their latencies."""
    total.calls += more.calls
    total.errors += more.errors
    total.given_up += more.given_up
    total.client_errors += more.client_errors


def add_tries(own: VersionTries, tries: Tries, instance_group: int | None) -> None:
    """Add the counts in ``tries`` to the totals of one version.

    ``instance_group`` is the group that the called instance is hashed into (see
    ``group_of``). Unless it is None, the counts are also added to that group.
    """
    add_kinds(own.total, tries)
    if not tries.has_status:
        own.without_status += tries.calls - tries.errors - tries.given_up
    if instance_group is not None:
        add_kinds(own.by_instance.setdefault(instance_group, TryCounts()), tries)


def add_key(own: VersionTries, tries: Tries, key_hash: int) -> None:
    """Add first tries to the group that their routing key is hashed into."""
    group = own.by_key.setdefault(key_hash % GROUPS, TryCounts())
    add_kinds(group, tries)
    add_sample(group.latencies, tries.calls, tries.sample_ms)
