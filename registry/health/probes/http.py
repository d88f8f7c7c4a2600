"""The http probe: it requests a path, and expects a status, by default any 2xx.

The client supports no proxies, cookies or decompression. A *named* check, which is one
of a registration's list of checks, chooses its own method, headers and body
(`http_request.py`). Such a check is judged only by the response status, even if the
body breaks off. A failed check may store the beginning of the body (`bodies.py`).

Connections are kept between checks (`kept_connections.py`) unless that would block the
server (`trials.py`), and each connection is used a few times. If a kept connection
fails before a response, that says little about the instance. The server may close an
idle connection at any time, and a firewall may silently drop it. The request is then
sent on a new connection, and only a failure of the new connection counts:

    kept --no response for half of the timeout, or broken--> new one --> its result
      |                                                         |
      +--a response after all (a slow target)--> its result <---+

A request that may change something must never be sent twice, so it always gets a new
connection. If a check's URL named localhost, the request goes to the instance's
address, but still says localhost in its Host header (`aliases.py`).

Programs trust requests that arrive on loopback. So a check that was registered from
another machine sends only a GET or HEAD without a body to a loopback address.
"""

import asyncio
import time
from collections.abc import Callable
from contextlib import closing, suppress
from functools import partial
from itertools import zip_longest

import msgspec
from msgspec.structs import replace

from registry.health.networks import reaches_loopback
from registry.health.probes import bodies, tls, trials
from registry.health.probes.aliases import Aliases, better, may_try_again
from registry.health.probes.causes import (
    CLOSED_UNANSWERED,
    NOT_HTTP,
    ONLY_READS_AT_LOOPBACK,
    NotReached,
    after_redirect,
    connect_failed,
    failed,
    timed_out,
)
from registry.health.probes.connection import Connection, connect, connect_to_any
from registry.health.probes.http_answer import Answer
from registry.health.probes.http_request import (
    MAX_REDIRECTS,
    MAX_REDIRECTS_OF_NAMED,
    REDIRECTS,
    NotSent,
    Request,
    first_request,
    redirected,
)
from registry.health.probes.kept_connections import Peer
from registry.health.probes.kind import Tools
from registry.model import FROM_ELSEWHERE
from registry.ports import ProbeResult, ProbeTarget

MAX_BODY_BYTES = 64 * 1024
# After a redirect, the probe gives up this long before its timeout, so that the
# failure's cause can name the redirect.
EARLY_S = 0.01


class _Redirect(msgspec.Struct):
    status: int
    location: str


_Outcome = ProbeResult | _Redirect
# A callback that takes over a connection for reuse. It is called with the status, after
# a complete response.
_Keep = Callable[[Connection, int], None]


class _NoAnswer(Exception):
    """The connection closed before the response headers. The message is the cause."""


class HttpProbe:
    """Probes an instance over HTTP.

    The Host header has either the instance's address, or another name from the check's
    URL, such as localhost (the *alias*, see `aliases.py`).
    """

    def __init__(self, tools: Tools) -> None:
        self._tools = tools
        self._aliases = Aliases()

    async def probe(self, target: ProbeTarget) -> ProbeResult:
        """Pass if the status is the expected one and the body is not too long."""
        now_s = time.monotonic()
        ends_s = now_s + target.timeout_s
        alias, *others = self._aliases.in_order(target, now_s)
        visit = _Visit(self._tools, target, ends_s)
        first = await visit.run(alias)
        if not others or not may_try_again(target, first, visit.was_redirected):
            return first
        second = await visit.run(others[0])
        if second.passed:
            self._aliases.note_pass(target, others[0], now_s)
        return better(first, second)


