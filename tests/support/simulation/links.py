"""The ``Links`` of one life of a simulated node: it dials, greets, sends and breaks.

Every node dials every other one, so a pair has two connections, each carrying the
frames of the node that dialled it. ``on_connected(peer)`` means that one's own is up;
both sides have judged the other's hello by then.

A peer's name may lead to its former address for a while. Then the other addresses of
the shipped address book are dialled, too.

A read replica dials the members, and they never dial it. Its connections carry frames
both ways (``duplex``).
"""

from collections.abc import Callable

from cluster.errors import StartRefused
from cluster.members import READER_ID, is_reader
from cluster.ports import LinkEvents
from cluster.transport.addresses import AddressBook, render
from cluster.transport.race import NEXT_ATTEMPT_S
from tests.support.simulation.connection import LATE_FRAMES, Connection
from tests.support.simulation.duplex import End
from tests.support.simulation.network import SimNetwork
from tests.support.simulation.node_loop import NodeLoop

HELLO_BYTES = 4 * 1024
CONNECT_DEADLINE_S = 2.0
BACKOFF_S = (0.05, 1.0)
PORT = 8101


class SimLinks:
    """Implements ``cluster.ports.Links`` over a ``SimNetwork``."""

    def __init__(
        self,
        net: SimNetwork,
        loop: NodeLoop,
        node_id: str,
        peers: tuple[str, ...],
        *,
        of_reader: bool = False,
    ) -> None:
        self.node_id = node_id
        # What its peers call it.
        self.name = f"{READER_ID}/{node_id}" if of_reader else node_id
        # The open ends of two-way connections, even in the midst of a handshake.
        self.ends: list[End] = []
        self.loop = loop
        self._net = net
        self._peers = peers
        self._events: LinkEvents | None = None
        self._outgoing: dict[str, Connection | End] = {}
        self._incoming: dict[str, Connection] = {}
        self._attempt: dict[str, int] = dict.fromkeys(peers, 0)
        self._failures: dict[str, int] = dict.fromkeys(peers, 0)
        self._dialled = {*peers}
        self._host = net.host_of(node_id)
        # Each peer's name is its id.
        self._names = {peer: (peer, PORT) for peer in peers}
        self._book = AddressBook(self._names)
        self._closed = False

    # -- the port

    async def start(self, events: LinkEvents) -> None:
        """Listen, and dial the peers."""
        if self.node_id in self._net.listening:
            raise StartRefused(f"the Raft port of {self.node_id} is taken")
        self._events = events
        self._net.listening[self.node_id] = self
        for peer in self._peers:
            self.loop.call_later(self._net.delay_s(), self._dial, peer)

    def send(self, peer: str, frame: bytes) -> bool:
        """Queue a frame; False if there is no link, or none any more."""
        connection = self._outgoing.get(peer)
        if connection is None or self._closed or self.loop.dead:
            return False
        if not connection.push(frame):
            self.break_outgoing(peer)
            return False
        return True

    def drop(self, peer: str) -> None:
        """End the links with ``peer`` in both directions."""
        if self.loop.dead:
            return
        self.break_outgoing(peer)
        incoming = self._incoming.pop(peer, None)
        if incoming is not None and incoming.open:
            self._end_incoming(incoming)

    def reach(self, peer: str, address: str) -> None:
        """Dial ``peer`` from now on; at its name, once that is known."""
        if address and peer not in self._names:
            self._names[peer] = (peer, PORT)
            if peer in self._dialled:
                self._dial_now(peer)
        if peer not in self._dialled:
            self._dialled.add(peer)
            self._attempt.setdefault(peer, 0)
            self._failures[peer] = 0
            self.loop.call_later(self._net.delay_s(), self._dial, peer)

    def hint(self, peer: str, address: str) -> None:
        """Dial ``peer`` at this address, too."""
        if peer in self._dialled and self._book.hint(peer, address):
            self._hurry(peer)

    def peer_addresses(self) -> dict[str, str]:
        """Return where each connected peer was met."""
        ends = {peer: one.dialler for peer, one in self._incoming.items() if one.open}
        ends |= {peer: one.target for peer, one in self._outgoing.items()}
        return {
            peer: render((end._host, PORT))
            for peer, end in ends.items()
            if not is_reader(peer)
        }

    def moved(self) -> frozenset[str]:
        """Return nothing: a host that moves keeps its name."""
        return frozenset()

    def forget(self, peer: str) -> None:
        """End the links with ``peer``, and dial it no more."""
        self._dialled.discard(peer)
        self.drop(peer)

    async def close(self) -> None:
        """End all links and stop listening; what was sent before still arrives."""
        self.vanish(lambda _: LATE_FRAMES)

    # -- what the simulation does

    def vanish(self, keep: Callable[[int], int], *, silently: bool = False) -> None:
        """The process or its host is gone; ``keep`` frames of so many still arrive.

        ``silently``: no reset reaches the peers, they find out by themselves.
        """
        self._closed = True
        if self._net.listening.get(self.node_id) is self:
            del self._net.listening[self.node_id]
        for end in list(self.ends):
            after_s = self._net.random.uniform(1.0, 4.0) if silently else 0.0
            end.close(keep=keep(end.under_way()), after_s=after_s)
        for connection in self._outgoing.values():
            connection.close(keep=keep(connection.under_way()))
        for connection in self._incoming.values():
            if connection.open:
                after_s = self._net.random.uniform(1.0, 4.0) if silently else 0.0
                self._end_incoming(connection, after_s=after_s)
        self._outgoing.clear()
        self._incoming.clear()

    def break_outgoing(self, peer: str) -> None:
        """The connection that we dialled is gone; tell, and dial again."""
        connection = self._outgoing.pop(peer, None)
        if connection is not None:
            connection.close_broken()
            self.loop.call_soon(self._lost, peer)

    def receive(self, connection: Connection, frame: bytes) -> None:
        """Hand on a frame that arrived."""
        if not self.deliver(connection.dialler, frame):
            self._end_incoming(connection)

    def deliver(self, sender: SimLinks, frame: bytes) -> bool:
        """Give a frame to the replica; False if it ends the link for that."""
        if self._closed or self._events is None:
            return True
        source = sender.name
        if self._net.on_arrival is not None:
            self._net.on_arrival(source, self.node_id, frame)
        self._net.frames += 1
        try:
            self._events.on_frame(source, frame)
        except ValueError as error:
            if self._net.on_dishonest is not None:
                self._net.on_dishonest(source, self.node_id, str(error))
            return False
        return True

    # -- dialling: hello there, hello back, then frames

    def _dial(self, peer: str) -> None:
        if self._closed or self._events is None or peer in self._outgoing:
            return
        if peer not in self._dialled:
            return
        self._attempt[peer] += 1
        attempt = self._attempt[peer]
        hello = self._events.hello()
        if len(hello) > HELLO_BYTES:
            raise ValueError(f"a hello of {len(hello)} bytes")
        self.loop.call_later(CONNECT_DEADLINE_S, self._fail, peer, attempt)
        hosts = [self._net.resolve(host) for host, _ in self._book.of(peer)]
        there = self._net.host_of(peer)
        if there not in hosts:
            return  # nobody answers there
        late_s = hosts.index(there) * NEXT_ATTEMPT_S

        def go() -> None:
            self._net.carry(
                self.node_id, peer, lambda: self._knock(peer, attempt, hello)
            )

        if late_s:
            self.loop.call_later(late_s, go)
        else:
            go()

    def _hurry(self, peer: str) -> None:
        """Dial now if the peer was met elsewhere than where its name leads."""
        if peer not in self._names or not self._net.has_right_name(peer):
            self._dial_now(peer)

    def _dial_now(self, peer: str) -> None:
        if peer not in self._outgoing:
            self._attempt[peer] += 1  # gives up the attempt that is under way
            self.loop.call_soon(self._dial, peer)

    def _knock(self, peer: str, attempt: int, hello: bytes) -> None:
        """We are at the peer's port, where a process may listen."""
        there = self._net.listening.get(peer)
        if there is None:
            self._back(peer, lambda: self._fail(peer, attempt))
        else:
            there.loop.call_soon(there._answer, self, attempt, hello)

    def _answer(self, caller: SimLinks, attempt: int, hello: bytes) -> None:
        """Judge the hello of a peer that dialled us."""
        if self._closed or self._events is None:
            return
        source = caller.name
        is_given_up = caller._closed or attempt != caller._attempt[self.node_id]
        if is_reader(source) and is_given_up:
            return  # The real handshake needs the dialler once more.
        reason = self._judged(source, hello)
        if reason is not None:
            caller._back(
                self.node_id, lambda: caller._refused(self.node_id, attempt, reason)
            )
            return
        if is_reader(source):
            self._accept_reader(caller, attempt)
            return
        connection = Connection(self._net, caller, self)
        former = self._incoming.get(source)
        if former is not None and former.open:
            self._end_incoming(former)
        self._incoming[source] = connection
        ours = self._events.hello()
        caller._back(self.node_id, lambda: caller._greeted(connection, attempt, ours))

    def _accept_reader(self, caller: SimLinks, attempt: int) -> None:
        """Its former connection ends without a call of ``on_disconnected``."""
        assert self._events is not None
        if (former := self._outgoing.get(caller.name)) is not None:
            former.close_broken()
        ours = self._events.hello()
        self._outgoing[caller.name] = End.accept(
            self._net, self, caller, lambda end: caller._greeted(end, attempt, ours)
        )
        self._events.on_connected(caller.name)

    def _greeted(
        self, connection: Connection | End, attempt: int, hello: bytes
    ) -> None:
        """The peer took our hello; judge its own, then the link is up."""
        peer = connection.target.node_id
        if self._closed or self._events is None or not connection.open:
            return
        if attempt != self._attempt[peer] or peer in self._outgoing:
            connection.close()
            return
        reason = self._judged(peer, hello)
        if reason is not None:
            connection.close()
            there = connection.target
            self._net.carry(
                self.node_id,
                peer,
                lambda: there.loop.call_soon(there._told, self.name, reason),
            )
            self._fail(peer, attempt)
            return
        self._attempt[peer] += 1
        self._failures[peer] = 0
        self._outgoing[peer] = connection
        self._events.on_connected(peer)
        if is_reader(self.name):
            return
        there = connection.target
        self._net.carry(
            self.node_id, peer, lambda: there.loop.call_soon(there._met, self)
        )

    def _met(self, caller: SimLinks) -> None:
        """A peer has connected to us; before that, nothing proves where it is."""
        if self._closed:
            return
        self._book.meet(caller.node_id, caller._host)
        if caller.node_id in self._dialled:
            self._hurry(caller.node_id)

    def _judged(self, peer: str, hello: bytes) -> str | None:
        """Return why we refuse a hello; one of them says that we are no member."""
        assert self._events is not None
        reason = self._events.on_hello(peer, hello)
        if reason == "left" and self._net.on_removal_told is not None:
            self._net.on_removal_told(self.node_id)
        return reason

    def _refused(self, peer: str, attempt: int, reason: str) -> None:
        self._told(peer, reason)
        self._fail(peer, attempt)

    def _told(self, peer: str, reason: str) -> None:
        if not self._closed and self._events is not None:
            self._events.on_refused(peer, reason)
            if reason == "removed" and self._net.on_removal_told is not None:
                self._net.on_removal_told(self.node_id)

    def _fail(self, peer: str, attempt: int) -> None:
        """The attempt came to nothing: dial again after a while."""
        if self._closed or attempt != self._attempt[peer]:
            return
        self._attempt[peer] += 1
        self._failures[peer] += 1
        self._dial_later(peer)

    def _dial_later(self, peer: str) -> None:
        least_s, most_s = BACKOFF_S
        ceiling_s = min(most_s, least_s * 2 ** min(self._failures[peer], 5))
        self.loop.call_later(
            self._net.random.uniform(least_s, ceiling_s), self._dial, peer
        )

    def _lost(self, peer: str) -> None:
        if is_reader(peer) and peer in self._outgoing:
            return  # It has connected again meanwhile.
        if not self._closed and self._events is not None:
            self._events.on_disconnected(peer)
            if not is_reader(peer):
                self._dial_later(peer)

    # -- the other ends

    def _back(self, peer: str, arrive: Callable[[], object]) -> None:
        """Carry something from ``peer`` back to our own loop."""
        self._net.carry(peer, self.node_id, lambda: self.loop.call_soon(arrive))

    def _end_incoming(self, connection: Connection, *, after_s: float = 0.0) -> None:
        """Tell the dialler that its connection is gone, as a reset does."""
        connection.close_broken()
        caller = connection.dialler
        self._net.sim.call_later(
            after_s,
            self._net.carry,
            self.node_id,
            caller.node_id,
            lambda: caller.break_if(connection),
        )

    def break_if(self, connection: Connection | End) -> None:
        """End the outgoing connection, if it is still this one."""
        if self._outgoing.get(connection.target.name) is connection:
            self.break_outgoing(connection.target.name)
