"""The only module that imports PySyncObj and uses its private members.

The rest of `cluster/raft` uses the library through readable names: its Raft core as
``LibraryCore``, its clock and random numbers as ``now_s()`` and ``random_unit()``.

The private names are those of one exact release of PySyncObj. The replica refuses to
start with another release, or under `python -O`, which strips the library's assertions.
Without these checks, the library could fail later without anyone noticing.
"""

import _socket
import random
import socket
import sys
import time
from collections.abc import Callable
from operator import attrgetter
from types import ModuleType
from typing import Any

import pysyncobj.syncobj as _library
from pysyncobj import SyncObjConf
from pysyncobj.config import FAIL_REASON
from pysyncobj.journal import Journal
from pysyncobj.node import Node
from pysyncobj.syncobj import SyncObj
from pysyncobj.transport import Transport
from pysyncobj.version import VERSION

from cluster.errors import StartRefused
from cluster.members import Members

# PySyncObj's own names, re-exported so that the rest of the package can import them
# from here.
__all__ = ["FAIL_REASON", "Journal", "Node", "SyncObjConf", "Transport"]

SUPPORTED_VERSION = "0.3.17"

# When the library is imported, it replaces ``socket.inet_ntop`` with a version written
# for Windows, even on other systems. Restore the original.
socket.inet_ntop = _socket.inet_ntop

# The library's states, as ``LibraryCore.state_changed`` gets them.
FOLLOWER, CANDIDATE, LEADER = 0, 1, 2

# The callback by which the library reports the result of a proposal. It is called as
# ``answer(result, reason)``, where ``reason`` is a FAIL_REASON code, and 0 means
# success.
LibraryCallback = Callable[[Any, int], None]
# Where the answer to a proposal goes: either to a callback, or to the follower that
# forwarded the proposal. In the second case, this is the pair (follower, its request
# id).
ReplyTo = LibraryCallback | tuple[Node, int]
# A message of the library is a dict. Its key "type" determines the other keys.
LibraryMessage = dict[str, Any]

# The library's private attributes that ``LibraryCore`` exposes as properties.
ATTRIBUTES: set[str] = set()
# The library's private methods that a subclass of ``LibraryCore`` may override. We call
# them steps. Each key is the readable name that the subclass uses, and its value is the
# library's own name for that method.
STEPS = {
    "may_start_election": "_SyncObj__connectedToAnyone",
    "apply_committed": "_SyncObj__applyLogEntries",
    "send_appends": "_SyncObj__sendAppendEntries",
    "queue_proposal": "_applyCommand",
    "take_proposals": "_checkCommandsToApply",
    "member_change_in": "_SyncObj__parseChangeClusterRequest",
    "may_change_members": "_SyncObj__changeCluster",
}
# All private methods that ``LibraryCore`` calls or replaces.
METHODS = frozenset(
    {
        *STEPS.values(),
        "_SyncObj__doApplyCommand",
        "_SyncObj__loadDumpFile",
        "_SyncObj__setCurrentTerm",
        "_SyncObj__setState",
        "_SyncObj__tryLogCompaction",
    }
)
# Names that ``install`` and ``with_journal`` replace in the library's module.
GLOBALS = (
    "createJournal",
    "monotonicTime",
    "random",
    "createPoller",
    "pickle",
    "PIPE_NOTIFIER_ENABLED",
)


class NodeId(str, Node):
    """The library's ``Node`` for one peer, implemented as the string of its node id.

    This is for speed. The library keeps its state per peer in dictionaries whose keys
    are nodes, and Python compares and hashes a string in C.
    """

    __slots__ = ()
    __eq__ = str.__eq__
    __ne__ = str.__ne__
    __hash__ = str.__hash__
    __str__ = str.__str__

    def __init__(self, _: str) -> None:
        """Skip the constructor of ``Node``: the string itself is the only state."""

    @property
    def id(self) -> str:
        """The id as a plain string, which may be written to the disk."""
        return str(self)


class Nodes(dict[str, NodeId]):
    """Maps node ids to nodes, and creates each node on first access."""

    def __missing__(self, node_id: str) -> NodeId:
        node = self[node_id] = NodeId(node_id)
        return node


