"""Handles containers that share another container's network, as in a Podman pod.

The container that has the network is called the owner. Another container joins the
network that the owner has at that moment. When the owner ends, the engine disconnects
that network, and gives the owner's next run a new one. The other container keeps
running in the old, dead network. No field of the API shows that, so we compare the
start times of the two containers.
"""

from collections.abc import Awaitable, Callable

from registry.sync.docker.answers import NEVER, Container

# The maximum length of a chain of network owners. Chains occur because an owner may
# itself use another container's network. Among ended containers, docker even allows
# cycles.
MAX_OWNERS = 8


async def join_owner(
    container: Container,
    inspect: Callable[[str], Awaitable[Container | None]],
    machine_name: str,
) -> str:
    """Copy the network owner's addresses to a container.

    Return why the container has lost that network, or '' if it has not.
    """
    owner, joined = container, []
    for _ in range(MAX_OWNERS):
        mode, _colon, owner_id = owner.host_config.network_mode.partition(":")
        if mode != "container":
            break
        joined.append(owner.state.started_at)
        if (found := await inspect(owner_id)) is None:
            # The owner is gone, but a container inherits its owner's host name. If that
            # host name is the machine's name, the owner used the host's network, which
            # still exists.
            if machine_name and container.config.hostname == machine_name:
                container.host_config.network_mode = "host"
                return ""
            return _lost(owner_id[:12], "was removed; create this container again")
        owner = found
    container.host_config.network_mode = owner.host_config.network_mode
    container.network_settings = owner.network_settings
    # A container cannot lose the host's network, because that network outlasts every
    # container.
    if owner is container or owner.host_config.network_mode == "host":
        return ""
    name = owner.name.lstrip("/")
    if not owner.is_alive and owner.state.status != "stopping":
        return _lost(name, "has ended; start that, then restart this container")
    if any(NEVER < at < owner.state.started_at for at in joined):
        return _lost(name, "has restarted; restart this container, too")
    return ""


def _lost(owner: str, what: str) -> str:
    return f"it shares the network of container {owner}, which {what}"
