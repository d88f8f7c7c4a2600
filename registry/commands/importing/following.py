"""Runs `registry import` for a Eureka or Consul server, and finds out which one it is.

    source -> read -> look: compare with this registry, copy      renew the copies
                        +-> with --both-ways: export

Reading, copying and exporting are three tasks, so that a side that hangs lets no lease
end on the other side.
"""

import asyncio
import signal
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import AsyncExitStack, aclosing, asynccontextmanager, suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, Generic

import msgspec

from registry.client import Refused, RegistryError, Unavailable
from registry.client.asking.asker import now_s
from registry.client.credentials import Authorization
from registry.commands.failures import WrongSetting
from registry.commands.importing.earlier import FIRST_ANSWER_S, NOT_FOUND, for_each
from registry.commands.importing.eureka import Eureka
from registry.commands.importing.exports import Exports
from registry.commands.importing.kind import Clock, D, Kind, Listing, Report
from registry.commands.importing.mirror import Mirror
from registry.commands.importing.moving import LOOK_EVERY_S, PATIENCE_S, Warn
from registry.commands.importing.sides import ANSWER_S, Reply, Side
from registry.commands.importing.source import (
    CONSUL,
    EARLIER,
    EUREKA,
    SAME_CLUSTER,
    TOKEN_SETTING,
    ConsulToken,
    Source,
)

# How often the tasks see whether something is due.
TICK_S = 0.25

_NO_LOGIN = 401
_DENIED = (_NO_LOGIN, 403)
_ANY_REFUSAL = range(300, 500)


class _Cluster(msgspec.Struct):
    cluster_id: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    """What the user has asked for."""

    source: Source
    # For the source only.
    tls: ssl.SSLContext | None
    urls: list[str]
    token: Authorization
    is_followed: bool
    is_both_ways: bool
    # For this registry; ``tls`` is for the source.
    own_tls: ssl.SSLContext | None = None


async def recognise(source: Source, tls: ssl.SSLContext | None, silent: str) -> str:
    """Return the kind of a server by its answers; in doubt, the earlier registry.

    One that does not answer is of the kind ``silent``; reading it reports the cause.
    No token is sent, as it is not known yet whose it would be.
    """
    async with aclosing(Side([source.url], tls=tls)) as side:

        async def get(path: str, headers: Mapping[str, str] | None = None) -> Reply:
            return await side.ask(
                "GET", path, headers=headers, also=_ANY_REFUSAL, within_s=FIRST_ANSWER_S
            )

        try:
            reply = await get("/services")
        except RegistryError:
            return silent
        with suppress(RegistryError):
            # Our own registry answers all three APIs, and refuses with a problem.
            is_list = reply.status == 200 and reply.body.lstrip()[:1] in (b"{", b"[")
            if is_list or _is_our_refusal(reply):
                return EARLIER
            reply = await get("/v1/status/leader")
            if reply.status == 200 and reply.body.startswith(b'"'):
                return CONSUL
            for path in ("/eureka", "/eureka/v2"):
                reply = await get(f"{path}/apps/delta", _login(source))
                if b"applications" in reply.body[:100] and reply.status == 200:
                    return EUREKA
            challenge = reply.headers.get("WWW-Authenticate", "").lower()
            wants_login = challenge.startswith("basic")
            if reply.status in _DENIED and (source.login or wants_login):
                return EUREKA
    return EARLIER


async def follow(options: Options, report: Report, warn: Warn) -> int:
    """Copy everything, then follow changes if wanted; return how many are missing.

    Raises RegistryError or WrongSetting.
    """
    async with connected(options, report, warn) as run:
        try:
            await run.read()
        except Refused as error:
            hint = _hint(options.source, error.status)
            raise Refused(f"the source: {error.detail}{hint}") from None
        except Unavailable as error:
            raise Unavailable(f"the source: {error}") from None
        await run.copy()
        try:
            if options.is_followed:
                with suppress(asyncio.CancelledError):  # Ctrl-C ends following.
                    _end_at_sigterm()
                    await run.follow()
            return run.missing
        finally:
            await run.end()


def _hint(source: Source, status: int | None) -> str:
    """Return what to do about a refusal. A sample URL's login would be hidden."""
    if status not in _DENIED:
        return ""
    if source.kind == CONSUL:
        return f"; its token belongs into {TOKEN_SETTING}"
    hint = "; write its user and password into the URL, as in defaultZone"
    if source.login:
        hint = "; check the user and the password in the URL"
    if status == _NO_LOGIN:
        return hint
    return (
        f"{hint}. A server that was just started without peers refuses all reads for"
        " some minutes"
    )


