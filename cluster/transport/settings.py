"""Settings for connections between replicas: ids, addresses, security, limits."""

import ssl
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from cluster.config import KIB, MIB
from cluster.errors import ConfigError
from cluster.transport.keys import SharedKey

# Host (a name or a literal address) and port.
Address = tuple[str, int]

NODE_ID_BYTES = 255


@dataclass(frozen=True, slots=True)
class NoSecurity:
    """Connections between replicas are not authenticated.

    The code that chooses this setting must make sure that the Raft port is bound to a
    loopback address.
    """


@dataclass(frozen=True, slots=True)
class SharedKeys:
    """Keys that the members share. We dial with the first key, and accept all.

    A process with one of the keys can pose as any member. To rotate: append the new key
    on every replica, then move it to the front on every replica, then remove the old
    one. ``file`` is read again when it has changed.
    """

    keys: tuple[SharedKey, ...]
    file: Path | None = None

    def __post_init__(self) -> None:
        if not self.keys:
            raise ConfigError("no shared key is given; make one with `registry keygen`")


@dataclass(frozen=True, slots=True)
class Tls:
    """Mutual TLS 1.3 with PEM files, which are read again when they have changed.

    A certificate contains its node id, so no member can pose as another. The id is a
    DNS name in the subject alternative names, or the common name if there are no
    alternative names. If the certificate has an extended key usage, that must allow
    both server and client authentication.
    """

    cert_file: Path
    key_file: Path
    ca_file: Path


# How one connection is secured.
Security = NoSecurity | SharedKeys | Tls


@dataclass(frozen=True, slots=True)
class TlsAndKey:
    """Certificates, and a shared key for peers that have no certificate.

    This lets replicas switch from the shared key to certificates, or back, one at a
    time. Replicas prefer certificates. While they accept the shared key, any process
    that has this key can pose as any member; delete the key file to prevent that. The
    module `credentials` says what happens if a key or certificate file is missing.
    """

    tls: Tls
    key_file: Path


@dataclass(frozen=True, slots=True)
class Way:
    """How to secure one connection. ``context`` is set if ``security`` is TLS.

    ``is_offered`` is true for a new certificate or key that is still being tested on
    the peers, and has not replaced the old one yet.
    """

    security: Security
    context: ssl.SSLContext | None = None
    is_offered: bool = False


@dataclass(frozen=True, slots=True)
class LinkLimits:
    """Size limits and timeouts of the connections between replicas."""

    # A longer frame ends the connection as soon as the frame's length is read.
    frame_bytes: int = 2 * MIB
    hello_bytes: int = 4 * KIB
    # If more bytes than this wait to be sent to a peer, the connection is closed.
    buffer_bytes: int = 16 * MIB
    # The most incoming connections that may be in their handshake at once. Further
    # connections are closed immediately.
    unauthenticated: int = 64
    handshake_s: float = 3.0
    # The connect timeout for each IP address; a host name may have several.
    connect_s: float = 2.0
    resolve_s: float = 2.0
    # A connection ends if it has received nothing for this long, or if the kernel has
    # accepted none of its outgoing bytes for this long.
    silence_s: float = 4.0
    retry_min_s: float = 0.05
    retry_max_s: float = 1.0
    # Once a connection has been up for this long, the back-off for redialling is reset.
    lasted_s: float = 1.0
    # Connections that use the shared key are replaced by TLS connections one at a time,
    # with at least this pause in between.
    replace_every_s: float = 1.0
    # How often the key and certificate files are checked for changes. After a change,
    # and every ``try_every_s``, `trials` tests whether peers accept new connections.
    look_every_s: float = 1.0
    try_every_s: float = 300.0


@dataclass(frozen=True, slots=True)
class LinkConfig:
    """One replica's id, its port, and its peers.

    ``peers`` maps the other members' ids to addresses; a hello may contain a newer
    address. Raises ConfigError for an invalid id.
    """

    node_id: str
    peers: Mapping[str, Address]
    # The address of our Raft port. None for a read replica, which has no port and only
    # dials.
    bind: Address | None
    security: Security | TlsAndKey
    limits: LinkLimits = field(default_factory=LinkLimits)

    def __post_init__(self) -> None:
        if self.node_id in self.peers:
            raise ConfigError(f"node {self.node_id!r} is listed as its own peer")
        for node_id in (self.node_id, *self.peers):
            if not 0 < len(node_id.encode()) <= NODE_ID_BYTES:
                raise ConfigError(
                    f"node id {node_id[:40]!r} must have 1 to {NODE_ID_BYTES} bytes"
                )