def _private(name: str) -> Any:
    """Return a property for a private attribute of the library's core."""
    ATTRIBUTES.add(name)
    attribute = sys.intern(f"_SyncObj__{name}")

    def change(core: object, value: object) -> None:
        setattr(core, attribute, value)

    return property(attrgetter(attribute), change)


class LibraryCore(SyncObj):
    """The library's Raft core, with readable names for its private members.

    To fix one of the library's methods, a subclass overrides it under its readable name
    (see STEPS). Methods that this project must never reach raise an error.
    """

    def __init_subclass__(cls) -> None:
        """Make the library call the methods that the subclass ``cls`` overrides.

        The subclass defines them under their readable names. This installs each of them
        under the library's private name as well (see STEPS).
        """
        for step, name in STEPS.items():
            if step in vars(cls):
                setattr(cls, name, vars(cls)[step])

    # Defaults for four private attributes of the library. The library's constructor
    # reads every attribute of the object, including our properties below. Those
    # properties read these four attributes, which the constructor has not yet set at
    # that point.
    _SyncObj__newAppendEntriesTime = 0.0
    _SyncObj__commandsLocalCounter = 0
    _SyncObj__commandsWaitingCommit = _SyncObj__commandsWaitingReply = None

    # -- state

    # A plain attribute, since it is read very often. ``state_changed`` updates it.
    is_leader = False
    term: int = _private("raftCurrentTerm")
    commit_index: int = _private("raftCommitIndex")
    applied_index: int = _private("raftLastApplied")
    election_deadline_s: float = _private("raftElectionDeadline")
    next_append_s: float = _private("newAppendEntriesTime")
    # True after a leader has asked this replica to take over.
    is_asked_to_lead: bool = _private("transferInProgress")

    # Three sets of peers: the other voters, the members that do not vote yet, and the
    # members to which we have a connection.
    other_voters: set[NodeId] = _private("otherNodes")
    joining_members: set[NodeId] = _private("readonlyNodes")
    connected_members: set[NodeId] = _private("connectedNodes")

    # What a leader tracks for each follower: the next entry to send to it, the last
    # entry that it is known to have, and when it last answered. The Raft paper calls
    # the first two nextIndex[] and matchIndex[].
    next_index: dict[NodeId, int] = _private("raftNextIndex")
    match_index: dict[NodeId, int] = _private("raftMatchIndex")
    answered_s: dict[NodeId, float] = _private("lastResponseTime")

    # Proposals that were forwarded to the leader and not answered yet, by request id.
    forwarded: dict[int, LibraryCallback] = _private("commandsWaitingReply")
    last_request_id: int = _private("commandsLocalCounter")
    # Proposals that have a log index but are not applied yet. Maps the index to (term
    # of the entry, callback).
    uncommitted: dict[int, list[tuple[int, LibraryCallback]]] = _private(
        "commandsWaitingCommit"
    )

    _leader: NodeId | None = _private("raftLeader")

    @property
    def leader(self) -> str | None:
        """Id of the leader as last heard, None while there is none."""
        node = self._leader
        return None if node is None else str(node)

    @property
    def last_index(self) -> int:
        """Index of the newest entry in the log. The subclass must implement this."""
        raise NotImplementedError

    def set_term(self, term: int, voted_for: str | None) -> None:
        """Set the term and our vote in it, and record both in the journal."""
        self._SyncObj__setCurrentTerm(term, voted_for)

    def step_down(self) -> None:
        """Become a follower without a leader."""
        self._SyncObj__setState(FOLLOWER)
        self._leader = None

    def state_changed(self, old: int, new: int) -> None:
        """Update ``is_leader``. The library calls this as ``onStateChanged``."""
        self.is_leader = new == LEADER

    # -- steps of a tick, in the library's order

    def tick(self) -> None:
        """Run one tick of the library: elections, applying, and sending."""
        self.doTick(0.0)

    def may_start_election(self) -> bool:
        """Return False to stop an election that the library is about to begin."""
        return super()._SyncObj__connectedToAnyone()

    def apply_committed(self) -> None:
        """Apply committed entries, and answer their proposals."""
        super()._SyncObj__applyLogEntries()

    def send_appends(self) -> None:
        """As leader, send every follower an append; an empty one is a heartbeat."""
        super()._SyncObj__sendAppendEntries()

    def queue_proposal(
        self, command: bytes, answer: ReplyTo, kind: int | None = None
    ) -> None:
        """Queue a proposal of this replica, or one that a follower forwarded."""
        super()._applyCommand(command, answer, kind)

    def take_proposals(self) -> None:
        """Append queued proposals as leader, or forward them to the leader."""
        super()._checkCommandsToApply()

    def member_change_in(self, command: bytes) -> Members | None:
        """Return the member list that ``command`` proposes, or None if it has none."""
        raise NotImplementedError

    def may_change_members(self, wanted: Members) -> bool:
        """Return False to refuse a change of members that was proposed."""
        raise NotImplementedError

    # -- steps that this project does not use

    def _SyncObj__tryLogCompaction(self) -> None:  # noqa: N802
        """Do nothing: `compaction` makes snapshots."""

    def _SyncObj__doApplyCommand(self, _: bytes) -> None:  # noqa: N802
        raise RuntimeError("entries are applied by apply_committed() only")

    def _SyncObj__loadDumpFile(self, clearJournal: bool) -> None:  # noqa: N802, N803
        raise RuntimeError("snapshots are installed by `compaction` only")


