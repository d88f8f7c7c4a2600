"""Resolves and caches the names of checked hosts, and applies the network rules.

aiodns works without threads, and also reads the hosts file, so it finds `localhost` and
the names that Compose and Kubernetes define.

A dead name server delays only the checks that need it: each name has at most one lookup
at a time, cached names are answered at once, and expired answers stay in use for five
minutes while the name server does not respond.

The rules are applied at each use, and the check connects to exactly the address that
passed them. There is no second lookup that could return another address.
"""

import asyncio
import math
import os
import socket
import time
from collections import OrderedDict, deque
from collections.abc import Callable, Iterable, Mapping, Sequence

import aiodns
import msgspec
import pycares
from msgspec.structs import replace

from registry.health.networks import NetworkRules, packed
from registry.health.probes.causes import (
    NAME_NOT_FOUND,
    NAME_SERVER_SILENT,
    NotReached,
    denied,
)

# The size of the LRU cache of host names. It is large because each instance may have
# its own host name.
MAX_NAMES = 100_000
MAX_OF_REDIRECTS = 1_024
# The limit on concurrent lookups. It applies to new names, and to names whose last
# lookup got an answer. Further lookups are queued.
MAX_LOOKUPS = 384
# A separate limit on concurrent lookups of names whose last lookup got no answer, so
# that a dead name server cannot block the other lookups.
MAX_SLOW_LOOKUPS = 128
# The most lookups that may be running or queued. Beyond that, a check gets the name's
# expired answer if there is one, and otherwise fails at once.
MAX_WAITING = 8192
# The maximum number of addresses used per name.
MAX_ADDRESSES = 16
LEAST_KEPT_S = 5.0
MAX_KEPT_S = 60.0
NOT_FOUND_KEPT_S = 2.0
# How long after its expiry an answer is still used while the name server does not
# respond.
STALE_KEPT_S = 300.0
# How long a check waits for a fresh DNS answer before it uses the expired answer.
STALE_AFTER_S = 0.3
LOOKUP_LIMIT_S = 4.5
# The least time between two replacements of the c-ares channel (its resolver instance).
# The limit is needed because any call of ``expire`` can cause a replacement, and each
# new channel starts a thread.
RENEW_EVERY_S = 2.0
_TRY_S = 1.0
_TRIES = 2

_NOT_FOUND = frozenset(
    {
        aiodns.error.ARES_ENOTFOUND,
        aiodns.error.ARES_ENODATA,
        aiodns.error.ARES_ENONAME,
        aiodns.error.ARES_EBADNAME,
    }
)


