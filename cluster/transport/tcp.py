"""One replica's TCP connections to its peers. Implements `cluster.ports.Links`.

1. Each replica dials each peer. It sends only on connections that it dialled, and
   receives only on those that it accepted. So two replicas have two independent
   connections, and frames may arrive before ``on_connected`` and after
   ``on_disconnected``.
2. A frame may be lost when a connection breaks. A frame is never sent twice, and never
   overtaken by a later frame.
3. When a peer connects again, its former connection ends first, and delivers nothing
   afterwards.
4. A read replica has no port. It dials each member, and that connection goes both ways.
"""

import asyncio
from collections.abc import Callable, Iterable
from dataclasses import replace
from functools import partial
from random import Random

from cluster.members import is_reader
from cluster.ports import LinkEvents, Report, ignore_report
from cluster.status import Trouble
from cluster.transport.addresses import AddressBook, render
from cluster.transport.backoff import Backoff
from cluster.transport.counters import LinkCounters
from cluster.transport.credentials import CERTIFICATE, KEY, Credentials, name_of
from cluster.transport.dialer import Dialer
from cluster.transport.handshake import Party
from cluster.transport.incoming import IncomingLink
from cluster.transport.lifetimes import Lifetime
from cluster.transport.listener import Listener, bind
from cluster.transport.outgoing import OutgoingLink
from cluster.transport.settings import LinkConfig, Security, Way
from cluster.transport.trials import Trials

CLOSE_S = 1.0
IN_FORCE = "changed Raft key or certificate is in force"
NOT_USED = "changed Raft key or certificate is not used"