def missing_names(library: ModuleType, version: str, optimised: bool) -> list[str]:
    """Return all differences from the release that our fixes were written for."""
    syncobj = library.SyncObj
    known = set(syncobj.__init__.__code__.co_names)
    wrong = [] if version == SUPPORTED_VERSION else [f"its version is {version}"]
    wrong += [
        f"__{a} is missing" for a in sorted(ATTRIBUTES) if f"_SyncObj__{a}" not in known
    ]
    wrong += [
        f"{m.removeprefix('_SyncObj')}() is missing"
        for m in sorted(METHODS)
        if not hasattr(syncobj, m)
    ]
    wrong += [f"global {g} is missing" for g in GLOBALS if not hasattr(library, g)]
    if optimised:
        wrong.append("python -O strips the checks that it relies on")
    return wrong


class _NoPickle:
    """Replaces the library's pickle: nothing is ever unpickled."""

    @staticmethod
    def _refuse(*_: object, **__: object) -> Any:
        raise RuntimeError("pickle is not used: entries are NO_OP or our own envelope")

    dumps = loads = dump = load = to_bytes = _refuse


class _NoPoller:
    """Replaces the library's poller: the event loop does all waiting."""

    def poll(self, timeout: float) -> None:
        """Return at once."""


def install(
    now: Callable[[], float] = time.monotonic, rng: random.Random | None = None
) -> None:
    """Give the library our clock and random numbers, and stub out its unused parts.

    Call this once per process; the simulation calls it for each run. Raises
    StartRefused if the library is not the release that our fixes were written for.
    """
    if wrong := missing_names(_library, VERSION, optimised=not __debug__):
        message = f"pysyncobj {SUPPORTED_VERSION} is needed: " + "; ".join(wrong)
        raise StartRefused(message)
    _library.monotonicTime = now
    # The library picks a random election timeout for each append that it receives. So
    # avoid SystemRandom, which would make a system call each time.
    _library.random = rng if rng is not None else random.Random()
    _library.createPoller = lambda _: _NoPoller()
    _library.pickle = _NoPickle()
    _library.PIPE_NOTIFIER_ENABLED = False


def now_s() -> float:
    """Return the library's time, so that our deadlines use the same clock."""
    return _library.monotonicTime()


def random_unit() -> float:
    """Return a number in [0, 1) from the library's random numbers."""
    return _library.random.random()


def with_journal(journal: Journal, build: Callable[[], None]) -> None:
    """Run ``build``, which constructs a Raft core, and give that core ``journal``.

    The library's constructor takes a journal from the global ``createJournal`` only.
    """
    former = _library.createJournal
    _library.createJournal = lambda _: journal
    try:
        build()
    finally:
        _library.createJournal = former
