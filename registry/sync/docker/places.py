"""Finds the address to list for a container. If in doubt, it reports an error."""

import socket
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass

from registry.client.presence.hosts import NetworkRoute, best_host
from registry.support.names.addresses import is_loopback, is_wildcard
from registry.sync.docker.answers import Binding, Container, Info, Summary
from registry.sync.docker.labels import LabelledService


class MachineUnknown(ValueError):
    """The container's address depends on the machine's address, which is unknown."""


@dataclass(frozen=True, slots=True)
class Machine:
    """The address of the engine's machine, or else why it is not known."""

    host: str = ""
    doubt: str = ""

    def required(self) -> str:
        """Return the address. Raises MachineUnknown."""
        if not self.host:
            raise MachineUnknown(
                f"the address of its machine is unknown, as {self.doubt}. Give the sync"
                " --host ADDRESS (127.0.0.1 if all callers run there), or --network"
            )
        return self.host


def machine_of(
    info: Info,
    running: Sequence[Summary],
    own: Sequence[str],
    has: Callable[[str], bool],
) -> Machine:
    """Find the address of the machine on which the container engine runs.

    This succeeds only if the sync runs on that machine, and uses its network. ``own``
    holds the local IP addresses from which this process reaches the registry.
    ``has(address)`` returns True if this process can listen on that address.
    """
    if info.name != socket.gethostname() or "Docker Desktop" in info.operating_system:
        return Machine(doubt="the sync runs in a container or on another machine")
    if not own:
        return Machine(doubt="the sync has no route to the registry")
    networks = [
        attached
        for one in running
        for attached in (one.network_settings.networks or {}).values()
    ]
    # A sync in a container may have the same host name as the machine, and so pass the
    # test above. The tests below detect that case, too.
    gateways = {one.gateway for one in networks if one.gateway}
    if gateways and not any(map(has, gateways)):
        return Machine(doubt="the sync has another network than the engine")
    internal = {at for one in networks for at in (one.ipv4, one.ipv6)} | gateways
    outer = [one for one in own if not is_loopback(one) and one not in internal]
    if not outer:
        return Machine(doubt=f"the sync reaches the registry only from {own[0]}")
    return Machine(best_host(map(NetworkRoute, outer)))


def place_of(
    service: LabelledService, container: Container, machine: Machine, network: str
) -> tuple[str, int]:
    """Return the host and the port to list. Raises ValueError."""
    exposed = container.config.exposed_ports
    if container.host_config.network_mode == "host":
        port = _port(service, exposed, "exposes")
        return service.host or machine.required(), _number(port)
    if network := service.network or network:
        address = _address_in(network, container)
        return service.host or address, _number(_port(service, exposed, "exposes"))
    published = {
        port: usable
        for port, bindings in (container.network_settings.ports or {}).items()
        if (usable := [one for one in bindings if one.host_port.isdecimal()])
    }
    if not published or (service.port and service.port not in published):
        raise ValueError(
            f"it publishes {', '.join(sorted(published)) or 'no port'}."
            f" {service.prefix}port is a port inside the container; publish"
            f" {service.port or 'one'}, or give the sync --network"
        )
    port = _port(service, published, "publishes")
    return _published(published[port], service, machine)


def _port(service: LabelledService, ports: Collection[str], verb: str) -> str:
    if service.port:
        return service.port
    if len(set(map(_number, ports))) != 1:
        found = ", ".join(sorted(ports)) or "no port"
        raise ValueError(f"it {verb} {found}; name one in {service.prefix}port")
    return min(ports)  # TCP before UDP.


def _number(port: str) -> int:
    return int(port.partition("/")[0])


def _address_in(network: str, container: Container) -> str:
    addresses = {
        name: address
        for name, attached in (container.network_settings.networks or {}).items()
        if (address := attached.ipv4 or attached.ipv6)
    }
    if network not in addresses:
        others = ", ".join(sorted(addresses)) or "none"
        raise ValueError(f"it is not in the network {network}; its networks: {others}")
    return addresses[network]


def _published(
    bindings: Sequence[Binding], service: LabelledService, machine: Machine
) -> tuple[str, int]:
    host = service.host or machine.host

    def rank(one: Binding) -> tuple[object, ...]:
        # A randomly assigned host port can differ between IPv4 and IPv6, so prefer the
        # binding that fits the host.
        at = one.host_ip
        is_other_family = (":" in at) != (":" in host)
        return at != host, is_loopback(at), is_other_family, at, int(one.host_port)

    best = min(bindings, key=rank)
    bound, port = best.host_ip or "0.0.0.0", int(best.host_port)
    listed = service.host or (machine.required() if is_wildcard(bound) else bound)
    if is_loopback(bound) and not is_loopback(host):
        raise ValueError(
            f"port {port} is published only on {bound}, which other machines cannot"
            " reach. Publish it on another address, or if all callers run there, set"
            f" {service.prefix}host={bound}"
        )
    if ":" in listed and ":" not in bound:
        raise ValueError(f"port {port} is published only for IPv4, not on {listed}")
    return listed, port
