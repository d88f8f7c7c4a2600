"""Validates combinations of settings, and derives the values that were not given.

Messages use the names that the operator used or could use. The rules refuse clusters
that would seem to work, but lose or leak data: an even number of voters, an open Raft
port, or three independent replicas behind one name. `find_doubts` only warns.
"""

import os
import re
import socket
from collections.abc import Mapping
from collections.abc import Set as AbstractSet
from pathlib import Path
from urllib.parse import urlsplit

import msgspec

from registry.config import hana
from registry.config.env_values import is_quoted
from registry.config.settings import Address, ClusterSettings, Config, TlsConfig
from registry.config.table import BY_NAME, default_of, value_of
from registry.support.names.addresses import canonical_host, is_loopback, is_wildcard
from registry.support.parsing.placeholders import placeholder_in

LONE_NODE_ID = "registry"
# This repeats the constant from `cluster.members`, because the command line must not
# import that module.
MAX_MEMBERS = 7
READER_ID = "read-replica.service-registry"
MEMBER_COUNTS = range(1, MAX_MEMBERS + 1, 2)
_TLS = ("raft_tls_cert_file", "raft_tls_key_file", "raft_tls_ca_file")


def find_mistakes(
    config: Config,
    environ: Mapping[str, str],
    origins: Mapping[str, str],
    failed: AbstractSet[str] = frozenset(),
) -> list[str]:
    """Describe every mistake in the combination of several settings.

    ``failed`` names settings with invalid values, which are reported already. They hold
    their defaults now, so the rules must skip them.
    """
    mistakes: list[str] = []
    if "cluster.peers" not in failed:
        mistakes += _peer_mistakes(config, environ, origins, failed)
    if not any(name.startswith("cluster.raft_") for name in failed):
        mistakes += _open_port_mistakes(config.cluster)
        mistakes += _key_mistakes(config.cluster)
    if not any(name.startswith("tls.") for name in failed):
        mistakes += _tls_mistakes(config.tls)
    if not any(name.startswith("hana.") for name in failed):
        mistakes += hana.mistakes(config.hana)
    if not failed & {"bind_address", "cluster.raft_bind"}:
        mistakes += _shared_port_mistakes(config, origins)
    return mistakes


def _shared_port_mistakes(config: Config, origins: Mapping[str, str]) -> list[str]:
    """Report a DNS or xDS address whose port another listener already uses."""
    mistakes: list[str] = []
    taken = {"HTTP": config.bind_address, "Raft": _raft_bind(config.cluster)}
    for protocol, own, why in (
        ("DNS", config.dns.bind_address, "DNS uses TCP, too"),
        ("xDS", config.xds.bind_address, "gRPC needs its own port, such as 18000"),
    ):
        setting = _named(f"{protocol.lower()}.bind_address", origins)
        mistakes += [
            f"{setting} = '{own}' and {name} ({other}) cannot share port {own.port}:"
            f" {why}"
            for name, other in taken.items()
            if own is not None and other is not None and _overlap(own, other)
        ]
        taken[protocol] = own
    return mistakes


def _overlap(one: Address, other: Address) -> bool:
    is_everywhere = is_wildcard(one.host) or is_wildcard(other.host)
    return one.port == other.port and (is_everywhere or _place(one) == _place(other))


def _peer_mistakes(
    config: Config,
    environ: Mapping[str, str],
    origins: Mapping[str, str],
    failed: AbstractSet[str],
) -> list[str]:
    if config.cluster.read_replica:
        return _reader_mistakes(config.cluster, origins)
    if config.cluster.peers:
        mistakes = _member_mistakes(config.cluster, origins)
        if "cluster.node_id" not in failed:
            mistakes += _node_id_mistakes(config.cluster, origins)
        return mistakes + _address_mistakes(config, origins, failed)
    if environ.get("KUBERNETES_SERVICE_HOST") and not config.cluster.single:
        return [
            "this runs in Kubernetes without SERVICE_REGISTRY_PEERS: each pod would"
            " keep a catalog of its own. Use the manifests in k8s/, or set"
            " SERVICE_REGISTRY_SINGLE=1 if one replica is all you want"
        ]
    alone = config.cluster.single or "cluster.single" in failed
    if config.cluster.node_id and not alone:
        return [
            f"{_named('cluster.node_id', origins)} = {config.cluster.node_id!r} is"
            " given without SERVICE_REGISTRY_PEERS: it would keep a catalog of its"
            " own. List the members, or set SERVICE_REGISTRY_SINGLE=1 if one replica"
            " is all you want"
        ]
    return []


