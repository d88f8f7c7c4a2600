"""A map of sets that uses little memory when most sets have only one member.

Small groups are stored as tuples: a set takes 216 bytes, and a tuple with one member
takes 48. When service names keep changing, the catalog's historical records hold about
200,000 such groups.
"""

# A group that grows beyond this becomes a set, so that a change takes constant time.
MAX_IN_TUPLE = 8


class Groups[K, V](dict[K, tuple[V, ...] | set[V]]):
    """Maps each key to a group of members. Groups are unordered and never empty."""

    __slots__ = ()

    def add(self, key: K, member: V) -> None:
        """Add a member, unless the group has it."""
        group = self.get(key, ())
        if isinstance(group, set):
            group.add(member)
        elif member not in group:
            is_small = len(group) < MAX_IN_TUPLE
            self[key] = (*group, member) if is_small else {*group, member}

    def remove(self, key: K, member: V) -> None:
        """Remove a member, which must be in the group."""
        group = self[key]
        if isinstance(group, set):
            group.remove(member)
        else:
            place = group.index(member)
            group = self[key] = group[:place] + group[place + 1 :]
        if not group:
            del self[key]