@asynccontextmanager
async def connected(
    options: Options, report: Report, warn: Warn, clock: Clock = now_s
) -> AsyncIterator["Run[Any]"]:
    """Make sure that the two sides differ. Raises RegistryError or WrongSetting."""
    source = options.source
    credentials: Callable[[str], Mapping[str, str]] = partial(_login, source)
    # The last one is the present token or password.
    secrets = [source.basic, source.login.partition(":")[2]]
    if source.kind == CONSUL:
        token = ConsulToken()
        credentials, secrets = token.header, token.secrets
    async with AsyncExitStack() as sides:

        async def there(url: str) -> Side:
            side = Side([url], credentials, tls=options.tls, secrets=secrets)
            return await sides.enter_async_context(aclosing(side))

        here = Side(
            options.urls,
            options.token.header,
            tls=options.own_tls,
            retries_s=ANSWER_S,
            is_ours=True,
        )
        await sides.enter_async_context(aclosing(here))
        own = await here.ask("GET", "/cluster")
        own_id = own.decoded(_Cluster, "a service registry").cluster_id
        root = await there(source.root)
        its_id = await _cluster_of(root, secrets)
        if its_id == own_id:
            raise WrongSetting(SAME_CLUSTER)
        kind: Kind[Any]
        if source.kind == CONSUL:
            # Imported here, as it brings the server's modules.
            from registry.commands.importing.consul import Consul

            kind = Consul(root, here, source.name, lists_servers=its_id is None)
        else:
            api = await there(source.root + await _eureka_path(root, source))
            kind = Eureka(api, here, source.name, shows_heartbeats=its_id is None)
        yield Run(
            kind,
            partial(_cluster_of, root, secrets),
            own_id,
            report=report,
            warn=warn,
            clock=clock,
            is_both_ways=options.is_both_ways,
        )


async def _cluster_of(source: Side, secrets: Sequence[str]) -> str | None:
    """Return the id of its cluster if the source is a registry like ours."""
    ask = partial(source.ask, "GET", "/cluster", within_s=FIRST_ANSWER_S)
    with suppress(RegistryError):
        reply, secret = await ask(also=_DENIED), secrets[-1]
        # Our own API takes a token only in this way.
        if _is_our_refusal(reply) and secret.isascii() and secret.isprintable():
            reply = await ask(headers={"Authorization": f"Bearer {secret}"})
        return reply.decoded(_Cluster, "a service registry").cluster_id
    return None


def _is_our_refusal(reply: Reply) -> bool:
    is_problem = "problem+json" in reply.headers.get("Content-Type", "")
    return is_problem and b'"code"' in reply.body


async def _eureka_path(root: Side, source: Source) -> str:
    """Return its API's path: Spring's server has `/eureka`, Netflix's `/eureka/v2`."""
    named = source.url.removeprefix(source.root).removesuffix("/apps")
    paths = [named, f"{named}/v2"] if named else ["/eureka", "/eureka/v2", ""]
    with suppress(RegistryError):  # The first read reports it.
        for path in paths:
            reply = await root.ask("GET", f"{path}/apps/delta", also=(NOT_FOUND,))
            if reply.status != NOT_FOUND:
                return path
    return paths[0]


def _login(source: Source, _url: str = "") -> dict[str, str]:
    return {"Authorization": f"Basic {source.basic}"} if source.login else {}


def _end_at_sigterm() -> None:
    """End as at ctrl-C, so that no export is left behind."""
    task, loop = asyncio.current_task(), asyncio.get_running_loop()
    assert task is not None

    def end() -> None:
        loop.remove_signal_handler(signal.SIGTERM)  # A second one ends it at once.
        task.cancel()

    with suppress(RuntimeError, ValueError):  # Only the main thread gets signals.
        loop.add_signal_handler(signal.SIGTERM, end)