def _reader_mistakes(cluster: ClusterSettings, origins: Mapping[str, str]) -> list[str]:
    if not cluster.peers:
        return ["a read replica needs SERVICE_REGISTRY_PEERS: the members that feed it"]
    if cluster.node_id in cluster.peers:
        return [
            f"{_named('cluster.node_id', origins)} = {cluster.node_id!r} is a member's"
            " id: give the read replica another one, or take it out of the peers"
        ]
    return []


def _node_id_mistakes(
    cluster: ClusterSettings, origins: Mapping[str, str]
) -> list[str]:
    ids = ", ".join(cluster.peers)
    if not cluster.node_id:
        return [
            f"SERVICE_REGISTRY_NODE_ID is missing: which of the peers ({ids}) is this?"
        ]
    if cluster.node_id not in cluster.peers:
        is_renamed = "service-registry-0" in cluster.peers and not re.fullmatch(
            r"service-registry-[0-9]+", cluster.node_id
        )
        hint = "a read replica needs SERVICE_REGISTRY_READ_REPLICA=1"
        if is_renamed:
            hint = "an overlay that renames needs the transformer k8s/renamed"
        return [
            f"{_named('cluster.node_id', origins)} = {cluster.node_id!r}"
            f" is not one of the peers ({ids}); {hint}"
        ]
    return []


def _member_mistakes(cluster: ClusterSettings, origins: Mapping[str, str]) -> list[str]:
    mistakes: list[str] = []
    members = len(cluster.peers)
    if members not in MEMBER_COUNTS:
        reason = (
            f"an even number survives no more failures than {members - 1} would."
            " To add a replica, list the members that the cluster will have in the end"
            if members < MAX_MEMBERS
            else f"more than {MAX_MEMBERS} only slow each write"
        )
        smaller = ", ".join(map(str, MEMBER_COUNTS[:-1]))
        mistakes.append(
            f"{_named('cluster.peers', origins)} lists {members} members;"
            f" it must be {smaller} or {MAX_MEMBERS}: {reason}"
        )
    if cluster.single and members > 1:
        mistakes.append(
            "SERVICE_REGISTRY_SINGLE is set, and SERVICE_REGISTRY_PEERS lists"
            f" {members} members: remove one of the two settings"
        )
    return mistakes


def _address_mistakes(
    config: Config, origins: Mapping[str, str], failed: AbstractSet[str]
) -> list[str]:
    cluster = config.cluster
    mistakes: list[str] = []
    seen: dict[Address, str] = {}
    for node_id, where in cluster.peers.items():
        place = _place(where)
        if place in seen:
            mistakes.append(
                f"{_named('cluster.peers', origins)}: {seen[place]} and {node_id}"
                f" have the same address {where}"
            )
        seen[place] = node_id
    if "bind_address" in failed:
        return mistakes
    http = config.bind_address
    raft = _raft_bind(cluster)
    if raft is not None and raft.port == http.port:
        mistakes.append(
            f"HTTP ({http}) and Raft ({raft}) cannot share port {raft.port}"
        )
    derived = not cluster.advertise and "cluster.advertise" not in failed
    if len(cluster.peers) > 1 and http.port == 0 and derived:
        mistakes.append(
            f"{_named('bind_address', origins)} = '{http}' leaves the port to the"
            " system, so the other members cannot know it: name a port, or set"
            " SERVICE_REGISTRY_ADVERTISE"
        )
    return mistakes


