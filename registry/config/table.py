"""The table of all settings: file key, environment variable, parser and help text.

`registry serve`, `registry config` and docs/reference/configuration.md all use it, so a
setting that is not here does not exist. After a change, run `make settings`. The
defaults are in ``registry.config.settings``. Names without our prefix, such as
SERVICE_TTL, come from this product's predecessor.
"""

from dataclasses import dataclass

from registry.config.parsers import (
    Parser,
    address,
    count,
    memory_mib,
    networks,
    one_of,
    parse_advertise,
    parse_datacenter,
    parse_flag,
    parse_log_url,
    parse_node_id,
    parse_path,
    parse_peers,
    parse_secret,
    parse_text,
    parse_workers,
    parse_zone,
    seconds,
    whole_seconds,
)
from registry.config.settings import Address, Config
from registry.selection.balancing import NAMES as STRATEGIES
from registry.state.catalog.limits import MAX_TTL_SECONDS, MIN_TTL_SECONDS
from registry.telemetry.sinks import SINKS


@dataclass(frozen=True, slots=True)
class Setting:
    """One setting.

    ``name`` is its dotted path, both in the configuration file and in Config.
    """

    name: str
    # The name of the environment variable. Empty if the setting exists only in the
    # file.
    env: str
    parse: Parser
    help: str
    secret: bool = False
    # An alternative key in the configuration file, and an alternative environment
    # variable.
    alias: str = ""
    env_alias: str = ""


