"""The interfaces between the cluster and its surroundings.

The packages `storage` and `transport` implement them, and the simulation has its own
versions. Time and timers come from the running event loop, which has virtual time in
the simulation.
"""

from collections.abc import Callable
from dataclasses import dataclass
from random import Random
from typing import NoReturn, Protocol

from cluster.status import Condition


class AppendFile(Protocol):
    """A file open for appending. Used by one worker thread at a time."""

    def write(self, data: bytes) -> None:
        """Append all of ``data``, or raise OSError.

        After an error, the content at the end of the file is unknown.
        """

    def prepare(self, ahead_bytes: int) -> None:
        """Preallocate space: write zeros after the end of the file, and sync them.

        Later writes into that range change neither the size nor the block map of the
        file. So on most file systems, syncing those writes costs one flush of the disk
        instead of two. Readers of the file see the zeros.
        """

    def trim(self) -> None:
        """Durably truncate the preallocated zeros that were not overwritten."""

    def cut(self, size: int) -> None:
        """Truncate the file durably to ``size``; later writes continue from there."""

    def sync(self) -> None:
        """Return once everything written so far survives a power cut (fdatasync)."""

    def size(self) -> int:
        """Return the bytes written, synced or not, without the preallocated zeros."""

    def close(self) -> None:
        """Close without syncing."""


class ReadFile(Protocol):
    """A file open for reading; stays readable when the name is replaced or removed."""

    def read_at(self, offset: int, count: int) -> bytes:
        """Up to ``count`` bytes from ``offset``; empty at the end."""

    def size(self) -> int:
        """Bytes in the file."""

    def close(self) -> None:
        """Close the file."""


class Files(Protocol):
    """The files of one data directory, which has no subdirectories.

    Names are plain file names. Every call may raise OSError.
    """

    def names(self) -> list[str]:
        """All file names, sorted."""

    def open_append(self, name: str) -> AppendFile:
        """Open for appending, making the file if it is missing."""

    def open_read(self, name: str) -> ReadFile:
        """Open for reading; FileNotFoundError if it is missing."""

    def rename(self, old: str, new: str) -> None:
        """Rename ``old`` to ``new`` atomically, replacing any file named ``new``."""

    def unlink(self, name: str) -> None:
        """Remove the file."""

    def sync_directory(self) -> None:
        """Return once all file creations, renames and removals so far are durable."""

    def free_bytes(self) -> int:
        """Bytes that this user may still write on the file system."""

    def free_inodes(self) -> int | None:
        """Return how many more files this user may create; None if unlimited."""

    def reserve(self, name: str, size: int) -> None:
        """Allocate ``size`` bytes of disk to ``name`` (fallocate), or raise OSError."""


class Worker(Protocol):
    """One thread that runs jobs in order, away from the event loop."""

    def submit[T](
        self,
        job: Callable[[], T],
        done: Callable[[T], None],
        failed: Callable[[BaseException], None],
    ) -> None:
        """Run ``job`` in the thread, then call back on the event loop.

        The callback is ``done(result)``, or ``failed(error)`` if the job raised.
        """

    async def close(self) -> None:
        """Finish what was submitted and end the thread."""


class LinkEvents(Protocol):
    """The callbacks by which the connections to peers (links) report to the replica.

    All calls happen on the event loop.
    """

    def hello(self) -> bytes:
        """Return our hello: the message that introduces this replica in a handshake.

        Called for each handshake. A hello has at most 4 KiB.
        """

    def on_hello(self, peer: str, hello: bytes) -> str | None:
        """Check an authenticated peer's hello; return None to accept the connection.

        To refuse the connection, return a short reason.
        """

    def knows_trials(self, peer: str) -> bool:
        """True if the version of ``peer`` knows about trial handshakes.

        A trial handshake only tests whether the peer accepts our credentials, and
        disconnects before the handshake is complete. Older versions log each trial as a
        rejected connection.
        """

    def on_refused(self, peer: str, reason: str) -> None:
        """A peer refused our hello, and gave this reason."""

    def on_connected(self, peer: str) -> None:
        """Frames can now be sent to ``peer``."""

    def on_disconnected(self, peer: str) -> None:
        """Frames can no longer be sent to ``peer``."""

    def on_frame(self, peer: str, frame: bytes) -> None:
        """Handle a frame from ``peer``.

        Raises ValueError if the frame is invalid; the connection is then closed.
        """


class Links(Protocol):
    """Sends messages (frames) to peers, over one outgoing connection per peer.

    The code calls such a connection a link. Frames arrive in order. When a connection
    breaks, the frames in transit may be lost.
    """

    async def start(self, events: LinkEvents) -> None:
        """Bind the Raft port, then dial the peers.

        Raises StartRefused if the port cannot be bound.
        """

    def send(self, peer: str, frame: bytes) -> bool:
        """Queue a frame of at most 2 MiB for ``peer``.

        Returns False if there is no connection, or if its send buffer is full. A full
        buffer also closes the connection: the peer is too slow, and catches up later.
        """

    def drop(self, peer: str) -> None:
        """End the connections with ``peer``; they are dialled again with back-off."""

    def reach(self, peer: str, address: str) -> None:
        """Keep a connection to ``peer``, and add ``address`` to the addresses to dial.

        ``address`` is the ``host:port`` that the peer announced in its handshake. An
        empty or invalid address is ignored.
        """

    def hint(self, peer: str, address: str) -> None:
        """Add an address to dial for ``peer``, as reported by another member.

        ``address`` is ``host:port``. It is ignored if it is invalid, or if we do not
        dial this peer.
        """

    def peer_addresses(self) -> dict[str, str]:
        """Return ``host:port`` of each connected peer, with an IP address as host."""

    def moved(self) -> frozenset[str]:
        """Return the peers that are no longer at the address in our settings."""

    def forget(self, peer: str) -> None:
        """Disconnect ``peer``, and stop dialling it; it may still dial us."""

    async def close(self) -> None:
        """Close all connections, and release the port."""


# Logs an event: a constant text, and its fields.
Report = Callable[[str, dict[str, object]], None]


def ignore_report(event: str, fields: dict[str, object]) -> None:
    """Do nothing."""


def ignore_sync(took_s: float) -> None:
    """Do nothing."""


def ignore_removal(reason: str) -> None:
    """Do nothing."""


@dataclass(frozen=True, slots=True)
class Surroundings:
    """All interfaces of one replica to the outside, besides the event loop.

    ``fatal`` ends the process (or the simulated node) and does not return. It is called
    with the cause when it would be unsafe to continue. ``on_sync`` gets the duration of
    each sync of the log. ``retire`` is called with the reason once the application
    should stop this replica. ``condition`` is called each second, and returns the
    health report that this replica sends to its peers.
    """

    files: Files
    log_worker: Worker
    bulk_worker: Worker
    links: Links
    random: Random
    fatal: Callable[[str], NoReturn]
    report: Report = ignore_report
    on_sync: Callable[[float], None] = ignore_sync
    retire: Callable[[str], None] = ignore_removal
    condition: Callable[[], Condition] = Condition
