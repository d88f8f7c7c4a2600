"""The tag that the elected instance of a service has."""

LEADER = "leader"


def without_leader_tag(tags: tuple[str, ...]) -> tuple[str, ...]:
    """Return the tags without the leader tag, in any letter case."""
    return tuple([tag for tag in tags if not is_leader_tag(tag)])


def is_leader_tag(tag: str) -> bool:
    """True for the leader tag in any letter case, as Consul and DNS ignore case."""
    return tag.lower() == LEADER