class Resolution(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """The result of a DNS lookup. ``failure`` says why it has no addresses."""

    addresses: tuple[str, ...]
    failure: str
    until_s: float
    # True if the result came from DNS, so that c-ares has also cached it. False if it
    # came from the hosts file.
    is_in_channel: bool = False
    is_of_redirect: bool = False


class Resolver:
    """Resolves and remembers host names. It must be created in a running loop.

    Invariants: there is at most one lookup per name at a time, and the rules allow each
    address that is returned.
    """

    def __init__(
        self,
        rules: NetworkRules,
        *,
        nameservers: Sequence[str] = (),
        max_names: int = MAX_NAMES,
        now_s: Callable[[], float] = time.monotonic,
    ) -> None:
        self._rules = rules
        self._now_s = now_s
        self._max_names = max_names
        # This resolver has no name servers, so it reads only the hosts file and answers
        # at once. The option `lookups="f"` would do the same, but is not safe: pycares
        # 5.2 frees that string before c-ares reads it.
        self._hosts = aiodns.DNSResolver()
        self._hosts.nameservers = []
        self._nameservers = list(nameservers) or None
        self._dns = self._new_channel()
        # c-ares has its own cache, which can be cleared only by making a new channel
        # (resolver instance). That cache keeps answers for their DNS TTL: ten minutes
        # in Docker, and up to an hour for a name that was not found. So each channel is
        # used for at most ``MAX_KEPT_S``.
        self._usable_until_s = now_s() + MAX_KEPT_S
        self._needs_new_channel = False
        self._renewed_s = -math.inf
        # The c-ares channels that were replaced, but in which lookups may still be
        # running.
        self._former_channels: deque[aiodns.DNSResolver] = deque()
        self._answers: OrderedDict[str, Resolution] = OrderedDict()
        self._lookups: dict[str, asyncio.Task[Resolution]] = {}
        self._turns = asyncio.Semaphore(MAX_LOOKUPS)
        self._slow_turns = asyncio.Semaphore(MAX_SLOW_LOOKUPS)
        self._silent: OrderedDict[str, None] = OrderedDict()
        # The names to which checks were redirected. They appear in no registration.
        self.of_redirects: OrderedDict[str, None] = OrderedDict()
        # Called with each name that a lookup has resolved, and its answer.
        self.on_answer: Callable[[str, Resolution], None] = lambda _name, _answer: None

    async def addresses(self, host: str) -> tuple[str, ...]:
        """Return the allowed addresses of a host, the best one first.

        It raises NotReached if there are none.
        """
        bare = host[1:-1] if host.startswith("[") else host
        if packed(bare):
            if refusal := self._rules.literal_refusal(bare):
                raise NotReached(denied(refusal))
            return (bare,)
        found = await self._find(_name(bare))
        refusals = [self._rules.refusal(address) for address in found]
        allowed = tuple(a for a, r in zip(found, refusals, strict=True) if not r)
        if not allowed:
            raise NotReached(denied(refusals[0]))
        return allowed

    def note_redirect(self, host: str) -> None:
        """Record that a check was redirected to this resolved host name.

        The name is added to ``of_redirects``, and passed to the other processes'
        resolvers through ``on_answer``.
        """
        known = self._answers.get(name := _name(host))
        if known is not None and not known.is_of_redirect:
            self._remember(name, known := replace(known, is_of_redirect=True))
            self.on_answer(name, known)

    def expire(self, host: str) -> None:
        """Mark a host's DNS answer as expired, so the next check resolves it again."""
        name = _name(host)
        if (known := self._answers.get(name)) is not None:
            until_s = min(known.until_s, self._now_s())
            self._answers[name] = replace(known, until_s=until_s)
            self._needs_new_channel |= known.is_in_channel

    def holds_up(self, host: str) -> bool:
        """True if checks of this host must wait for a lookup."""
        name = _name(host)
        return name in self._lookups and not self._old(name)

    def known(self, hosts: Iterable[str]) -> dict[str, Resolution]:
        """Return the answers for these hosts, for another process to ``learn``."""
        if not (answers := self._answers):
            return {}
        return {name: answers[name] for name in map(_name, hosts) if name in answers}

    def learn(self, answers: Mapping[str, Resolution]) -> None:
        """Adopt the newer answers of a resolver in another process.

        Both resolvers must use the same clock.
        """
        for name, answer in answers.items():
            known = self._answers.get(name)
            if known is None or (known.until_s <= answer.until_s and known != answer):
                self._remember(name, answer)

    async def close(self) -> None:
        under_way = list(self._lookups.values())
        for lookup in under_way:
            lookup.cancel()
        await asyncio.gather(*under_way, return_exceptions=True)
        await self._hosts.close()
        for channel in (*self._former_channels, self._dns):
            await channel.close()

    def _new_channel(self) -> aiodns.DNSResolver:
        return aiodns.DNSResolver(
            nameservers=self._nameservers, timeout=_TRY_S, tries=_TRIES
        )

    async def _renew_channel(self) -> None:
        await asyncio.sleep(max(0.0, self._renewed_s + RENEW_EVERY_S - self._now_s()))
        if not self._needs_new_channel:
            return  # Another lookup has renewed the channel.
        are_former_idle = self._now_s() > self._renewed_s + LOOKUP_LIMIT_S
        self._needs_new_channel, self._renewed_s = False, self._now_s()
        self._usable_until_s = self._renewed_s + MAX_KEPT_S
        try:
            # Make sure that a file descriptor is free. If c-ares cannot open
            # resolv.conf, it silently asks 127.0.0.1 instead.
            os.close(os.open(os.devnull, os.O_RDONLY))
            former, self._dns = self._dns, self._new_channel()
        except OSError, pycares.AresError:
            # For example, no descriptor is left. Keep the old channel and its cache.
            return
        self._former_channels.append(former)
        most = 1 if are_former_idle else math.ceil(LOOKUP_LIMIT_S / RENEW_EVERY_S)
        while len(self._former_channels) > most:
            await self._former_channels.popleft().close()

    async def _find(self, name: str) -> tuple[str, ...]:
        known = self._answers.get(name)
        if known is not None:
            self._answers.move_to_end(name)
            if self._now_s() < known.until_s:
                return _taken(known)
        lookup = self._lookups.get(name)
        old = self._old(name)
        if lookup is None:
            if len(self._lookups) >= MAX_WAITING:
                return _taken(Resolution(old, NAME_SERVER_SILENT, 0.0))
            lookup = asyncio.create_task(self._look_up(name))
            self._lookups[name] = lookup
        # The lookup continues if this check ends first, since the next check can use
        # its answer.
        await asyncio.wait((lookup,), timeout=STALE_AFTER_S if old else None)
        if lookup.done() and not lookup.cancelled():
            answer = lookup.result()
            if answer.addresses or answer.failure == NAME_NOT_FOUND or not old:
                return _taken(answer)
        if old:
            return old
        raise NotReached(NAME_SERVER_SILENT)

    def _old(self, name: str) -> tuple[str, ...]:
        """Return the addresses to use while the name server is silent."""
        known = self._answers.get(name)
        if known is None or self._now_s() >= known.until_s + STALE_KEPT_S:
            return ()
        return known.addresses

    async def _look_up(self, name: str) -> Resolution:
        try:
            # No deadline is needed, since the hosts file is read synchronously. If the
            # process stalled, a deadline would only make us discard a valid answer and
            # ask the name server instead.
            answer = await self._ask(self._hosts, name, limit_s=None)
            if not answer.addresses:
                turns = self._slow_turns if name in self._silent else self._turns
                is_old = self._now_s() >= self._usable_until_s
                self._needs_new_channel |= is_old
                if is_old or (self._needs_new_channel and name in self._answers):
                    await self._renew_channel()
                async with turns:
                    answer = await self._ask(self._dns, name, limit_s=LOOKUP_LIMIT_S)
                answer = replace(answer, is_in_channel=True)
        finally:
            del self._lookups[name]
        # If the name server did not respond, leave the previous answer in the cache.
        if answer.addresses or answer.failure == NAME_NOT_FOUND:
            self._remember(name, answer)
            self.on_answer(name, answer)
        else:
            _put(self._silent, name, None, max_names=self._max_names)
        return answer

    def _remember(self, name: str, answer: Resolution) -> None:
        """Cache an answer. Also drop the oldest answer, if it is too old to use."""
        oldest = next(iter(self._answers.values()), None)
        if oldest is not None and self._now_s() >= oldest.until_s + STALE_KEPT_S:
            self._answers.popitem(last=False)
        self._silent.pop(name, None)
        _put(self._answers, name, answer, max_names=self._max_names)
        if answer.is_of_redirect:
            _put(self.of_redirects, name, None, max_names=MAX_OF_REDIRECTS)

    async def _ask(
        self, dns: aiodns.DNSResolver, name: str, *, limit_s: float | None
    ) -> Resolution:
        try:
            async with asyncio.timeout(limit_s):
                found = await dns.getaddrinfo(name, type=socket.SOCK_STREAM)
        except TimeoutError:
            return Resolution((), NAME_SERVER_SILENT, 0.0)
        except aiodns.error.DNSError as error:
            if error.args and error.args[0] in _NOT_FOUND:
                until_s = self._now_s() + NOT_FOUND_KEPT_S
                return Resolution((), NAME_NOT_FOUND, until_s)
            return Resolution((), NAME_SERVER_SILENT, 0.0)
        except UnicodeError:
            return Resolution((), NAME_NOT_FOUND, self._now_s() + NOT_FOUND_KEPT_S)
        nodes = found.nodes[:MAX_ADDRESSES]
        ttl_s = min((node.ttl for node in nodes), default=0)
        kept_s = min(MAX_KEPT_S, max(LEAST_KEPT_S, float(ttl_s)))
        addresses = tuple(dict.fromkeys(_address(node.addr) for node in nodes))
        return Resolution(addresses, NAME_NOT_FOUND, self._now_s() + kept_s)


def _name(host: str) -> str:
    """Normalize a host name, but keep a final dot.

    Without the dot, a search domain could lead to another host.
    """
    name = host.rstrip(".").lower()  # Like aiohttp, treat several final dots as one.
    # c-ares resolves names under `localhost` to this machine only if they have no final
    # dot.
    keeps_dot = host.endswith(".") and not f".{name}".endswith(".localhost")
    return f"{name}." if keeps_dot else name


def _put[U, T](
    places: OrderedDict[str, U], name: str, value: U, *, max_names: int
) -> None:
    places[name] = value
    places.move_to_end(name)
    while len(places) > max_names:
        places.popitem(last=False)


def _taken(answer: Resolution) -> tuple[str, ...]:
    if not answer.addresses:
        raise NotReached(answer.failure)
    return answer.addresses


def _address(place: tuple[object, ...]) -> str:
    text = place[0].decode() if isinstance(place[0], bytes) else str(place[0])
    scope = place[3] if len(place) > 3 else 0
    return f"{text}%{scope}" if scope else text