def _place(where: Address) -> Address:
    """Return the same value for all spellings of an address."""
    host = canonical_host(where.host).rstrip(".")
    # Only 127.0.0.1 and ::1 count as "localhost". The other addresses in 127.0.0.0/8
    # stay distinct, because two members may use the same port at different loopback
    # addresses.
    return Address("localhost" if host in ("127.0.0.1", "::1") else host, where.port)


def _open_port_mistakes(cluster: ClusterSettings) -> list[str]:
    """Refuse an exposed Raft port without a key or TLS: anyone could write the log."""
    if (len(cluster.peers) <= 1 and not cluster.read_replica) or cluster.raft_key_file:
        return []
    if any(getattr(cluster, name) for name in _TLS):
        return []
    fix = (
        "make a key with `registry keygen`, give it to every member, and set"
        " SERVICE_REGISTRY_RAFT_KEY_FILE (or the SERVICE_REGISTRY_RAFT_TLS_* files)"
    )
    if cluster.read_replica:
        fix = (
            "make its key with `registry keygen --read-replicas RAFT_KEY_FILE`, and set"
            " SERVICE_REGISTRY_RAFT_KEY_FILE (or the SERVICE_REGISTRY_RAFT_TLS_* files)"
        )
    beyond = [k for k, where in cluster.peers.items() if not is_loopback(where.host)]
    if beyond:
        return [
            f"peers beyond this machine ({', '.join(beyond)}) need a key or TLS: {fix}"
        ]
    bind = _raft_bind(cluster)
    if bind is not None and not is_loopback(bind.host):
        return [
            f"SERVICE_REGISTRY_RAFT_BIND {bind} can be reached from beyond this"
            f" machine and needs a key or TLS: {fix}"
        ]
    return []


def _key_mistakes(cluster: ClusterSettings) -> list[str]:
    given = [name for name in _TLS if getattr(cluster, name)]
    if given and len(given) < len(_TLS):
        missing = [BY_NAME[f"cluster.{n}"].env for n in _TLS if n not in given]
        return [f"TLS between members also needs {' and '.join(missing)}"]
    return []


def _tls_mistakes(tls: TlsConfig) -> list[str]:
    if bool(tls.cert_file) == bool(tls.key_file):
        if tls.client_ca_file and not tls.cert_file:
            return ["SERVICE_REGISTRY_TLS_CLIENT_CA_FILE needs TLS_CERT_FILE, too"]
        return []
    return [
        "TLS of the HTTP port needs both SERVICE_REGISTRY_TLS_CERT_FILE and"
        " SERVICE_REGISTRY_TLS_KEY_FILE"
    ]


def find_doubts(config: Config, origins: Mapping[str, str]) -> list[str]:
    """Describe settings that are allowed, but probably not meant.

    ``origins`` holds the settings that were given.
    """
    doubts: list[str] = []

    def doubt(name: str, text: str) -> None:
        doubts.append(f"{_named(name, origins)} {text}")

    check, timeout = config.health_check, "health_check.timeout_seconds"
    # Warn only if the user has set the timeout. If the timeout is the default and
    # exceeds the interval, the user has merely chosen a short interval, which is no
    # mistake.
    if timeout in origins and check.timeout_seconds > check.interval_seconds:
        doubt(
            timeout,
            f"= {check.timeout_seconds:g} is longer than health_check.interval_seconds"
            f" = {check.interval_seconds:g}: a check ends when the next one is due",
        )
    if check.tls_ca_file and not check.tls_verify:
        text = "has no effect while health_check.tls_verify is false"
        doubt("health_check.tls_ca_file", text)
    where = config.cluster.advertise
    if where and is_wildcard(urlsplit(where).hostname or ""):
        text = "that address cannot be called; name the host of this replica"
        doubt("cluster.advertise", f"= {where}: {text}")
    for name in ("dns.zone", "dns.ttl_seconds"):
        is_changed = name in origins and value_of(config, name) != default_of(name)
        if is_changed and config.dns.bind_address is None:
            doubt(name, "has no effect without SERVICE_REGISTRY_DNS_BIND")
    password = config.hana.password
    # Warn only of $(NAME) and ${NAME}. Other texts that begin with $, such as $ecret,
    # may be real passwords.
    if password.startswith(("$(", "${")) and placeholder_in(password) == password:
        text = "is the name of a variable, which should have been replaced by the"
        doubt("hana.password", f"{text} password")
    if "\n" in password:
        doubt("hana.password", "has more than one line, and all of them count")
    if is_quoted(password):
        text = "is in quotes, and they count as part of it: docker and Kubernetes keep"
        doubt("hana.password", f"{text} those of env files")
    return doubts


