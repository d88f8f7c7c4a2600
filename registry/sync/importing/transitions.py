"""The states of an imported instance, and the rules for changing them. No I/O.

A *mirror* (`mirror.py`) is the part of an import that keeps a copy of each instance of
the source. Each kind of mirror has its own transition table here.

1. An instance begins as NEW. It begins as COPIED instead if a former run has copied it,
   and the source no longer lists it. LEFT is the last state: the mirror then forgets
   the instance.
2. A mirror never sets a state directly. It names what has happened (a *trigger*), and
   looks up the next state in its table.
3. A mirror also uses its table to decide whether it may copy an instance, or end the
   instance's copy.
4. A trigger is something that has already happened, such as a successful write. So the
   state changes even if the table does not expect that trigger in the current state.
   Raising an error instead would crash the import, and all copies would expire. A test
   compares the tables with the transitions that the mirrors really make.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from enum import Enum, StrEnum, auto


class State(StrEnum):
    """What became of an instance. The values are keys in the command's JSON output."""

    # The instance will be copied at the next comparison. This state is never reported.
    NEW = "new"
    COPIED = "copied"
    # This registry already had the instance before this run of the import began.
    KNOWN = "known"
    # The instance could not be copied: this registry refused the copy, or the copy
    # disappeared, or another registration is listed in its place. If an instance is in
    # this state, `registry import` exits with status 1.
    REFUSED = "refused"
    # The service has moved to this registry, and keeps the instance alive itself.
    MOVED = "moved"
    # The instance has ended here, although the source may still list it.
    ENDED = "ended"
    # The instance has ended at the source, and has no copy any more.
    LEFT = "left"


class Trigger(Enum):
    """An event that changes the state of an imported instance.

    It is something that the import has done with the instance, or found out about it.
    """

    # The import has made, replaced or revived the copy, or has renewed a copy that was
    # in the state REFUSED.
    WRITTEN = auto()
    # The instance was here already when the import wanted to copy it.
    FOUND_HERE = auto()
    # A request about the instance was refused.
    REJECTED = auto()
    # This registry accepted the copy, but no longer has it. Usually the registration of
    # another copy has replaced it.
    LOST = auto()
    # Another id at the same address is listed in place of the copy.
    HIDDEN = auto()
    # The hidden copy is listed again.
    UNHIDDEN = auto()
    # The service has taken over from the import. It has registered at this registry
    # itself, or has sent the result of one of the copy's checks.
    TAKEN_OVER = auto()
    # The copy was ended on purpose, for example by a deregistration.
    ENDED_HERE = auto()
    # The instance had moved to this registry, and has now disappeared from it. The
    # source still lists the instance.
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
    # If this registry already has a copy of the instance, the import reports it to the
    # user as "known". From then on, it treats that copy like one that it made itself,
    # so the state becomes COPIED.
    Trigger.FOUND_HERE: ImportTransition((_S.NEW,), _S.COPIED),
    # After writing a new copy, the import reads it back to confirm it. By then, the
    # instance may already be MOVED or ENDED. That is why REJECTED and LOST can also
    # occur in the _RELEASED states.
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

# The transitions for imports from "the earlier registry", this product's predecessor.
# Such an import does not update a copy once it is written. A copy that was ended on
# purpose (ENDED) is not made again, but a lost copy (REFUSED) may be.
EARLIER_TRANSITIONS: Transitions = {
    Trigger.WRITTEN: ImportTransition(_ABSENT, _S.COPIED),
    Trigger.FOUND_HERE: ImportTransition(_ABSENT, _S.KNOWN),
    Trigger.REJECTED: ImportTransition(_ABSENT, _S.REFUSED),
    Trigger.LOST: ImportTransition(_ABSENT + _PRESENT, _S.REFUSED),
    Trigger.ENDED_HERE: ImportTransition(_ABSENT + _PRESENT, _S.ENDED),
    Trigger.ENDED_AT_SOURCE: ImportTransition(_PRESENT, _S.LEFT),
}
