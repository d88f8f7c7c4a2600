"""Estimates the memory of registrations' metadata, tags, annotations and checks.

``quotas.memory_model`` uses these estimates. A registration's encoded size in the log
is a poor guide: 64 short metadata values take eight times as much memory. No command
handler reads these numbers, so changing them needs no new schema.
"""

from collections.abc import Hashable

from registry.model import Registration

# These sizes were measured; see "Method" in docs/operations/sizing.md. PROBE_BYTES
# includes the probe's entry in the leader's schedule. TAG_BYTES includes the entry in
# ``NameClaims`` that reserves the tag's DNS name.
METADATA_BYTES, TAG_BYTES, ANNOTATION_BYTES = 170, 200, 300
CHECK_BYTES, PROBE_BYTES = 400, 1_100
# Registrations with equal metadata can share it in memory. ``Footprint`` counts shared
# metadata just once if it has more than this many values. Smaller metadata is counted
# for every registration, shared or not. The same rule applies to tags.
FEW = 4


def parts_bytes(registration: Registration) -> int:
    """Estimate the memory of a registration's metadata, tags, annotations and checks.

    The estimate assumes that none of these are shared with other registrations.
    """
    size_bytes = METADATA_BYTES * len(registration.metadata)
    size_bytes += ANNOTATION_BYTES * len(registration.annotations)
    if registration.tags:
        size_bytes += _tags_bytes(registration.tags)
    if registration.check or registration.health_endpoint:
        size_bytes += PROBE_BYTES
    for check in registration.checks:
        size_bytes += CHECK_BYTES + PROBE_BYTES * (not check.is_reported)
    return size_bytes


def _tags_bytes(tags: tuple[str, ...]) -> int:
    return TAG_BYTES * len(tags) + sum(map(len, tags))


class Footprint:
    """The sum of ``parts_bytes`` over many registrations.

    If registrations share a set of more than ``FEW`` metadata values or tags (see
    ``interning``), that set counts only once.
    """

    __slots__ = ("_users", "size_bytes")

    def __init__(self) -> None:
        self.size_bytes = 0
        self._users: dict[Hashable, int] = {}

    def count(self, registration: Registration, change: int) -> None:
        """Add a registration with a ``change`` of 1, or remove it with -1."""
        size_bytes = parts_bytes(registration)
        metadata, tags = registration.metadata, registration.tags
        if len(metadata) > FEW and self._has_others(id(metadata), change):
            size_bytes -= METADATA_BYTES * len(metadata)
        if len(tags) > FEW and self._has_others((registration.name, tags), change):
            size_bytes -= _tags_bytes(tags)
        self.size_bytes += change * size_bytes

    def _has_others(self, part: Hashable, change: int) -> bool:
        before = self._users.pop(part, 0)
        if after := before + change:
            self._users[part] = after
        return bool(before and after)

    def popitem(self) -> None:
        """Remove one entry, so that ``free`` can empty the map in small steps."""
        self._users.popitem()

    def __len__(self) -> int:
        return len(self._users)