def complete(
    config: Config, environ: Mapping[str, str], origins: dict[str, str]
) -> Config:
    """Fill in the settings that the user has not given, such as the node id.

    ``origins`` is updated to say that these values were derived. Raises ValueError if
    the data directory is not set, and there is no home folder to put it in.
    """
    cluster = config.cluster
    derived: dict[str, object] = {}
    own_id = _reader_id(config) if cluster.read_replica else LONE_NODE_ID
    if not cluster.node_id:
        derived["node_id"] = own_id
    if not cluster.data_dir:
        # A read replica must not use the folder of a member on the same machine.
        suffix = f"-{cluster.node_id or own_id}" if cluster.read_replica else ""
        derived["data_dir"] = f"{state_directory(environ)}{suffix}"
    raft_bind = _raft_bind(cluster)
    if raft_bind != cluster.raft_bind:
        derived["raft_bind"] = raft_bind
    if not cluster.advertise:
        scheme = "https" if config.tls.cert_file else "http"
        derived["advertise"] = f"{scheme}://{_own_http_address(config)}"
    for name in derived:
        origins[f"cluster.{name}"] = "derived"
    return msgspec.structs.replace(
        config, cluster=msgspec.structs.replace(cluster, **derived)
    )


def _reader_id(config: Config) -> str:
    """Return an id for this read replica that differs from others on its machine."""
    host = re.sub(r"[^A-Za-z0-9-]", "-", socket.gethostname().partition(".")[0])
    return (
        f"{host[-55:].lstrip('-') or 'read'}-{config.bind_address.port or os.getpid()}"
    )


def with_http_port(config: Config, port: int) -> Config:
    """Replace HTTP port 0 in a completed configuration with the actual port."""
    if config.bind_address.port != 0:
        return config
    advertise = config.cluster.advertise
    # If the advertised address has port 0, put the actual port there, too. This cannot
    # change an address that the user gave, because the parser refuses port 0 in those.
    # So we must have derived the address ourselves.
    if advertise.endswith(":0"):
        advertise = f"{advertise.removesuffix('0')}{port}"
    return msgspec.structs.replace(
        config,
        bind_address=Address(config.bind_address.host, port),
        cluster=msgspec.structs.replace(config.cluster, advertise=advertise),
    )


def state_directory(environ: Mapping[str, str]) -> Path:
    """Return our folder under XDG_STATE_HOME. Raises ValueError without a HOME."""
    state = environ.get("XDG_STATE_HOME", "")
    if state and Path(state).is_absolute():
        return Path(state) / "service-registry"
    home = environ.get("HOME", "")
    if not home or not Path(home).is_absolute():
        raise ValueError(
            "SERVICE_REGISTRY_DATA_DIR is needed: there is no HOME to keep data in"
        )
    return Path(home) / ".local" / "state" / "service-registry"


def _raft_bind(cluster: ClusterSettings) -> Address | None:
    own = cluster.peers.get(cluster.node_id)
    if own is None or len(cluster.peers) == 1:
        return None
    if cluster.raft_bind is not None:
        return cluster.raft_bind
    if all(is_loopback(where.host) for where in cluster.peers.values()):
        return own
    return Address("::" if ":" in own.host else "0.0.0.0", own.port)


def _own_http_address(config: Config) -> Address:
    host, port = config.bind_address
    if host not in ("0.0.0.0", "::"):
        return Address(host, port)
    own = config.cluster.peers.get(config.cluster.node_id)
    if config.cluster.read_replica:
        return Address(socket.gethostname(), port)
    return Address(own.host if own else "localhost", port)


def _named(name: str, origins: Mapping[str, str]) -> str:
    return f"{name} ({origins.get(name, 'default')})"
