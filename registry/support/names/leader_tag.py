"""The tag that the elected instance of a service has. Pure."""

LEADER = "leader"


def without_leader_tag(tags: tuple[str, ...]) -> tuple[str, ...]:
    """Return the tags that an election leaves alone."""
    return tuple([tag for tag in tags if not is_leader_tag(tag)])


def is_leader_tag(tag: str) -> bool:
    """Consul's API and DNS ignore the letter case of tags."""
    return tag.lower() == LEADER