SETTINGS: tuple[Setting, ...] = (
    Setting(
        "bind_address",
        "SERVICE_REGISTRY_BIND",
        address(min_port=0, is_own=True),
        "address of the HTTP API; `[::]` serves IPv4 and IPv6, and port 0 picks a free"
        " port",
    ),
    Setting(
        "log_level",
        "SERVICE_REGISTRY_LOG_LEVEL",
        one_of("debug", "info", "warning", "error", also={"warn": "warning"}),
        "debug, info, warning or error",
    ),
    Setting(
        "log_format",
        "SERVICE_REGISTRY_LOG_FORMAT",
        one_of("auto", "json", "console"),
        "json, console or auto (console on a terminal, otherwise json)",
    ),
    Setting(
        "request_deadline_seconds",
        "SERVICE_REGISTRY_REQUEST_DEADLINE",
        seconds(min_s=0.1, max_s=300),
        "how long a request may wait for the cluster",
    ),
    Setting(
        "connection_drain_seconds",
        "SERVICE_REGISTRY_CONNECTION_DRAIN",
        seconds(min_s=0, max_s=300),
        "how long a stopping replica waits for its clients to disconnect",
    ),
    Setting(
        "memory_limit_mib",
        "SERVICE_REGISTRY_MEMORY_LIMIT_MIB",
        memory_mib,
        "lowers the replica's memory limit to this many MiB; 0 uses the machine's or"
        " cgroup's limit",
    ),
    Setting(
        "service_ttl_seconds",
        "SERVICE_TTL",
        seconds(min_s=MIN_TTL_SECONDS, max_s=MAX_TTL_SECONDS, zero="never"),
        "default lease: how long a registration lives without a heartbeat or a"
        " passing check; 0 means forever",
    ),
    Setting(
        "health_check.interval_seconds",
        "HEALTH_CHECK_INTERVAL",
        seconds(min_s=0.1, max_s=86_400),
        "time between two checks of an instance",
    ),
    Setting(
        "health_check.timeout_seconds",
        "HEALTH_CHECK_TIMEOUT",
        seconds(min_s=0.05, max_s=300),
        "timeout of one check",
    ),
    Setting(
        "health_check.failure_threshold",
        "HEALTH_CHECK_FAILURES",
        count(min_count=1, max_count=1000),
        "failures in a row before an instance is unhealthy",
    ),
    Setting(
        "health_check.success_threshold",
        "HEALTH_CHECK_SUCCESSES",
        count(min_count=1, max_count=1000),
        "passes in a row before an instance is healthy again",
    ),
    Setting(
        "health_check.initial_status",
        "",
        one_of("healthy", "starting"),
        "status of a new instance: healthy, or starting (unlisted until a check"
        " passes)",
    ),
    Setting(
        "health_check.deregister_after_seconds",
        "",
        seconds(min_s=1, max_s=31_536_000, zero="never"),
        "how long an instance with a check stays registered after its lease expires;"
        " 0 means forever",
    ),
    Setting(
        "health_check.allow",
        "HEALTH_CHECK_ALLOW",
        networks(),
        "networks that checks may connect to, such as 10.0.0.0/8,fd00::/8; empty"
        " allows all",
    ),
    Setting(
        "health_check.deny",
        "HEALTH_CHECK_DENY",
        networks(or_none=True),
        "networks that checks never connect to, even if allowed; `none` denies nothing",
    ),
    Setting(
        "health_check.keep_body_from",
        "HEALTH_CHECK_KEEP_BODY_FROM",
        networks(or_none=True),
        "show the response body of a failed check for instances in these networks,"
        " even if another machine registered the check",
    ),
    Setting(
        "health_check.tls_verify",
        "",
        parse_flag,
        "verify the certificates of https health endpoints",
    ),
    Setting(
        "health_check.tls_ca_file",
        "",
        parse_path,
        "certificate authorities for https health endpoints; default: the system's",
    ),
    Setting(
        "health_check.workers",
        "HEALTH_CHECK_WORKERS",
        parse_workers,
        "how many worker processes run the leader's health checks; `auto` decides by"
        " load and cores. Fewer start if memory is short",
    ),
    Setting(
        "registration.exclusive_address",
        "SERVICE_REGISTRY_EXCLUSIVE_ADDRESS",
        one_of("warn", "replace"),
        "what happens if a second service registers at an address: `warn` keeps"
        " both, and `replace` can remove the first",
    ),
    Setting(
        "consul.datacenter",
        "SERVICE_REGISTRY_CONSUL_DATACENTER",
        parse_datacenter,
        "name of this datacenter in the console, Consul's API and DNS",
        alias="datacenter",
        env_alias="SERVICE_REGISTRY_DATACENTER",
    ),
    Setting(
        "consul.agent_per_machine",
        "SERVICE_REGISTRY_CONSUL_AGENT_PER_MACHINE",
        parse_flag,
        "limit Consul's `agent/` API to the calling machine's registrations; Nomad"
        " needs this",
    ),
    Setting(
        "load_balancing.strategy",
        "",
        one_of(*STRATEGIES),
        f"how instances are picked: {', '.join(STRATEGIES[:-1])} or {STRATEGIES[-1]}",
    ),
    Setting(
        "load_balancing.enable_circuit_breaker",
        "",
        parse_flag,
        "stop picking instances whose calls fail",
    ),
    Setting(
        "dns.bind_address",
        "SERVICE_REGISTRY_DNS_BIND",
        address(is_own=True),
        "address for DNS over UDP and TCP, such as 0.0.0.0:8600; off by default",
    ),
    Setting(
        "dns.zone",
        "SERVICE_REGISTRY_DNS_ZONE",
        parse_zone,
        "the domain that DNS serves; a service is NAME.service.ZONE",
    ),
    Setting(
        "dns.ttl_seconds",
        "SERVICE_REGISTRY_DNS_TTL",
        whole_seconds(max_s=86_400),
        "how long resolvers may cache an answer, even an empty one",
    ),
    Setting(
        "xds.bind_address",
        "SERVICE_REGISTRY_XDS_BIND",
        address(is_own=True),
        "address for xDS over gRPC, such as 0.0.0.0:18000; off by default",
    ),
    Setting(
        "cluster.node_id",
        "SERVICE_REGISTRY_NODE_ID",
        parse_node_id,
        "this replica's id in cluster.peers; without peers, the default is `registry`",
    ),
    Setting(
        "cluster.peers",
        "SERVICE_REGISTRY_PEERS",
        parse_peers,
        "all members, including this replica: a=host1:8101,b=host2:8101,c=host3:8101",
    ),
    Setting(
        "cluster.data_dir",
        "SERVICE_REGISTRY_DATA_DIR",
        parse_path,
        "folder of the Raft log; default: `service-registry` in the XDG state folder",
    ),
    Setting(
        "cluster.raft_bind",
        "SERVICE_REGISTRY_RAFT_BIND",
        address(is_own=True),
        "where this replica listens for other replicas; by default, on the port of"
        " its own entry in cluster.peers",
    ),
    Setting(
        "cluster.advertise",
        "SERVICE_REGISTRY_ADVERTISE",
        parse_advertise,
        "the HTTP address at which others reach this replica; default: the bind"
        " address, with the replica's own host in place of `0.0.0.0` or `[::]`",
    ),
    Setting(
        "cluster.raft_key_file",
        "SERVICE_REGISTRY_RAFT_KEY_FILE",
        parse_path,
        "the secret key that all members share; `registry keygen` creates it",
    ),
    Setting(
        "cluster.raft_tls_cert_file",
        "SERVICE_REGISTRY_RAFT_TLS_CERT_FILE",
        parse_path,
        "this replica's certificate for Raft connections. If a Raft key is also set,"
        " TLS is tried first",
    ),
    Setting(
        "cluster.raft_tls_key_file",
        "SERVICE_REGISTRY_RAFT_TLS_KEY_FILE",
        parse_path,
        "private key of the Raft certificate",
    ),
    Setting(
        "cluster.raft_tls_ca_file",
        "SERVICE_REGISTRY_RAFT_TLS_CA_FILE",
        parse_path,
        "certificate authority that signs the members' certificates",
    ),
    Setting(
        "cluster.raft_multiplier",
        "SERVICE_REGISTRY_RAFT_MULTIPLIER",
        count(min_count=1, max_count=10),
        "factor for Raft's timeouts, from 1 to 10; raise it for slow networks or"
        " processors",
    ),
    Setting(
        "cluster.single",
        "SERVICE_REGISTRY_SINGLE",
        parse_flag,
        "confirms that you want only one replica. A lone replica needs this if it"
        " runs in Kubernetes or has a cluster.node_id",
    ),
    Setting(
        "cluster.read_replica",
        "SERVICE_REGISTRY_READ_REPLICA",
        parse_flag,
        "run as a read replica, without disk or vote; cluster.peers then lists the"
        " members",
    ),
    Setting(
        "auth.tokens_file",
        "SERVICE_REGISTRY_TOKENS_FILE",
        parse_path,
        "file or folder of tokens and their permissions; without it the API is open",
    ),
    Setting(
        "auth.open_metrics",
        "SERVICE_REGISTRY_OPEN_METRICS",
        parse_flag,
        "answer GET /metrics without a token",
    ),
    Setting(
        "metrics.max_services",
        "SERVICE_REGISTRY_METRICS_MAX_SERVICES",
        count(min_count=0, max_count=10_000),
        "how many services get their own metrics; services that are down are exempt"
        " from this limit",
    ),
    Setting(
        "metrics.open_details",
        "SERVICE_REGISTRY_METRICS_OPEN_DETAILS",
        parse_flag,
        "when /metrics is public (`auth.open_metrics`), also show healthy services,"
        " owners and runbooks there",
    ),
    Setting(
        "tls.cert_file",
        "SERVICE_REGISTRY_TLS_CERT_FILE",
        parse_path,
        "certificate of the HTTP port; turns on https",
    ),
    Setting(
        "tls.key_file",
        "SERVICE_REGISTRY_TLS_KEY_FILE",
        parse_path,
        "private key of the HTTP port's certificate",
    ),
    Setting(
        "tls.client_ca_file",
        "SERVICE_REGISTRY_TLS_CLIENT_CA_FILE",
        parse_path,
        "clients must show a certificate signed by this authority. If tokens are on,"
        " an HTTP client may send a token instead",
    ),
    Setting(
        "hana.odata_url",
        "HANA_ODATA_URL",
        parse_log_url,
        "where logs go besides stdout: an OData entity set, a HANA table or a file",
    ),
    Setting(
        "hana.transport",
        "HANA_TRANSPORT",
        one_of("auto", *SINKS, "off"),
        f"how logs are sent: {', '.join(SINKS)} or off; auto picks what fits"
        " hana.odata_url",
    ),
    Setting(
        "hana.service_key_file",
        "HANA_SERVICE_KEY_FILE",
        parse_path,
        "file or folder with an SAP BTP service key; use it instead of hana.username",
        # Hide the value, because people may paste the service key itself in place of
        # the file name.
        secret=True,
    ),
    Setting("hana.username", "HANA_USERNAME", parse_text, "user name at SAP HANA"),
    Setting(
        "hana.password",
        "HANA_PASSWORD",
        parse_secret,
        "password of hana.username",
        secret=True,
    ),
    Setting(
        "hana.password_file",
        "HANA_PASSWORD_FILE",
        parse_path,
        "file with the password, instead of hana.password",
    ),
    Setting(
        "hana.tls_ca_file",
        "HANA_TLS_CA_FILE",
        parse_path,
        "certificate authorities for SAP HANA; default: the system's",
    ),
    Setting(
        "hana.allow_plaintext",
        "HANA_ALLOW_PLAINTEXT",
        parse_flag,
        "allow sending the password and the logs to another machine without TLS",
    ),
)

