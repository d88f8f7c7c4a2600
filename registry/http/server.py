"""The HTTP server: its sockets, and the limits on its connections."""

import asyncio
import os
import socket
import ssl
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import cast

import structlog
from aiohttp import web

from registry.http.app import create_app, refusing_as_problems
from registry.http.connections.backlog import USUAL_LENGTH, Backlog
from registry.http.connections.connection import ConnectionSettings
from registry.http.connections.half_close import HalfClosingTls
from registry.http.connections.handshakes import Handshake, HandshakeQueues
from registry.http.connections.limits import (
    Connection,
    Connections,
    PendingConnection,
    RefusedConnection,
)
from registry.http.connections.open_files import (
    LEAST_CONNECTIONS,
    connections_allowed,
    read_limit,
)
from registry.http.connections.request_queue import Priority
from registry.http.connections.sockets import detect_dead_peers
from registry.http.connections.tls_queue import QueuedHandshake
from registry.http.context import ServerContext
from registry.http.fast.fast_path import FastPath
from registry.http.fast.protocol import FastProtocol
from registry.http.fillers import use_of
from registry.http.guard import Guard
from registry.http.mounts import Mount, Mounts
from registry.http.watchers import WATCHERS_SHARE
from registry.support.private_apis.tls import ending_in_turn, tls_protocol
from registry.wire.limits import LimitUse

# The size of a connection's receive buffer; Linux doubles this value. The buffer is
# small because the first read copies the whole buffer into our memory before any
# handler can refuse the body, and thousands of clients may send at the same moment.
RECEIVED_BYTES = 32 * 1024
# How many connections are accepted per iteration of the event loop. The loop accepts
# one connection per listening descriptor, so the listening socket gets this many
# descriptors. With a single descriptor, clients would wait for seconds if many of them
# open a new connection for each request.
ACCEPTED_AT_ONCE = 8
# The time limit for each step of a TLS handshake.
HANDSHAKE_S = 10.0
# A client that reads nothing of its responses for this long is disconnected.
STUCK_S = 30.0
# During shutdown, requests in progress may take this share of ``stop_within_s``.
ANSWERING_SHARE = 0.8
# During shutdown, a client that reads nothing is disconnected after this share of
# ``stop_within_s``, instead of after STUCK_S.
STUCK_SHARE = 0.2

Admit = Callable[[], PendingConnection | RefusedConnection]

log = structlog.stdlib.get_logger()


