"""Builds the replicated log of one replica from its settings.

Events that the cluster package reports become log lines here, and fatal errors end the
process.
"""

import asyncio
import os
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from random import SystemRandom
from typing import NoReturn

import structlog

from cluster.config import ClusterConfig, Timing
from cluster.errors import StartRefused
from cluster.members import READER_ID
from cluster.ports import Surroundings
from cluster.raft import library
from cluster.readers.reader import Reader
from cluster.replica import Replica
from cluster.status import Condition
from cluster.storage.files import DirectoryFiles
from cluster.storage.lock import DirectoryLock, prepare_directory
from cluster.storage.thread import ThreadWorker
from cluster.transport.credentials import Credentials
from cluster.transport.keys import PREFIX, READ_PREFIX, read_key_file
from cluster.transport.no_links import NoLinks
from cluster.transport.settings import (
    LinkConfig,
    NoSecurity,
    Security,
    SharedKeys,
    Tls,
    TlsAndKey,
)
from cluster.transport.tcp import TcpLinks
from cluster.transport.verdicts import EXPIRED
from registry.config.settings import ClusterSettings, Config
from registry.node import memory
from registry.node.memory_keeper import lacks_room_for_snapshot
from registry.replication.state_machine import ReplicatedCatalog, may_be_large
from registry.state.catalog.commands import SCHEMA
from registry.state.catalog.rules import SchemaOf
from registry.support.names.addresses import canonical_host, is_loopback
from registry.telemetry import logs
from registry.telemetry.counters import SyncTimes
from registry.version import VERSION

# The exit code after a fatal error: EX_SOFTWARE of sysexits(3). The supervisor then
# restarts us, and recovery checks the disk.
EXIT_FATAL = 70
FLUSH_S = 1.0
REJECTED_EVERY_S = 10.0
# The cluster's events that need an operator's attention.
WARNINGS = frozenset(
    {
        "a damaged file is written anew",
        "a member refuses this read replica",
        "cannot answer a member",
        "a new connection to a peer would fail",
        "a peer is connected by the Raft key only",
        "cannot feed",
        "cannot reach a peer",
        "could not try new connections",
        "could not check the free disk space",
        "could not make a snapshot",
        "could not write down how far the peers' logs reach",
        "could not write down where the members are",
        "data of another cluster",
        "could not reserve disk space",
        "disk low",
        "dropped log that a follower still needs",
        "the log cannot be written now",
        "no member feeds this read replica",
        "removed from the cluster",
        "this disk went back in time",
        "this replica lags behind the leader",
        "another replica has newer writes, so this one leads no more",
        "the Raft key file is gone: new connections need a certificate",
    }
)
ERRORS = frozenset(
    {
        "a peer has another history",
        "changed Raft key or certificate is not used",
        "files of the data directory were deleted",
        "the other replicas refuse our certificate",
    }
)

# Problem codes. Their texts are in COMPLAINTS of ``registry.wire.advice``.
RAFT_FILES_INVALID = "raft_files_invalid"
RAFT_FILES_UNCHECKED = "raft_files_unchecked"
RAFT_CERTIFICATE_REFUSED = "raft_certificate_refused"

log = structlog.get_logger()


class Rejections:
    """Logs rejected connections: at most one line per reason in ten seconds."""

    def __init__(self) -> None:
        self._next_s: dict[str, float] = {}
        self._suppressed: dict[str, int] = {}

    def __call__(self, reason: str, remote: str) -> None:
        """Log a rejection, or only count it if its reason was logged recently."""
        label = reason.partition(":")[0]
        now_s = time.monotonic()
        if now_s < self._next_s.get(label, 0.0):
            self._suppressed[label] = self._suppressed.get(label, 0) + 1
            return
        self._next_s[label] = now_s + REJECTED_EVERY_S
        also = self._suppressed.pop(label, 0)
        log.warning("Raft connection rejected", reason=reason, remote=remote, also=also)