class Run(Generic[D]):
    """One run of the command. Its methods raise RegistryError."""

    def __init__(
        self,
        kind: Kind[D],
        cluster_there: Callable[[], Awaitable[str | None]],
        cluster_id: str,
        *,
        report: Report,
        warn: Warn,
        clock: Clock,
        is_both_ways: bool,
    ) -> None:
        self._kind = kind
        self._cluster_there = cluster_there
        self._cluster_id = cluster_id
        self._warn = warn
        self._now_s = clock
        self._mirror = Mirror(kind, report, clock)
        self._exports = Exports(kind, cluster_id, report, clock)
        self._is_both_ways = is_both_ways
        self._there: Listing[D] = Listing()
        self._here: Listing[D] = Listing()
        # The list of the source that was compared last.
        self._compared = self._there
        self._read_s = self._read_here_s = clock()
        self._next_look_s = 0.0
        # Empty unless a registry like ours answers at the source's address.
        self._its_cluster = ""
        # By task.
        self._troubles: dict[str, str] = {}

    @property
    def missing(self) -> int:
        """How many instances could not be copied, as far as is known."""
        return self._mirror.refused + len(self._there.gaps) + self._exports.refused

    async def read(self) -> None:
        """Read the source. Its name may be switched to this registry meanwhile."""
        there = await self._kind.read_source()
        cluster = await self._cluster_there() or ""
        if not cluster and self._its_cluster not in ("", self._cluster_id):
            raise Unavailable("it does not name its cluster any more")
        self._its_cluster = cluster
        if cluster == self._cluster_id:
            raise Unavailable("its address leads to this registry now")
        if cluster:
            # It is like ours. If it loses its list, it gets another id.
            there.witnesses.append(cluster)
            for key, entry in there.entries.items():
                there.entries[key] = replace(entry, stamp=f"{cluster} {entry.stamp}")
        for gap in sorted({*there.gaps} - {*self._there.gaps}):
            self._warn(gap)
        self._there, self._read_s = there, self._now_s()

    async def export(self) -> None:
        """With --both-ways: apply this registry's last list at the source."""
        if self._is_both_ways and self._its_cluster != self._cluster_id:
            await self._exports.update(self._there, self._here)

    async def copy(self) -> None:
        """Renew what is due, and apply the source's last list if it is new."""
        await self._mirror.renew()
        there, began_s = self._there, self._now_s()
        if there is not self._compared and began_s >= self._next_look_s:
            self._here = await self._kind.read_here()
            self._compared, self._read_here_s = there, self._now_s()
            self._next_look_s = self._now_s() + (self._now_s() - began_s)
            await self._mirror.look(there, self._here)

    async def follow(self) -> None:
        """Go on until cancelled. Raises Unavailable after ten minutes of silence."""
        tasks = [self._keep_reading, self._keep_copying, self._keep_exporting]
        await for_each(tasks, lambda task: task())

    async def end(self) -> None:
        """Withdraw the exports, and say what becomes of the copies."""
        if copies := self._mirror.copies:
            self._warn(
                f"{len(copies)} not moved yet: without this command, a copy is listed"
                f" for at most {max(copy.lease_s for copy in copies):g} s more, unless"
                " its service reports here"
            )
        try:
            await self._exports.withdraw_all()
        except RegistryError as error:
            raise Unavailable(
                "some of our instances are still registered at the source"
                f" ({error}): run this again, and end it"
            ) from None

    async def _keep_reading(self) -> None:
        took_s = 0.0
        while self._now_s() - self._read_s < PATIENCE_S:
            # Requests take at most half of the time.
            await asyncio.sleep(max(LOOK_EVERY_S, took_s))
            began_s = self._now_s()
            await self._try("the source", self.read)
            took_s = self._now_s() - began_s
        raise Unavailable(f"the source has not answered for {_patience()}")

    async def _keep_copying(self) -> None:
        # This registry is read only after the source has answered.
        while self._read_s - self._read_here_s < PATIENCE_S:
            await asyncio.sleep(TICK_S)
            if not await self._try("this registry", self.copy):
                await asyncio.sleep(LOOK_EVERY_S)
        raise Unavailable(f"this registry has not answered for {_patience()}")

    async def _keep_exporting(self) -> None:
        while self._is_both_ways:
            await self._try("writing to the source", self.export)
            await asyncio.sleep(LOOK_EVERY_S / 2)

    async def _try(self, what: str, step: Callable[[], Awaitable[None]]) -> bool:
        """Say when trouble begins, changes or ends; False if there is some."""
        trouble = ""
        try:
            await step()
        except RegistryError as error:
            trouble = str(error)
        if trouble != self._troubles.get(what, ""):
            self._troubles[what] = trouble
            self._warn(f"{what}: {trouble or 'all is well again'}")
        return not trouble


def _patience() -> str:
    return f"{PATIENCE_S / 60:.0f} minutes"
