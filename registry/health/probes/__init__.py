"""The kinds of health checks. Each kind has a module, and an entry in ``PROBES``."""

from registry.health.probes.grpc import GrpcProbe
from registry.health.probes.http import HttpProbe
from registry.health.probes.kind import ProbeKind
from registry.health.probes.tcp import TcpProbe

PROBES: dict[str, ProbeKind] = {
    "http": ProbeKind(HttpProbe),
    "tcp": ProbeKind(TcpProbe),
    "grpc": ProbeKind(GrpcProbe, needs=("grpc", "grpc_health")),
}

KINDS: tuple[str, ...] = tuple(PROBES)