class TcpLinks:
    """One replica's port and connections.

    Invariant: there is at most one established connection per peer and direction. After
    ``close`` no event is reported.
    """

    def __init__(
        self,
        config: LinkConfig,
        *,
        random: Random,
        fatal: Callable[[str], None],
        on_rejected: Callable[[str, str], None],
        report: Report = ignore_report,
    ) -> None:
        """Read the certificates, if any. Raises ConfigError.

        ``random`` is used only for jitter. ``fatal`` is called if a background task of
        this class, such as the one that dials a peer, ends because of a bug.
        ``on_rejected(reason, remote)`` is called for each connection that we refuse or
        end. ``report(event, fields)`` logs an event.
        """
        self._config = config
        self._random = random
        self._fatal = fatal
        self._counters = LinkCounters(on_rejected)
        self._report = report
        self._credentials = Credentials(
            config.security, config.node_id, self._credentials_read
        )
        # The kinds of credentials (``certificate``, ``key``) that peers may use,
        # according to the last read of the credential files.
        self._in_force: tuple[str, ...] = ()
        self._trials = Trials(
            config.node_id,
            self._credentials,
            addresses=lambda: {
                peer: link.address if (link := self._outgoing.get(peer)) else None
                for peer in self._dialers
            },
            knows_trials=lambda peer: (
                self._events is not None and self._events.knows_trials(peer)
            ),
            limits=config.limits,
            judged=self._judged,
            report=report,
        )
        self._trying: asyncio.Task[None] | None = None
        self._replacement = Replacement(
            random,
            every_s=config.limits.replace_every_s,
            is_due=self._is_replaceable,
            is_up=lambda peer: self._is_up(peer) or peer not in self._dialers,
            replace=self._replace,
        )
        self._book = AddressBook(config.peers)
        self._events: LinkEvents | None = None
        self._listener: Listener | None = None
        self._dials: dict[str, asyncio.Task[None]] = {}
        self._dialers: dict[str, Dialer] = {}
        self._outgoing: dict[str, OutgoingLink] = {}
        self._incoming: dict[str, IncomingLink] = {}
        self._readers: dict[str, IncomingLink] = {}
        self._closing = False
        # If port 0 was requested, this is the real port after ``start``.
        self.port = config.bind[1] if config.bind else 0
        # Why the current key or certificate files cannot be used; empty if they can.
        self._unusable = ""
        # Why peers refuse our new credentials. There is an entry, ``certificate`` or
        # ``key``, for each new credential that is being tested. Its value is the reason
        # for the refusal, or empty if no peer has refused the credential yet.
        self._opinions: dict[str, str] = {}
        # This call must come after all attributes are set: if the credential files have
        # just changed, it calls back into this object.
        self._in_force = self._credentials.accepts()
        if self._in_force:
            report("Raft connections are authenticated", {"by": self._in_force})
        if self.flaw:
            event = "the other replicas refuse our certificate"
            report(event, {"reason": self.flaw})

    async def start(self, events: LinkEvents) -> None:
        """Bind the Raft port, then dial the peers. Raises StartRefused."""
        config = self._config
        sockets = await bind(config.bind) if config.bind else []
        self.port = sockets[0].getsockname()[1] if sockets else 0
        self._events = events
        self._listener = Listener(
            sockets,
            make=lambda remote: self._accepted(events, remote),
            credentials=self._credentials,
            limits=config.limits,
            counters=self._counters,
        )
        for peer in config.peers:
            self._dial(events, peer)
        self._trying = asyncio.create_task(self._trials.run())
        self._trying.add_done_callback(self._trying_ended)

    def _dial(self, events: LinkEvents, peer: str) -> None:
        dialer = self._dialers[peer] = self._dialer(events, peer)
        task = asyncio.create_task(dialer.run())
        task.add_done_callback(self._dial_ended)
        self._dials[peer] = task

    def reach(self, peer: str, address: str) -> None:
        """Stay connected to ``peer``, and note the address that the peer announced."""
        self._book.learn(peer, address)
        if peer not in self._dials and self._events is not None and not self._closing:
            self._dial(self._events, peer)

    def hint(self, peer: str, address: str) -> None:
        """Add an address to dial for ``peer``, as reported by another member."""
        if peer in self._dialers and self._book.hint(peer, address):
            self._dialers[peer].hurry()

    def peer_addresses(self) -> dict[str, str]:
        """Return the ``host:port`` of each connected peer.

        This is the address of our outgoing connection. If there is only an incoming
        connection, the address consists of that connection's source host and the peer's
        Raft port.
        """
        found = {
            peer: self._book.at_host(peer, source_host(link))
            for peer, link in self._incoming.items()
        }
        found |= {peer: link.address for peer, link in self._outgoing.items()}
        return {peer: render(at) for peer, at in found.items() if at is not None}

    def moved(self) -> frozenset[str]:
        """Return the peers that are no longer at the address in our settings."""
        return frozenset(peer for peer, d in self._dialers.items() if d.has_moved)

    def forget(self, peer: str) -> None:
        """End both connections with ``peer``, and stop dialling it."""
        dial = self._dials.pop(peer, None)
        if dial is not None:
            dial.cancel()
            del self._dialers[peer]
        self.drop(peer)

    def send(self, peer: str, frame: bytes) -> bool:
        """Queue a frame for ``peer``.

        Returns False if there is no connection, or if its send buffer is full. A full
        buffer also closes the connection. Raises ValueError for a frame that is too
        long.
        """
        if len(frame) > self._config.limits.frame_bytes:
            raise ValueError(f"a frame of {len(frame)} bytes is too long")
        link = self._outgoing.get(peer) or self._readers.get(peer)
        return link is not None and link.send(frame)

    def drop(self, peer: str) -> None:
        """End both connections with ``peer``, and dial it again with back-off.

        These connections deliver no further frame. ``on_disconnected`` is called in a
        later iteration of the event loop.
        """
        for links in (self._outgoing, self._incoming, self._readers):
            if (link := links.get(peer)) is not None:
                link.end()

    async def close(self) -> None:
        """End all connections and release the port. A second call has no effect."""
        self._closing = True
        self._replacement.close()
        if self._listener is not None:
            await self._listener.close()
        tasks = list(self._dials.values())
        if self._trying is not None:
            tasks.append(self._trying)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        tables = (self._outgoing, self._incoming, self._readers)
        links = [link for table in tables for link in table.values()]
        for link in links:
            link.end()
        if links:
            await asyncio.wait([link.ended for link in links], timeout=CLOSE_S)

    def stats(self) -> LinkCounters:
        """Return a copy of the counters as they are now."""
        listener = self._listener
        return replace(
            self._counters,
            refused=dict(self._counters.refused),
            outgoing_up=len(self._outgoing),
            incoming_up=len(self._incoming),
            unauthenticated=0 if listener is None else len(listener.strangers),
        )

    def certificate(self) -> Lifetime | None:
        """Return the validity period of our certificate; None if we have none.

        This first reloads the certificate files if they have changed.
        """
        return self._credentials.lifetime

    @property
    def files_error(self) -> str:
        """Why the current key or certificate files are rejected; empty if they are not.

        While the files are rejected, the keys and certificates that were loaded before
        stay in use.
        """
        self._credentials.look()
        refused = [self._opinions.get(name, "") for name in self._credentials.offered]
        return "; ".join(text for text in (self._unusable, *refused) if text)

    @property
    def unchecked(self) -> str:
        """Which of our new credentials no peer has accepted or refused yet.

        The result is "certificate", "key", "certificate and key", or empty.
        """
        offered = self._credentials.offered
        return " and ".join(name for name in offered if not self._opinions.get(name))

    @property
    def flaw(self) -> str:
        """Why peers refuse the certificate in use, as far as we can tell."""
        return self._credentials.flaw

    def accepts(self) -> tuple[str, ...]:
        """Return the credentials that peers may use now, the best first.

        The result contains ``certificate``, ``key``, both, or neither.
        """
        return self._credentials.accepts()

    def secured_by(self) -> dict[str, str]:
        """Map each connected peer to the credential used: certificate or shared key."""
        found = {peer: name_of(link.security) for peer, link in self._outgoing.items()}
        return found | {p: name_of(link.security) for p, link in self._readers.items()}

    def reader_addresses(self) -> dict[str, str]:
        """Return the ``host:port`` from which each read replica has connected."""
        return {peer: link.remote for peer, link in self._readers.items()}

    def problems(self) -> dict[str, Trouble]:
        """Return why each peer is unreachable or would refuse a new connection."""
        future = {p: t for p, t in self._trials.problems.items() if p in self._outgoing}
        now = {peer: d.problem for peer, d in self._dialers.items() if d.problem}
        return future | now

    def _hello(self) -> bytes:
        assert self._events is not None
        hello = self._events.hello()
        if len(hello) > self._config.limits.hello_bytes:
            raise ValueError(f"a hello of {len(hello)} bytes is too long")
        return hello

    def _party(self, events: LinkEvents, security: Security) -> Party:
        return Party(self._config.node_id, security, self._hello, events.on_hello)

    def _dialer(self, events: LinkEvents, peer: str) -> Dialer:
        limits = self._config.limits

        def make(remote: str, way: Way) -> OutgoingLink:
            return OutgoingLink(
                self._party(events, way.security),
                peer,
                limits=limits,
                counters=self._counters,
                remote=remote,
                on_up=self._outgoing_up,
                on_down=self._outgoing_down,
                on_refused=events.on_refused,
                on_frame=events.on_frame if is_reader(self._config.node_id) else None,
            )

        return Dialer(
            peer,
            self._book,
            make=make,
            ways=self._credentials.ways,
            limits=limits,
            counters=self._counters,
            backoff=Backoff(
                self._random, min_s=limits.retry_min_s, max_s=limits.retry_max_s
            ),
            report=self._report,
        )

    def _accepted(self, events: LinkEvents, remote: str) -> IncomingLink:
        return IncomingLink(
            partial(self._party, events),
            limits=self._config.limits,
            counters=self._counters,
            remote=remote,
            on_up=self._incoming_up,
            on_down=self._incoming_down,
            on_refused=events.on_refused,
            on_frame=events.on_frame,
        )

    def _credentials_read(self, problem: str, accepts: tuple[str, ...]) -> None:
        former, self._in_force = self._in_force, accepts
        self._unusable = problem
        self._opinions = dict.fromkeys(self._credentials.offered, "")
        self._trials.hurry()
        if problem:
            self._report(NOT_USED, {"reason": problem})
        elif KEY in former and KEY not in accepts:
            event = "the Raft key file is gone: new connections need a certificate"
            self._report(event, {"by": accepts})
        elif self._opinions:
            event = "changed Raft key or certificate is offered to the other replicas"
            self._report(event, {"offered": tuple(self._opinions)})
        else:
            self._report(IN_FORCE, {"by": accepts})
        self._replacement.ask(tuple(self._outgoing))

    def _judged(self, name: str, accepted: list[str], refused: dict[str, str]) -> None:
        """Note which peers accept or refuse a changed certificate or key."""
        by_reason: dict[str, list[str]] = {}
        for peer, why in sorted(refused.items()):
            by_reason.setdefault(why, []).append(peer)
        reason = "; ".join(
            f"the new {name} is refused by {', '.join(peers)}{why and ': '}{why}"
            for why, peers in by_reason.items()
        )
        if reason and reason != self._opinions.get(name):
            self._report(NOT_USED, {"reason": reason, "accepted_by": accepted})
        if name in self._credentials.offered:
            self._opinions[name] = reason
            return
        self._opinions.pop(name, None)
        unasked = sorted(self._dialers.keys() - accepted)
        by = self._credentials.accepts()
        self._report(
            IN_FORCE, {"by": by, "accepted_by": accepted, "not_checked_by": unasked}
        )

    def _trying_ended(self, task: asyncio.Task[None]) -> None:
        if not task.cancelled():
            self._fatal(f"the task that tries connections ended: {task.exception()!r}")

    def _is_up(self, peer: str) -> bool:
        link = self._outgoing.get(peer)
        return link is not None and not link.is_closing

    def _is_replaceable(self, peer: str) -> bool:
        """True if our connection to ``peer`` should switch from the shared key to TLS.

        That requires that we have a certificate. We must also be able to reconnect:
        either we still have the shared key as a fallback, or the peer has shown a
        certificate on its own connection to us.
        """
        if not self._is_up(peer) or peer not in self._dialers:
            return False
        by_key = name_of(self._outgoing[peer].security) == KEY
        accepts, incoming = self._credentials.accepts(), self._incoming.get(peer)
        is_certified = incoming and name_of(incoming.security) == CERTIFICATE
        is_safe = KEY in accepts or bool(is_certified)
        return by_key and is_safe and CERTIFICATE in accepts

    def _replace(self, peer: str) -> None:
        self._outgoing[peer].finish()
        self._dialers[peer].hurry()

    def _dial_ended(self, task: asyncio.Task[None]) -> None:
        if not task.cancelled():
            self._fatal(f"the task that dials a peer ended: {task.exception()!r}")

    def _outgoing_up(self, link: OutgoingLink) -> None:
        assert self._events is not None
        self._outgoing[link.peer] = link
        # The dialer is missing if ``forget(peer)`` was called a moment ago.
        if link.peer in self._dialers:
            self._dialers[link.peer].reached()
        self._events.on_connected(link.peer)

    def _outgoing_down(self, link: OutgoingLink) -> None:
        assert self._events is not None
        if self._outgoing.get(link.peer) is link:
            del self._outgoing[link.peer]
            if not self._closing:
                self._events.on_disconnected(link.peer)

    def _incoming_up(self, link: IncomingLink) -> None:
        assert self._listener is not None
        self._listener.admit(link)
        table = self._readers if is_reader(link.peer) else self._incoming
        former = table.get(link.peer)
        if former is not None:
            former.end()
        table[link.peer] = link
        if table is self._readers and self._events is not None:
            self._events.on_connected(link.peer)
            return
        self._book.meet(link.peer, source_host(link))
        if link.peer in self._dialers:
            self._dialers[link.peer].hurry()
        if name_of(link.security) == CERTIFICATE:
            self._replacement.ask((link.peer,))

    def _incoming_down(self, link: IncomingLink) -> None:
        if self._incoming.get(link.peer) is link:
            del self._incoming[link.peer]
        elif self._readers.get(link.peer) is link:
            del self._readers[link.peer]
            if self._events is not None and not self._closing:
                self._events.on_disconnected(link.peer)