class Replication:
    """The replicated log.

    Invariant: the data directory is locked for as long as this object exists.
    """

    def __init__(self, config: Config) -> None:
        """Lock the data directory and read the Raft keys. Raises StartRefused."""
        cluster = config.cluster
        directory = Path(cluster.data_dir)
        self._lock = _locked(directory, is_needed=not cluster.read_replica)
        library.install()
        loop = asyncio.get_running_loop()
        # This future completes, with the reason, when the replica has been removed from
        # the cluster and must stop. If it is a read replica, it then restarts its
        # process.
        self.removal: asyncio.Future[str] = loop.create_future()
        self.links = _links(cluster)
        self.syncs = SyncTimes(loop.time)
        # Returns this replica's problem codes, which the other replicas show.
        self.degraded: Callable[[], Sequence[str]] = tuple
        # Returns a digest of this replica's tokens, which the other replicas compare.
        self.access_digest: Callable[[], str] = str
        self.is_overloaded: Callable[[], bool] = bool
        surroundings = Surroundings(
            files=DirectoryFiles(directory),
            log_worker=ThreadWorker(loop, name="log"),
            bulk_worker=ThreadWorker(loop, name="bulk"),
            links=self.links,
            random=SystemRandom(),
            fatal=end_process,
            report=report,
            on_sync=self.syncs.observe,
            retire=self._retire,
            condition=self._condition,
        )
        members = tuple(cluster.peers) or (cluster.node_id,)
        self.machine = ReplicatedCatalog()
        limit_bytes = memory.memory_limit_bytes(config.memory_limit_mib)
        self.machine.keys.room_pct = memory.room_for_keys_pct(limit_bytes)
        self.memory_limit_bytes = limit_bytes
        self.memory_bytes = memory.planned_bytes(limit_bytes)
        self.machine.lacks_room = partial(lacks_room_for_snapshot, limit_bytes)
        self._surroundings = surroundings
        self.replica: Replica | Reader = (Reader if cluster.read_replica else Replica)(
            ClusterConfig(
                cluster.node_id,
                members,
                cluster.advertise,
                SCHEMA,
                timing=Timing().multiplied(cluster.raft_multiplier),
                limits=memory.log_limits(self.memory_bytes),
                address=str(cluster.peers.get(cluster.node_id, "")),
                may_be_large=may_be_large,
                max_members_schema=SchemaOf.seven_replicas,
                peer_addresses={peer: str(at) for peer, at in cluster.peers.items()},
                has_tokens=bool(config.auth.tokens_file),
            ),
            self.machine,
            surroundings,
        )

    def _retire(self, reason: str) -> None:
        if not self.removal.done():
            self.removal.set_result(reason)

    def _condition(self) -> Condition:
        return Condition(
            VERSION,
            self.syncs.p99_s(),
            tuple(self.degraded()),
            self.access_digest(),
            is_overloaded=self.is_overloaded(),
            memory_limit_bytes=self.memory_limit_bytes,
        )

    def counters(self) -> dict[str, float]:
        """Return the metrics by name."""
        found = {
            _GAUGES.get(name, f"registry_raft_{name}_total"): value
            for name, value in self.replica.counters().items()
        }
        if isinstance(self.links, TcpLinks):
            stats = self.links.stats()
            found["registry_raft_links_up"] = stats.outgoing_up
            found["registry_raft_links_rejected_total"] = sum(stats.refused.values())
            found["registry_raft_link_messages_sent_total"] = stats.frames_out
            found["registry_raft_link_bytes_sent_total"] = stats.bytes_out
            found["registry_raft_link_bytes_received_total"] = stats.bytes_in
        return found

    def file_problems(self) -> dict[str, str]:
        """Describe the problems with our Raft key or certificate, by problem code."""
        links = self.links
        # Leave out an expired certificate, which `certificate_expiry` reports.
        flaw = "" if EXPIRED in links.flaw else links.flaw
        found = {
            RAFT_FILES_INVALID: links.files_error,
            RAFT_FILES_UNCHECKED: links.unchecked,
            RAFT_CERTIFICATE_REFUSED: flaw,
        }
        return {code: text for code, text in found.items() if text}

    def ip_addresses(self) -> dict[str, str]:
        """Return the IP address of each connected peer that is on another machine."""
        addresses = self.links.peer_addresses()
        if isinstance(self.links, TcpLinks):
            addresses |= self.links.reader_addresses()
        hosts = {
            peer: canonical_host(address.rpartition(":")[0])
            for peer, address in addresses.items()
        }
        return {peer: host for peer, host in hosts.items() if not is_loopback(host)}

    async def abandon(self) -> None:
        """Clean up after a replica that could not start."""
        await self._surroundings.links.close()
        await self._surroundings.bulk_worker.close()
        await self._surroundings.log_worker.close()
        self._lock.release()

    async def stop(self) -> None:
        """Stop the replica, and unlock the directory."""
        await self.replica.stop()
        self._lock.release()


