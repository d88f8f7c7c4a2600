"""What a replica may do after a peer has told it that it was removed.

Until a leader sends it something again, it calls itself removed, and refuses at once
whatever needs the cluster. A client that waits there until its deadline would have had
its answer from another replica.
"""

from collections.abc import Callable

from cluster.errors import Removed, Stopping
from cluster.raft import wire
from cluster.status import REMOVED, ClusterView
from tests.support.simulation.host import NodeDown

# Frames by which a replica notices that it takes part: of a leader, or to one.
OF_MEMBERS = (wire.Append, wire.Ack)
ALLOWED = (Removed, Stopping, NodeDown, TimeoutError)

# A host, and its life.
Life = tuple[str, int]


class Removals:
    """The lives of replicas that know of their removal."""

    def __init__(self, violated: Callable[[str], None]) -> None:
        self._violated = violated
        self._notices = 0
        self._told: dict[Life, int] = {}

    def told(self, life: Life) -> None:
        """A peer has told a replica that it is no member."""
        if life not in self._told:
            self._notices += 1
            self._told[life] = self._notices

    def arrived(self, life: Life, frame: bytes) -> None:
        """A frame came in: one of a leader shows that the peer was wrong."""
        if life in self._told and isinstance(wire.decode(frame)[1], OF_MEMBERS):
            del self._told[life]

    def notice(self, life: Life) -> int | None:
        """Return the number of the present notice; None if there is none."""
        return self._told.get(life)

    def check_status(self, life: Life, view: ClusterView | None) -> None:
        """Demand that a removed replica says so."""
        if life in self._told and view is not None and REMOVED not in view.degraded:
            self._violated(f"{life[0]} was removed, and calls itself ready")

    def check_answer(self, life: Life, notice: int | None, answer: object) -> None:
        """Judge the answer to a write or a strong read that began under ``notice``."""
        if notice is None or self._told.get(life) != notice:
            return
        if not isinstance(answer, ALLOWED):
            self._violated(f"{life[0]} was removed, and answers a client: {answer!r}")
