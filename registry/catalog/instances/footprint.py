"""The memory of the parts of registrations, for ``quotas.memory_model``. Pure.

A registration's size in the log does not show it: 64 short metadata values take eight
times their size. No command reads these numbers, so they need no schema.
"""

from collections.abc import Hashable

from registry.model import Registration

# Measured; see "Method" in docs/operations/sizing.md. The size of a probed check
# includes the leader's schedule, and the size of a tag includes its claim on a name.
METADATA_BYTES, TAG_BYTES, ANNOTATION_BYTES = 170, 200, 300
CHECK_BYTES, PROBE_BYTES = 400, 1_100
# A registration with at most this many metadata values, or tags, is charged for their
# memory even if it shares them with other registrations.
FEW = 4


def parts_bytes(registration: Registration) -> int:
    """Return the memory of a registration's parts, if it shares none."""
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
    """The sum of ``parts_bytes``. Parts shared by ``interning`` count only once."""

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