_GAUGES = {
    "waiting": "registry_raft_waiting_commands",
    "last_sync_seconds": "registry_raft_last_sync_seconds",
    "disk_free_bytes": "registry_raft_disk_free_bytes",
    "disk_free_inodes": "registry_raft_disk_free_inodes",
    "snapshot_index": "registry_raft_snapshot_index",
    "snapshot_bytes": "registry_raft_snapshot_bytes",
}


def _locked(directory: Path, *, is_needed: bool) -> DirectoryLock:
    """Lock the data directory. A read replica needs no writable directory."""
    try:
        _make_parents(directory)
        prepare_directory(directory)
        return DirectoryLock.acquire(directory)
    except StartRefused as error:
        if is_needed or os.access(directory, os.W_OK):
            raise
        log.warning("No data directory", reason=str(error))
        return DirectoryLock(-1)


def _make_parents(directory: Path) -> None:
    """Create the data directory's parents if it is in the user's home directory.

    The default data directory is there. Elsewhere, a missing parent can mean that a
    volume is not mounted.
    """
    # Ignore errors: ``prepare_directory`` then fails with a better message.
    with suppress(OSError):
        if _is_at_home(directory):
            directory.parent.mkdir(mode=0o700, parents=True, exist_ok=True)


def _is_at_home(directory: Path) -> bool:
    # `Path.home` raises RuntimeError if the user has no home directory.
    with suppress(RuntimeError):
        return directory.is_relative_to(Path.home())
    return False


def unusable_files(cluster: ClusterSettings) -> list[str]:
    """Describe each configured file or folder that cannot be used."""
    mistakes = []
    try:
        read = Credentials(_security(cluster), _link_id(cluster), lambda *_: None)
        if read.flaw:
            mistakes.append(f"the other replicas refuse the certificate {read.flaw}")
    except StartRefused as error:
        alone = " (unused without SERVICE_REGISTRY_PEERS: is that missing?)"
        mistakes.append(f"{error}{'' if cluster.peers else alone}")
    if cluster.read_replica:
        return mistakes
    directory = Path(cluster.data_dir)
    there = next(p for p in (directory, *directory.parents) if p.exists())
    if not there.is_dir():
        mistakes.append(f"data directory {directory}: {there} is not a directory")
    elif not os.access(there, os.W_OK | os.X_OK):
        mistakes.append(f"data directory {directory}: {there} is not writable")
    elif there not in (directory, directory.parent) and not _is_at_home(directory):
        mistakes.append(f"data directory {directory}: its parent does not exist")
    return mistakes


def _links(cluster: ClusterSettings) -> TcpLinks | NoLinks:
    peers = {k: v for k, v in cluster.peers.items() if k != cluster.node_id}
    if not peers or (cluster.raft_bind is None and not cluster.read_replica):
        return NoLinks()
    config = LinkConfig(
        node_id=_link_id(cluster),
        peers=peers,
        bind=cluster.raft_bind,
        security=_security(cluster),
    )
    return TcpLinks(
        config,
        random=SystemRandom(),
        fatal=end_process,
        on_rejected=Rejections(),
        report=report,
    )


def _link_id(cluster: ClusterSettings) -> str:
    return f"{READER_ID}/{cluster.node_id}" if cluster.read_replica else cluster.node_id


def _security(cluster: ClusterSettings) -> Security | TlsAndKey:
    key_file = Path(cluster.raft_key_file) if cluster.raft_key_file else None
    if cluster.raft_tls_cert_file:
        tls = Tls(
            cert_file=Path(cluster.raft_tls_cert_file),
            key_file=Path(cluster.raft_tls_key_file),
            ca_file=Path(cluster.raft_tls_ca_file),
        )
        return tls if key_file is None else TlsAndKey(tls, key_file)
    if key_file is not None:
        prefix = READ_PREFIX if cluster.read_replica else PREFIX
        return SharedKeys(read_key_file(key_file, prefix), key_file)
    # Running without a Raft key or TLS is allowed only on loopback.
    # registry.config.rules enforces that.
    return NoSecurity()


def report(event: str, fields: dict[str, object]) -> None:
    """Log an event that the cluster reports."""
    write = log.info
    if event in WARNINGS | ERRORS:
        write = log.error if event in ERRORS else log.warning
    write(event[:1].upper() + event[1:], **fields)


def end_process(message: str) -> NoReturn:
    """Exit at once without cleanup, as continuing could lose acknowledged writes."""
    log.critical("Replica must end", reason=message)
    logs.flush(FLUSH_S)
    os._exit(EXIT_FATAL)