class _Visit:
    """Sends the HTTP requests of one probe, including retries and redirects."""

    def __init__(self, tools: Tools, target: ProbeTarget, ends_s: float) -> None:
        self._tools = tools
        self._kept = tools.kept
        self._target = target
        self._ends_s = ends_s
        check = target.check
        self._is_named = check is not None
        self._is_from_elsewhere = check is not None and FROM_ELSEWHERE in check.headers
        self._may_repeat = self.was_redirected = False

    async def run(self, alias: str) -> ProbeResult:
        """Send the request under one host name, and follow the redirects."""
        try:
            request = first_request(self._target, alias)
            self._may_repeat = request.may_be_repeated and not self._is_from_elsewhere
            outcome = await self._ask(request)
            if isinstance(outcome, _Redirect):
                return await self._follow(request, outcome)
            return outcome
        except (NotSent, _NoAnswer) as error:
            return failed(str(error))
        except NotReached as error:
            return connect_failed(error)
        except ValueError:
            # The error's text could quote a header, which may be secret.
            return failed("not a usable request")

    async def _follow(self, first: Request, redirect: _Redirect) -> ProbeResult:
        self.was_redirected = True
        max_redirects = MAX_REDIRECTS_OF_NAMED if self._is_named else MAX_REDIRECTS
        asked = [first]
        while True:
            status, location = redirect.status, redirect.location
            request = redirected(asked[-1], status, location, may_leave=self._is_named)
            if not request.may_be_repeated and request in asked:
                return failed(f"{status} to the same address")
            if request.host != asked[-1].host:
                # Resolve the new host here, before ``_ask_moved`` does. That method
                # adds the redirect to the cause of a failure. If the host is denied or
                # unknown, the probe fails here instead, with a cause that does not
                # mention the redirect.
                await self._tools.resolver.addresses(request.host)
                self._tools.resolver.note_redirect(request.host)
            if len(asked) > max_redirects:
                return failed(f"more than {max_redirects} redirects")
            if request.place == first.place:
                outcome = await self._ask(request)
            else:
                outcome = await self._ask_moved(request, first)
            if isinstance(outcome, ProbeResult):
                return outcome
            asked.append(request)
            redirect = outcome

    async def _ask_moved(self, request: Request, first: Request) -> _Outcome:
        try:
            async with asyncio.timeout(self._left_s() - EARLY_S):
                return await self._ask(request)
        except NotReached as error:
            failure = connect_failed(error)
        except TimeoutError:
            failure = timed_out(self._target.timeout_s)
        is_same_host = request.host == first.host
        return after_redirect(
            failure, request.scheme, request.port, is_same_host=is_same_host
        )

    async def _ask(self, request: Request, *, may_keep: bool = True) -> _Outcome:
        peer: Peer = (request.host, request.port, None, "")
        if request.scheme == "https":
            context = tls.context_for(self._target, self._tools.tls)
            name = request.server_name or request.alias or request.host
            peer = (request.host, request.port, context, name.rstrip("."))
        may_keep &= self._may_repeat
        proven = ""
        if may_keep and (kept := self._kept.take(peer)):
            if not self._kept.is_used_up(kept):
                return await self._ask_kept(request, peer, kept)
            kept.close()
            proven = kept.address
        try:
            return await self._ask_new(request, peer, may_keep, proven)
        except _NoAnswer:
            # Even the new connection closed without a response. Retry once if the
            # request is safe to repeat. A check with its own TLS settings is not
            # retried, which keeps the behavior of earlier versions of the registry.
            if not self._may_repeat or _has_own_tls(self._target):
                raise
        return await self._ask_new(request, peer, may_keep)

    async def _ask_kept(
        self, request: Request, peer: Peer, kept: Connection
    ) -> _Outcome:
        """Send on a kept connection, and also on a new one if no response arrives.

        The second request starts after half of the remaining time. The first request is
        not aborted then, because the target may just be slow. A target that needs most
        of its timeout could not answer the second request in time, and would fail.
        """
        second: asyncio.Task[_Outcome] | None = None

        def ask_again() -> None:
            nonlocal second
            second = asyncio.create_task(self._ask(request, may_keep=False))
            second.add_done_callback(end_first)

        def end_first(task: asyncio.Task[_Outcome]) -> None:
            if not task.cancelled():
                # Retrieve the exception, or asyncio may log it as unhandled.
                task.exception()
                kept.close()

        timer = asyncio.get_running_loop().call_later(self._left_s() / 2, ask_again)
        try:
            with suppress(_NoAnswer):
                outcome = await self._exchange(request, kept, self._keep)
                if second is None or not second.done():
                    return outcome
            timer.cancel()
            return await (second or self._ask_new(request, peer, may_keep=True))
        finally:
            timer.cancel()
            if second is not None:
                second.cancel()
                # Break a reference cycle: the task's exception refers to this frame.
                second = None

    async def _ask_new(
        self, request: Request, peer: Peer, may_keep: bool, proven: str = ""
    ) -> _Outcome:
        """Send the request on a new connection.

        ``proven`` is an address that is known to serve several connections at once.
        """
        addresses = await self._tools.resolver.addresses(request.host)
        if self._is_from_elsewhere:
            addresses = tuple(a for a in addresses if not reaches_loopback(a))
            if not addresses:
                raise NotReached(ONLY_READS_AT_LOOPBACK)
        began_s = time.monotonic()
        if len(addresses) > 1:
            connection = await self._connect_to_any(addresses, peer)
        else:
            connection = await connect(addresses[0], request.port)
            await self._secure(connection, peer)
        keep: _Keep | None = None
        if connection.address == proven:
            keep = self._keep
        elif may_keep and self._tools.trials.is_due(peer):
            keep = partial(self._keep_after_trial, request, peer, began_s)
        if keep and not self._kept.admit(connection, peer, is_first=not proven):
            keep = None
        return await self._exchange(request, connection, keep)

    def _keep(self, connection: Connection, _status: int) -> None:
        self._kept.give_back(connection)

    def _keep_after_trial(
        self,
        request: Request,
        peer: Peer,
        began_s: float,
        first: Connection,
        status: int,
    ) -> None:
        async def ask() -> bool:
            answer = Answer(
                is_to_head=request.method == "HEAD", is_named=self._is_named
            )
            with closing(answer):
                async with asyncio.timeout(trials.TRIAL_S + self._target.timeout_s):
                    with closing(await connect(first.address, request.port)) as second:
                        await self._secure(second, peer)
                        second.write(request.encoded(keeps_alive=False))
                        while not answer.is_over:
                            answer.feed(await second.read())
            return answer.status == status

        # Testing whether the connection may be kept takes a second request (see
        # `trials`). Do not send that request to a slow or failing server.
        is_fast = time.monotonic() - began_s < trials.TRIAL_S
        if is_fast and _is_expected(status, self._target.expected_status):
            self._tools.trials.begin(peer, first, ask)
        else:
            first.close()

    async def _connect_to_any(
        self, addresses: tuple[str, ...], peer: Peer
    ) -> Connection:
        """Connect to one of the addresses, trying IPv4 and IPv6 alternately.

        If connecting or the TLS handshake fails, drop the first IPv4 address and the
        first IPv6 address from the list, and try again with the rest.
        """
        preferred = [a for a in addresses if (":" in a) == (":" in addresses[0])]
        pairs = list(
            zip_longest(preferred, [a for a in addresses if a not in preferred])
        )
        while True:
            try:
                in_order = [address for pair in pairs for address in pair if address]
                connection = await connect_to_any(in_order, peer[1])
                await self._secure(connection, peer)
                return connection
            except NotReached as error:
                del pairs[0]
                if not pairs or failed(error.cause).is_inconclusive:
                    raise

    async def _secure(self, connection: Connection, peer: Peer) -> None:
        _, _, context, name = peer
        if context is not None:
            await connection.shake_hands(context, name, self._tools.handshakes)

    async def _exchange(
        self, request: Request, connection: Connection, keep: _Keep | None
    ) -> _Outcome:
        """Send a request, judge the response, then keep or close the connection."""
        answer = Answer(is_to_head=request.method == "HEAD", is_named=self._is_named)
        try:
            connection.write(request.encoded(keeps_alive=keep is not None))
            while answer.status is None:
                if not (data := await connection.read()):
                    raise _NoAnswer(connection.failure or CLOSED_UNANSWERED)
                answer.feed(data)
                if answer.is_broken and answer.status is None:
                    return failed(NOT_HTTP)
            return await self._judged(answer.status, answer, connection)
        finally:
            answer.close()
            if keep and answer.status is not None and answer.allows_reuse:
                keep(connection, answer.status)
            else:
                connection.close()

    async def _judged(
        self, status: int, answer: Answer, connection: Connection
    ) -> _Outcome:
        target, check = self._target, self._target.check
        is_warning = check is not None and status == check.warning_status
        if not is_warning and not _is_expected(status, target.expected_status):
            if status in REDIRECTS and not target.expected_status:
                return _Redirect(status, answer.header(b"location"))
            body, networks = "", self._tools.keep_body_from
            if bodies.may_keep(connection.address, target.origin, networks):
                body = await bodies.beginning(answer, connection, left_s=self._left_s())
            return replace(failed(str(status)), wrong_status=status, body=body)
        if check is None:
            while not answer.is_over and answer.body_bytes <= MAX_BODY_BYTES:
                answer.feed(await connection.read())
            if answer.body_bytes > MAX_BODY_BYTES:
                return failed("body over 64 KiB")
            if not answer.is_complete:
                return failed("answer broke off")
        elif not answer.is_over:
            # Read the rest of the body, so that the connection can be kept and the
            # target sees no broken pipe.
            await bodies.read(answer, connection, within_s=self._left_s() / 4)
        return ProbeResult(passed=True, cause=str(status), is_warning=is_warning)

    def _left_s(self) -> float:
        return self._ends_s - time.monotonic()


def _has_own_tls(target: ProbeTarget) -> bool:
    check = target.check
    return check is not None and (check.skips_verification or bool(check.server_name))


def _is_expected(status: int, expected_status: int) -> bool:
    return status == expected_status if expected_status else 200 <= status < 300
