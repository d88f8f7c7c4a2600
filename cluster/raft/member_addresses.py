"""Saves the addresses of the other members, so that they survive a restart.

Members can be added while a replica runs, but its settings do not change. So the
replica saves the address in each member's hello, and dials that address after its next
start.

1. The file only provides addresses to dial. The log decides which replicas are members,
   and the handshake proves the identity of the peer at an address.
2. If an operator has changed a member's address in the settings, the saved address is
   dropped. So if the disks are cloned to start replicas elsewhere, those clones do not
   dial the original replicas.
3. The file is written by the same worker as the log. So the address from a member's
   hello reaches the disk before any entry that this member sends later.
4. If the file is missing, damaged, of another cluster or of a newer version, only the
   addresses in the settings are used.
"""

from collections.abc import Iterable, Mapping
from functools import partial

import msgspec

from cluster.config import ClusterConfig
from cluster.ports import Files, Surroundings
from cluster.raft.peers import Peers
from cluster.storage import small_file

FILE = "member-addresses"
FORMAT = 1


class MemberAddress(msgspec.Struct, frozen=True, array_like=True):
    """Where one member is. Each field is ``host:port``, or empty if it is unknown."""

    # The address that the member announced in its hello. It might not work from our
    # host, for example if it is ``localhost``.
    announced: str = ""
    # The IP address at which this replica was last connected to the member.
    reached: str = ""
    # The member's address in our settings when this record was written.
    configured: str = ""


class _Content(msgspec.Struct, frozen=True, array_like=True):
    format: int
    cluster_id: str
    members: dict[str, MemberAddress]


def read(
    files: Files, cluster_id: str, config: ClusterConfig
) -> dict[str, MemberAddress]:
    """Return the saved addresses that are still valid, by node id.

    Raises small_file.Damaged.
    """
    data = small_file.read(files, FILE)
    if data is None:
        return {}
    try:
        found = msgspec.msgpack.decode(data, type=_Content)
    except msgspec.MsgspecError, UnicodeDecodeError:  # A newer version wrote the file.
        return {}
    if found.format != FORMAT or found.cluster_id != cluster_id:
        return {}
    return {
        peer: one
        for peer, one in found.members.items()
        if config.peer_addresses.get(peer, one.configured) == one.configured
    }


class MemberAddresses:
    """Keeps the addresses of the other members, and saves them to a file."""

    def __init__(
        self,
        remembered: Mapping[str, MemberAddress],
        config: ClusterConfig,
        peers: Peers,
        surroundings: Surroundings,
    ) -> None:
        self._known = dict(remembered)
        self._configured = config.peer_addresses
        self._peers = peers
        self._surroundings = surroundings
        # True if the last write has failed.
        self._is_unsaved = False
        # The number of submitted writes that the worker has not finished yet.
        self._writes = 0

    def dial(self) -> None:
        """Dial each member whose saved address differs from the one in the settings."""
        links = self._surroundings.links
        for peer in sorted(self._known.keys() & self._peers.members):
            one = self._known[peer]
            if one.announced != self._configured.get(peer):
                links.reach(peer, one.announced)
                links.hint(peer, one.reached)

    def save(self, cluster_id: str, members: Iterable[str]) -> None:
        """Save the addresses of ``members`` and no others, if anything has changed."""
        if not cluster_id:
            return
        reached = self._surroundings.links.peer_addresses()
        known = {}
        for peer in sorted(members):
            former = self._known.get(peer, MemberAddress())
            hello = self._peers.find(peer).hello
            if announced := (hello.address if hello else "") or former.announced:
                at = reached.get(peer, former.reached)
                configured = self._configured.get(peer, "")
                known[peer] = MemberAddress(announced, at, configured)
        # Write only if the addresses have changed, or the last write has failed. In the
        # second case, wait until no write is pending, so that retries do not pile up
        # behind a slow disk.
        if known == self._known and (self._writes or not self._is_unsaved):
            return
        self._known = known
        self._writes += 1
        data = msgspec.msgpack.encode(_Content(FORMAT, cluster_id, known))
        write = partial(small_file.write, self._surroundings.files, FILE, data)
        self._surroundings.log_worker.submit(write, self._saved, self._failed)

    def _saved(self, _: None) -> None:
        self._writes -= 1
        self._is_unsaved = False

    def _failed(self, error: BaseException) -> None:
        # Not fatal: the file is read only at the next start, and the addresses in the
        # settings may be enough then.
        self._writes -= 1
        if not self._is_unsaved:
            event = "could not write down where the members are"
            self._surroundings.report(event, {"error": str(error)})
        self._is_unsaved = True
