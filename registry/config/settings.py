"""The configuration of one replica, as typed values: parsed, checked and complete.

Only values and defaults are here. ``table`` lists every setting once, with its file
key, environment name and parser; ``load`` reads the JSON file, and then the
environment, which overrides it; ``rules`` checks combinations and derives missing
values. The structs are nested like the JSON file, so a dotted name means the same
everywhere.

Code without I/O, such as the state machine, never sees a Config. It gets the values
that it needs in Raft commands or as arguments.
"""

from typing import Literal, NamedTuple

import msgspec

from registry.selection.defaults import Defaults
from registry.support.names.remote_names import UNNAMED


class Address(NamedTuple):
    """A host (a name, an IPv4 or a bare IPv6 address) and a port."""

    host: str
    port: int

    def __str__(self) -> str:
        """Format the address as in the settings, with IPv6 in brackets."""
        host = f"[{self.host}]" if ":" in self.host else self.host
        return f"{host}:{self.port}"


# The socket through which this machine's administrators reach the replica. It is in the
# data directory.
ADMIN_SOCKET = "admin.sock"

# By default, health checks may not connect to these networks. They are the link-local
# addresses, and the metadata services of clouds.
DENIED_NETWORKS = (
    "169.254.0.0/16",
    "fe80::/10",
    "fd00:ec2::254/128",
    "100.100.100.200/32",
)


class HealthCheckConfig(msgspec.Struct, frozen=True):
    """How instances with a health endpoint are checked.

    ``allow``, ``deny`` and ``keep_body_from`` are valid networks in their shortest
    form; an empty ``allow`` allows all addresses.
    """

    interval_seconds: float = 30.0
    timeout_seconds: float = 5.0
    failure_threshold: int = 3
    success_threshold: int = 1
    initial_status: str = "healthy"
    deregister_after_seconds: float = 3600.0
    allow: tuple[str, ...] = ()
    deny: tuple[str, ...] = DENIED_NETWORKS
    keep_body_from: tuple[str, ...] = ()
    tls_verify: bool = True
    tls_ca_file: str = ""
    workers: int | Literal["auto"] = "auto"


class RegistrationConfig(msgspec.Struct, frozen=True):
    """Settings for how a new registration affects existing registrations."""

    exclusive_address: str = "warn"


class LoadBalancingConfig(msgspec.Struct, frozen=True):
    """How the registry picks an instance for a call."""

    strategy: str = "round_robin"
    enable_circuit_breaker: bool = True

    @property
    def defaults(self) -> Defaults:
        """The policy defaults that follow from these settings."""
        return Defaults.of(self.strategy, has_breakers=self.enable_circuit_breaker)


class ClusterSettings(msgspec.Struct, frozen=True):
    """The cluster's members, and how they communicate.

    If ``peers`` is empty, the cluster has a single replica. Once the configuration has
    been checked, these invariants hold:

    - ``node_id`` and ``data_dir`` are not empty.
    - The three TLS files are either all set or all empty.
    - For a member, ``peers`` is empty or contains ``node_id``. ``raft_bind`` is None
      exactly when there is no other member.
    - A read replica has peers, but is not one of them. It has no ``raft_bind``.
    """

    node_id: str = ""
    peers: dict[str, Address] = {}
    data_dir: str = ""
    raft_bind: Address | None = None
    advertise: str = ""
    raft_key_file: str = ""
    raft_tls_cert_file: str = ""
    raft_tls_key_file: str = ""
    raft_tls_ca_file: str = ""
    single: bool = False
    read_replica: bool = False
    raft_multiplier: int = 1


class HanaConfig(msgspec.Struct, frozen=True):
    """Where logs are shipped. Shipping is off if ``odata_url`` is empty."""

    odata_url: str = ""
    transport: str = "auto"
    username: str = ""
    password: str = ""
    password_file: str = ""
    tls_ca_file: str = ""
    allow_plaintext: bool = False
    service_key_file: str = ""

    def __repr__(self) -> str:
        """Hide the password, as a Config can appear in tracebacks and logs."""
        hidden = "hidden" if self.password else ""
        return f"HanaConfig({self.odata_url!r}, {self.username!r}, <{hidden}>)"


class AuthConfig(msgspec.Struct, frozen=True):
    """Access to the API; without a tokens file, it is open to all clients."""

    tokens_file: str = ""
    open_metrics: bool = False


class MetricsConfig(msgspec.Struct, frozen=True):
    """Settings for per-service metrics."""

    max_services: int = 500
    open_details: bool = False


class TlsConfig(msgspec.Struct, frozen=True):
    """TLS for the HTTP port. The certificate and key are both set, or both empty."""

    cert_file: str = ""
    key_file: str = ""
    client_ca_file: str = ""


class ConsulConfig(msgspec.Struct, frozen=True):
    """How the registry appears to Consul's clients."""

    datacenter: str = UNNAMED
    agent_per_machine: bool = False


class DnsConfig(msgspec.Struct, frozen=True):
    """DNS settings. DNS is off without an address.

    ``zone`` is in lower case, without a final dot.
    """

    bind_address: Address | None = None
    zone: str = "consul"
    ttl_seconds: int = 0


class XdsConfig(msgspec.Struct, frozen=True):
    """xDS over gRPC; off without an address."""

    bind_address: Address | None = None


class Config(msgspec.Struct, frozen=True):
    """All settings of one replica."""

    bind_address: Address = Address("0.0.0.0", 8100)
    log_level: str = "info"
    log_format: str = "auto"
    request_deadline_seconds: float = 5.0
    # How long a stopping replica waits for its clients to disconnect. Many clients send
    # a request every 5 s, so we wait slightly longer than that.
    connection_drain_seconds: float = 5.5
    # Lowers the replica's memory limit. With 0, the replica uses the limit of its
    # machine or cgroup, as the kernel reports it.
    memory_limit_mib: int = 0
    service_ttl_seconds: float = 300.0
    health_check: HealthCheckConfig = HealthCheckConfig()
    registration: RegistrationConfig = RegistrationConfig()
    load_balancing: LoadBalancingConfig = LoadBalancingConfig()
    dns: DnsConfig = DnsConfig()
    xds: XdsConfig = XdsConfig()
    cluster: ClusterSettings = ClusterSettings()
    auth: AuthConfig = AuthConfig()
    metrics: MetricsConfig = MetricsConfig()
    tls: TlsConfig = TlsConfig()
    consul: ConsulConfig = ConsulConfig()
    hana: HanaConfig = HanaConfig()


class Loaded(msgspec.Struct, frozen=True):
    """A configuration, with the source of each value, and warnings."""

    config: Config
    # Maps each setting's dotted name to a readable description of its source.
    origins: dict[str, str]
    warnings: tuple[str, ...] = ()


class ConfigMistakes(Exception):
    """The configuration cannot be used; ``mistakes`` has a message for each reason."""

    def __init__(self, mistakes: list[str], warnings: list[str] | None = None) -> None:
        super().__init__("; ".join(mistakes))
        self.mistakes = mistakes
        self.warnings = warnings or []
