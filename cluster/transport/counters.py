"""Counters for the connections to peers, including refused and ended ones."""

from collections.abc import Callable
from dataclasses import dataclass, field

from cluster.transport.reasons import Reason

MAX_DETAIL_CHARACTERS = 300


@dataclass(slots=True)
class LinkCounters:
    """Counts connections to peers, frames and bytes since the process started.

    ``on_rejected(text, remote)`` is called for each connection that we refuse or end.
    ``text`` is a `Reason`, followed by a colon and a detail if there is a detail.
    """

    on_rejected: Callable[[str, str], None]
    dials: int = 0
    dials_failed: int = 0
    links_made: int = 0
    frames_out: int = 0
    bytes_out: int = 0
    frames_in: int = 0
    bytes_in: int = 0
    # Refused or ended connections, by `Reason`.
    refused: dict[str, int] = field(default_factory=dict)
    # The numbers of connections that exist now. These fields are filled in only in the
    # copy that ``TcpLinks.stats`` returns.
    outgoing_up: int = 0
    incoming_up: int = 0
    unauthenticated: int = 0

    def reject(self, reason: Reason, remote: str, detail: str = "") -> None:
        """Count and report a refused or ended connection."""
        self.refused[reason] = self.refused.get(reason, 0) + 1
        text = f"{reason}: {detail[:MAX_DETAIL_CHARACTERS]}" if detail else str(reason)
        self.on_rejected(text, remote)
