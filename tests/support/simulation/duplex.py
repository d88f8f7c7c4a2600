"""The connection between a read replica and a member, which carries frames both ways.

Frames arrive once and in order. When one end closes, it hears nothing more; the other
end gets some of what was under way, and then learns of the close. As in the real
transport, an end closes when it has heard nothing for a while.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING

from cluster.transport.settings import LinkLimits
from tests.support.simulation.connection import Connection
from tests.support.simulation.network import SimNetwork

if TYPE_CHECKING:
    from tests.support.simulation.links import SimLinks

# These travel among the frames: the last step of the handshake, and the close.
OPENED, CLOSED = b"\xc1opened", b"\xc1closed"
SILENCE_S = LinkLimits().silence_s


class End:
    """One side of such a connection. It stands in for an outgoing ``Connection``."""

    def __init__(self, net: SimNetwork, own: SimLinks, target: SimLinks) -> None:
        self.node_id, self.loop = own.node_id, own.loop
        self.target = target
        self.open = True
        self._net = net
        self._own = own
        self._way: Connection
        self._on_opened: Callable[[End], None]
        self._heard_s = net.sim.time()
        own.ends.append(self)
        self._listen(self._heard_s)

    @classmethod
    def accept(
        cls,
        net: SimNetwork,
        member: SimLinks,
        reader: SimLinks,
        on_opened: Callable[[End], None],
    ) -> End:
        """Return the member's end; ``on_opened`` later gets the read replica's."""
        near, far = cls(net, member, reader), cls(net, reader, member)
        near._way = Connection(net, near, far, may_repeat=False)
        far._way = Connection(net, far, near, may_repeat=False)
        far._on_opened = on_opened
        near.push(OPENED)
        return near

    def push(self, frame: bytes) -> bool:
        """See ``Connection``."""
        return self._way.push(frame)

    def under_way(self) -> int:
        """See ``Connection``."""
        return self._way.under_way()

    def close(self, *, keep: int = 0, after_s: float = 0.0) -> None:
        """End both directions. The other end gets ``keep`` frames, and then notices."""
        if self.open:
            self.open = False
            self._own.ends.remove(self)
            self._way.close(keep=keep)
            self._net.sim.call_later(after_s, self._way.put, CLOSED)

    def close_broken(self) -> None:
        """Close; the frames that the kernel had taken still arrive."""
        self.close(keep=self._net.random.randint(0, self.under_way()))

    def receive(self, _: Connection, frame: bytes) -> None:
        """Take what the other end has sent."""
        if not self.open:
            return
        self._heard_s = self._net.sim.time()
        if frame is OPENED:
            self._on_opened(self)
        elif frame is CLOSED or not self._own.deliver(self.target, frame):
            self._break()

    def _break(self) -> None:
        self._own.break_if(self)
        self.close()

    def _listen(self, due_s: float) -> None:
        now_s = self._net.sim.time()
        if now_s - due_s > SILENCE_S / 4:  # This process was paused.
            self._heard_s = now_s
        left_s = self._heard_s + SILENCE_S - now_s
        if left_s < 0.001:
            self._break()
        elif self.open:
            self.loop.call_later(left_s, self._listen, now_s + left_s)