def source_host(link: IncomingLink) -> str:
    """Return the host from which a peer has connected to us."""
    return link.remote.rpartition(":")[0]


class Replacement:
    """Moves connections from the shared key to TLS, once we have a certificate.

    To move a connection, we end it and dial the peer again. The new attempt tries TLS
    before the shared key.

    Invariant: no connection is ended until the previously moved one is up again. So a
    replica never loses all its peers at once, whatever is wrong with the certificates.

    - ``is_due(peer)`` is true if the connection to the peer should move to TLS.
    - ``is_up(peer)`` is true if the peer is connected, or is no longer dialled.
    - ``replace(peer)`` ends the connection and dials again.
    """

    def __init__(
        self,
        random: Random,
        *,
        every_s: float,
        is_due: Callable[[str], bool],
        is_up: Callable[[str], bool],
        replace: Callable[[str], None],
    ) -> None:
        self._random = random
        self._every_s = every_s
        self._is_due = is_due
        self._is_up = is_up
        self._replace = replace
        self._waiting: dict[str, None] = {}
        self._last: str | None = None
        self._timer: asyncio.TimerHandle | None = None

    def ask(self, peers: Iterable[str]) -> None:
        """Queue the connections to ``peers`` for the switch to TLS.

        A peer is skipped unless ``is_due`` says that its connection should switch.
        """
        self._waiting |= dict.fromkeys(peer for peer in peers if self._is_due(peer))
        if self._waiting and self._timer is None:
            self._wait()

    def close(self) -> None:
        """Cancel all pending switches of connections to TLS."""
        self._waiting.clear()
        if self._timer is not None:
            self._timer.cancel()

    def _wait(self) -> None:
        # The jitter keeps several replicas from reconnecting at the same moment.
        after_s = self._every_s * (1 + self._random.random())
        self._timer = asyncio.get_running_loop().call_later(after_s, self._next)

    def _next(self) -> None:
        self._timer = None
        if self._last is None or self._is_up(self._last):
            peer = next(iter(self._waiting))
            del self._waiting[peer]
            if self._is_due(peer):
                self._last = peer
                self._replace(peer)
        if self._waiting:
            self._wait()
