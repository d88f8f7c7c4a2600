"""The states of an imported instance, and each mirror's transition table. No I/O.

1. An instance begins as NEW. It begins as COPIED instead if a former run has copied it,
   and the source no longer lists it. LEFT is the last state: the mirror forgets the
   instance.
2. A mirror (`mirror.py`) never sets a state directly. It names what has happened (a
   trigger), and its table gives the next state.
3. A mirror asks its table whether it may copy an instance, or end its copy.
4. A trigger is a fact, such as a write that has succeeded. So it takes effect even if
   the trigger's row in the table does not list the current state. Raising an error
   instead would crash the import, and all copies would expire. A test compares the rows
   with the transitions that the mirrors really make.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from enum import Enum, StrEnum, auto


class State(StrEnum):
    """What became of an instance. The values are keys in the command's JSON output."""

    # The instance will be copied at the next comparison. This state is never reported.
    NEW = "new"
    COPIED = "copied"
    # This registry had the instance before the run.
    KNOWN = "known"
    # The copy was refused, lost or hidden. The command then exits with 1.
    REFUSED = "refused"
    # The service has moved to this registry, and keeps the instance alive itself.
    MOVED = "moved"
    # The instance has ended here, although the source may still list it.
    ENDED = "ended"
    # The instance has ended at the source, and has no copy any more.
    LEFT = "left"


class Trigger(Enum):
    """Something that a mirror has done with an instance, or found out about it."""

    # The import has made, replaced or revived the copy, or has renewed a copy that was
    # in the state REFUSED.
    WRITTEN = auto()
    # The instance was here already when the import wanted to copy it.
    FOUND_HERE = auto()
    # A request about the instance was refused.
    REJECTED = auto()
    # The copy was accepted but is missing, usually because other copies have ended it.
    LOST = auto()
    # Another id at the same address is listed in place of the copy.
    HIDDEN = auto()
    # The hidden copy is listed again.
    UNHIDDEN = auto()
    # The service itself has registered here, or has reported a check of its copy.
    TAKEN_OVER = auto()
    # The copy was ended on purpose, for example by a deregistration.
    ENDED_HERE = auto()
    # The instance is missing here after its move, but the source still lists it.
    MISSING_HERE = auto()
    # The instance had gone missing from this registry, and is now listed here again.
    BACK_HERE = auto()
    # The instance is missing here, and has registered again at the source.
    BACK_AT_SOURCE = auto()
    # The source no longer has the instance, and the copy is gone.
    ENDED_AT_SOURCE = auto()


@dataclass(frozen=True, slots=True)
class ImportTransition:
    """A row of a table: the states in which a trigger occurs, and the next state."""

    before: tuple[State, ...]
    after: State


Transitions = Mapping[Trigger, ImportTransition]

_S = State
# In the _MANAGED states, the import maintains the instance's copy. In the _RELEASED
# states, it no longer does.
_MANAGED = (_S.NEW, _S.COPIED, _S.REFUSED)
_RELEASED = (_S.MOVED, _S.ENDED)

# The transitions for imports from Eureka and Consul.
MARKED_TRANSITIONS: Transitions = {
    Trigger.WRITTEN: ImportTransition(_MANAGED, _S.COPIED),
    # An instance that was found here is reported as "known", but then treated like any
    # other copy.
    Trigger.FOUND_HERE: ImportTransition((_S.NEW,), _S.COPIED),
    # A new copy may reach a _RELEASED state before it is read back. So REJECTED and
    # LOST can also occur in those states.
    Trigger.REJECTED: ImportTransition(_MANAGED + _RELEASED, _S.REFUSED),
    Trigger.LOST: ImportTransition((_S.COPIED, _S.REFUSED, *_RELEASED), _S.REFUSED),
    Trigger.HIDDEN: ImportTransition(_MANAGED, _S.REFUSED),
    Trigger.UNHIDDEN: ImportTransition((_S.REFUSED,), _S.COPIED),
    Trigger.TAKEN_OVER: ImportTransition(_MANAGED, _S.MOVED),
    Trigger.ENDED_HERE: ImportTransition((_S.COPIED, _S.REFUSED), _S.ENDED),
    Trigger.MISSING_HERE: ImportTransition((_S.MOVED,), _S.ENDED),
    Trigger.BACK_HERE: ImportTransition((_S.ENDED,), _S.MOVED),
    Trigger.BACK_AT_SOURCE: ImportTransition(_RELEASED, _S.NEW),
    Trigger.ENDED_AT_SOURCE: ImportTransition(_MANAGED, _S.LEFT),
}

_ABSENT = (_S.NEW, _S.REFUSED)
_PRESENT = (_S.COPIED, _S.KNOWN)

# The transitions for imports from the earlier registry. A copy is written only once,
# and a copy that has ended is not made again.
EARLIER_TRANSITIONS: Transitions = {
    Trigger.WRITTEN: ImportTransition(_ABSENT, _S.COPIED),
    Trigger.FOUND_HERE: ImportTransition(_ABSENT, _S.KNOWN),
    Trigger.REJECTED: ImportTransition(_ABSENT, _S.REFUSED),
    Trigger.LOST: ImportTransition(_ABSENT + _PRESENT, _S.REFUSED),
    Trigger.ENDED_HERE: ImportTransition(_ABSENT + _PRESENT, _S.ENDED),
    Trigger.ENDED_AT_SOURCE: ImportTransition(_PRESENT, _S.LEFT),
}
