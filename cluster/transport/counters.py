"""The counters of the links; every refused or ended connection is reported here."""

from collections.abc import Callable
from dataclasses import dataclass, field

from cluster.transport.reasons import Reason

MAX_DETAIL_CHARACTERS = 300


@dataclass(slots=True)
class LinkCounters:
    """Counts since the start.

    ``on_rejected(reason, remote)`` is called for each connection that we refuse or end.
    The text of the reason begins with its label (a `Reason`), then comes a colon and a
    detail.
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
    # The connections that exist now. Only the copy from ``TcpLinks.stats`` has these.
    outgoing_up: int = 0
    incoming_up: int = 0
    unauthenticated: int = 0

    def reject(self, reason: Reason, remote: str, detail: str = "") -> None:
        """Count and report a refused or ended connection."""
        self.refused[reason] = self.refused.get(reason, 0) + 1
        text = f"{reason}: {detail[:MAX_DETAIL_CHARACTERS]}" if detail else str(reason)
        self.on_rejected(text, remote)