class ApiServer:
    """One listening socket for one application. ``start`` once, ``stop`` once."""

    def __init__(
        self,
        context: ServerContext,
        mounts: Iterable[Mount | None],
        *,
        host: str,
        port: int,
        stop_within_s: float = 5.0,
        stuck_s: float = STUCK_S,
        max_connections: int | None = None,
        plain: bool = False,
        tls: ssl.SSLContext | None = None,
        admin_socket: Path | None = None,
    ) -> None:
        """``max_connections`` defaults to what the limit on open files allows.

        ``admin_socket`` is the path of a Unix socket for administrators on this
        machine. ``plain`` turns off the fast path, so that aiohttp answers every
        request.
        """
        self._host = host
        self._port = port
        self._stop_within_s = stop_within_s
        limit = max_connections or connections_allowed(read_limit()[0])
        context.watchers.max_count = int(limit * WATCHERS_SHARE)
        if limit <= LEAST_CONNECTIONS:
            hint = "allow more open files: LimitNOFILE, or ulimit -n"
            log.warning("Few clients can be connected", most=limit, hint=hint)
        self._mounts = Mounts(mounts)
        self._context = context
        guard = Guard(context)
        self._fast_path = FastPath(context, () if plain else self._mounts.all, guard)
        self._runner = web.AppRunner(
            create_app(context, self._mounts, guard),
            shutdown_timeout=stop_within_s * ANSWERING_SHARE,
        )
        self._connections = Connections(
            max_connections=limit,
            stuck_s=stuck_s,
            counters=context.metrics,
            overload=context.overload,
        )
        context.quotas.add_source(self._uses)
        self._tls = tls
        if tls is not None:
            tls.sslobject_class = HalfClosingTls
        self._handshakes = HandshakeQueues(
            HANDSHAKE_S,
            context.clock,
            partial(context.metrics.observe_shed, "handshake"),
        )
        context.overload.queues += [
            self._handshakes.others.waited_s,
            self._handshakes.urgent.waited_s,
            self._fast_path.queue.waited_s,
            context.queues[Priority.FIRST].waited_s,
        ]
        context.metrics.register_source(self._handshakes.counters)
        self._backlog = Backlog(context.overload, context.clock.now_s)
        self._admin_socket = admin_socket
        self._listener: asyncio.Server | None = None
        # The listeners besides ``_listener``. One of them may listen on IPv4 if the
        # host is ``::``. The others listen on duplicates of the listening sockets, so
        # that several connections are accepted at a time; see ACCEPTED_AT_ONCE.
        self._more_listeners: list[asyncio.Server] = []
        self._admin_listener: asyncio.Server | None = None
        self._sweep: asyncio.Task[None] | None = None
        # When the shutdown began, on the loop's clock. None until then.
        self._stopping_since_s: float | None = None

    @property
    def port(self) -> int:
        """The port in use. If port 0 was configured, the system has chosen it."""
        if self._listener is None or not self._listener.sockets:
            return self._port
        port: int = self._listener.sockets[0].getsockname()[1]
        return port

    async def protocols(self) -> Admit:
        """Return the protocol factory for new connections. Call this only once."""
        await self._runner.setup()
        manager = self._runner.server
        if manager is None:
            raise RuntimeError("aiohttp made no server in setup()")
        outermost = self._runner.app.middlewares[0]
        manager.request_handler = refusing_as_problems(
            manager.request_handler, outermost, self._mounts
        )
        context = self._context
        settings = ConnectionSettings(
            manager=manager,
            loop=asyncio.get_running_loop(),
            node_id=context.node_id,
            observer=context.metrics,
            keep_alive_s=context.keep_alive_s,
            body_follows_s=context.body_follows_s,
            on_closed=self._on_closed,
            now_s=context.clock.now_s,
            has_leader=context.registrar.has_leader,
            last_headers=context.lifetimes.headers,
        )
        make = partial(FastProtocol, settings, self._fast_path)
        return partial(self._connections.admit, lambda: self._on_opened(make()))

    def _on_opened(self, connection: Connection) -> Connection:
        context = self._context
        context.lifetimes.connections[connection.end_soon] = context.clock.now_s()
        return connection

    def _on_closed(self, connection: Connection) -> None:
        self._context.lifetimes.connections.pop(connection.end_soon, None)
        self._connections.remove(connection)

    async def start(self) -> None:
        """Listen. Raises OSError with the reason as its text."""
        admit = await self.protocols()
        try:
            await self._listen(partial(self._with_tls, admit) if self._tls else admit)
        except OSError as error:
            self._close_listeners()
            await self._runner.cleanup()
            raise OSError(_reason(error)) from error
        if self._admin_socket is not None:
            await self._open_admin_socket(admit, self._admin_socket)
        self._connections.watch()
        context, lane = self._context, self._context.pacer.lane("rights")
        sweep = context.watchers.follow_tokens(context.gate, lane)
        self._sweep = asyncio.create_task(sweep)

    async def _listen(self, make: Callable[[], asyncio.BaseProtocol]) -> None:
        def admit() -> asyncio.BaseProtocol:
            self._backlog.accepted += 1
            return make()

        loop = asyncio.get_running_loop()
        first = self._listener = await loop.create_server(
            admit, self._host, self._port, backlog=USUAL_LENGTH
        )
        sockets = list(first.sockets)
        if self._host.strip("[]") == "::":
            sockets += await self._listen_by_ipv4(admit)
        for listening in sockets:
            detect_dead_peers(listening)
            listening.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, RECEIVED_BYTES)
        for listening in sockets * (ACCEPTED_AT_ONCE - 1):
            again = socket.socket(fileno=os.dup(listening.fileno()))
            beside = await loop.create_server(admit, sock=again, backlog=USUAL_LENGTH)
            self._more_listeners.append(beside)
            self._backlog.listeners.append(again)

    async def _listen_by_ipv4(
        self, admit: Callable[[], asyncio.BaseProtocol]
    ) -> Sequence[socket.socket]:
        """Also listen on all IPv4 addresses: users expect ``::`` to include them.

        asyncio makes a socket at ``::`` accept only IPv6 connections.
        """
        try:
            server = await asyncio.get_running_loop().create_server(
                admit, "0.0.0.0", self.port, backlog=USUAL_LENGTH
            )
        except OSError as error:
            # Another program may use this port on IPv4.
            log.warning("No connections by IPv4", port=self.port, reason=_reason(error))
            return ()
        self._more_listeners.append(server)
        return server.sockets

    def _end_watches(self) -> None:
        if self._sweep is not None:
            self._sweep.cancel()
        self._context.watchers.close()
        for mount in self._mounts.all:
            mount.end_watches()

    def _close_listeners(self) -> None:
        """Stop accepting now, and close the listeners by the next loop iteration.

        asyncio's own loop accepts a socket in one iteration, and makes its transport in
        the next. If the listener were closed in between, that socket would leak.
        """
        loop = asyncio.get_running_loop()
        self._backlog.listeners.clear()
        for listener in (self._listener, self._admin_listener, *self._more_listeners):
            if listener is None:
                continue
            if isinstance(loop, asyncio.SelectorEventLoop):
                for listening in listener.sockets:
                    loop.remove_reader(listening.fileno())
                loop.call_soon(listener.close)
            else:
                listener.close()

    def _with_tls(self, admit: Admit) -> asyncio.BaseProtocol:
        """Return the protocol of a new TLS connection, checking the limit first.

        With the event loop's own TLS support, a connection beyond the limit would stay
        open until its handshake is over. It would use a file descriptor that the
        replica needs for its log.
        """
        pending = admit()
        if isinstance(pending, RefusedConnection):
            return pending
        loop = asyncio.get_running_loop()

        def make_tls(
            tcp: asyncio.Transport, handshake: Handshake
        ) -> asyncio.BufferedProtocol:
            pending.tcp, pending.handshake = tcp, handshake
            tls = ending_in_turn(tls_protocol(loop))(
                loop,
                pending,
                self._tls,
                None,
                server_side=True,
                ssl_handshake_timeout=HANDSHAKE_S,
            )
            tls.in_turn = self._fast_path.end_in_turn
            return cast(asyncio.BufferedProtocol, tls)

        held = self._connections.held
        return QueuedHandshake(
            self._handshakes,
            make_tls,
            held,
            within_s=HANDSHAKE_S,
            all_have_tls=self._all_have_tls,
        )

    def _all_have_tls(self) -> bool:
        view = self._context.view()
        others = (one for one in view.members if one.node_id != view.node_id)
        return all(one.advertise.startswith("https:") for one in others)

    async def _open_admin_socket(self, admit: Admit, at: Path) -> None:
        """Listen at the admin socket. If that fails, the replica runs without it."""
        try:
            self._admin_listener = await asyncio.get_running_loop().create_unix_server(
                admit, sock=_bound(at)
            )
        except OSError as error:
            log.warning("No admin socket", path=str(at), reason=_reason(error))

    @property
    def connections(self) -> int:
        """How many connections are open."""
        return len(self._connections)

    @property
    def most_connections(self) -> int:
        """How many connections the heaviest user has."""
        held = self._connections.held
        return held.held_by(held.heaviest())

    def shed(self, fitting: int) -> Iterator[None]:
        """Close connections in steps, until only ``fitting`` are left.

        ``fitting`` is the number of connections that fit into memory.
        """
        self._context.watchers.fitting = fitting
        return self._connections.shed(fitting)

    def _uses(self) -> Iterator[LimitUse]:
        watchers, held = self._context.watchers, self._connections.held
        row, user = ("connections", *self._connections.use), held.heaviest()
        if 2 * watchers.held_by(user) > held.held_by(user):
            yield watchers.filling(*row)
        else:
            yield use_of(*row, held, lambda one: ("address", one.remote))
        yield watchers.use()

    def problems(self) -> tuple[str, ...]:
        """Return ``connections_low`` if nearly all connections are in use."""
        return ("connections_low",) if self._connections.are_nearly_used_up else ()

    def begin_stop(self) -> None:
        """Make each connection's next response announce that the connection ends.

        New connections are still accepted. This call is cheap, so it does not delay a
        concurrent transfer of leadership.
        """
        if self._listener is None or self._stopping_since_s is not None:
            return
        self._stopping_since_s = asyncio.get_running_loop().time()
        self._connections.end_soon()

    async def answer_last_requests(
        self, within_s: float, hurry: asyncio.Event | None = None
    ) -> None:
        """End streams and blocking queries, and answer until no client is connected.

        The wait ends ``within_s`` after ``begin_stop``, or when ``hurry`` is set. Each
        client learns from its next response that its connection will close. So no
        request is lost on a connection that is used at least once per ``within_s``.
        """
        self.begin_stop()
        if self._stopping_since_s is None:
            return
        self._end_watches()
        until_s = self._stopping_since_s + within_s
        kept = await self._connections.clients_gone(until_s=until_s, hurry=hurry)
        if kept:
            log.info("Closing connections without a last request", connections=kept)

    async def stop(self) -> None:
        """Accept nothing new, answer requests in progress, and close all connections.

        It takes at most ``stop_within_s``. Idle connections are closed at once: call
        ``answer_last_requests`` first, so that clients are warned.
        """
        if self._listener is None:
            return
        self.begin_stop()
        self._end_watches()
        self._close_listeners()
        self._listener = None
        await self.end_connections()
        # Let the loop close the listeners: the port must be free when this method
        # returns.
        await asyncio.sleep(0)

    async def end_connections(self) -> None:
        """Answer requests in progress, and close all connections."""
        connections = self._connections
        connections.begin_stop(stuck_s=self._stop_within_s * STUCK_SHARE)
        try:
            async with asyncio.timeout(self._stop_within_s):
                # Closes idle connections at once, and waits for requests.
                await self._runner.cleanup()
                # Closed connections may still have a response to send.
                await connections.all_closed()
        except TimeoutError:
            log.warning("Requests cut off by the stop", connections=len(connections))
        finally:
            connections.close()


def _bound(at: Path) -> socket.socket:
    """Return a Unix socket that is bound to the path ``at``. Raises OSError."""
    own = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        if at.is_socket():  # Left over from a replica that was killed.
            at.unlink()
        own.bind(str(at))
        at.chmod(0o600)  # No race: the socket does not listen yet.
    except OSError:
        own.close()
        raise
    return own


def _reason(error: OSError) -> str:
    """Return why an address cannot be bound.

    A resolver's error numbers are not errno values, so its own text is used.
    """
    if error.errno is None or isinstance(error, socket.gaierror):
        return error.strerror or str(error)
    return os.strerror(error.errno)