BY_NAME: dict[str, Setting] = {setting.name: setting for setting in SETTINGS}
BY_ALIAS: dict[str, Setting] = {s.alias: s for s in SETTINGS if s.alias}
BY_ENV: dict[str, Setting] = {
    name: s for s in SETTINGS for name in (s.env, s.env_alias) if name
}
SECTIONS: frozenset[str] = frozenset(
    s.name.partition(".")[0] for s in SETTINGS if "." in s.name
)

_DEFAULTS = Config()


def in_force(config: Config) -> dict[str, object]:
    """Return the values that differ from the defaults, with secrets hidden."""
    return {
        s.name: "(hidden)" if s.secret else render(value)
        for s in SETTINGS
        if (value := value_of(config, s.name)) != default_of(s.name)
    }


def value_of(config: Config, name: str) -> object:
    """Look up the setting ``name`` (dotted) in a configuration."""
    section, _, leaf = name.rpartition(".")
    holder: object = getattr(config, section) if section else config
    value: object = getattr(holder, leaf)
    return value


def default_of(name: str) -> object:
    """Look up the default of the setting ``name``."""
    return value_of(_DEFAULTS, name)


def render(value: object) -> object:
    """Convert a value to the JSON types that it has in the configuration file."""
    if value is None:
        return ""
    if isinstance(value, dict):
        return {key: str(where) for key, where in value.items()}
    if isinstance(value, Address):
        return str(value)
    if isinstance(value, tuple):
        return list(value)
    if isinstance(value, float) and value.is_integer():
        return int(value)
    return value
