"""Implements `cluster.ports.Links` for a cluster of one replica, without peers."""

from cluster.ports import LinkEvents
from cluster.status import Trouble


class NoLinks:
    """Opens no port and dials no peer. Also has the status methods of `TcpLinks`."""

    files_error = unchecked = flaw = ""

    async def start(self, events: LinkEvents) -> None:
        """Do nothing."""

    def send(self, peer: str, frame: bytes) -> bool:
        """Return False: there are no peers."""
        return False

    def drop(self, peer: str) -> None:
        """Do nothing."""

    def reach(self, peer: str, address: str) -> None:
        """Do nothing."""

    def hint(self, peer: str, address: str) -> None:
        """Do nothing."""

    def peer_addresses(self) -> dict[str, str]:
        """Return nothing: there are no peers."""
        return {}

    def moved(self) -> frozenset[str]:
        """Return nothing: there are no peers."""
        return frozenset()

    def problems(self) -> dict[str, Trouble]:
        """Return nothing: there are no peers."""
        return {}

    def secured_by(self) -> dict[str, str]:
        """Return nothing: there are no peers."""
        return {}

    def accepts(self) -> tuple[str, ...]:
        """Return nothing: there are no connections."""
        return ()

    def certificate(self) -> None:
        """Return None: there is no certificate."""

    def forget(self, peer: str) -> None:
        """Do nothing."""

    async def close(self) -> None:
        """Do nothing."""
