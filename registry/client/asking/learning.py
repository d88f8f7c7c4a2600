"""Learns the cluster's members, and uses them while the configured replicas fail.

"Given" replicas are the addresses that the user configured. "Learned" replicas are the
members that the cluster names in a response header.

    given replicas --all have failed--> probe the given, then the learned replicas
          ^                                   | a learned replica is healthier
          |                                   v
          +--a given one is as healthy-- learned replicas, probed every few seconds

1. **Requests go to a learned address only after it has passed a probe.** Probes run in
   the background, so addresses that a client cannot reach from behind a NAT or a tunnel
   delay no request.
2. **A probe carries no secret.** It passes only if the response has the id of the
   client's cluster. After a broken connection the address must pass a new probe,
   because another program may have taken over the port.
3. **Only a given replica can change the cluster id that the client expects.** The id
   and the members from the disk cache are used only until a given replica sends an id.
   Members from the disk cache must pass the probe like any others.
"""

import asyncio
import logging
import random
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from enum import IntEnum
from typing import Protocol

from registry.client.asking.addresses import MAX_REPLICAS, URL_SETTING, replica_urls
from registry.client.asking.replicas import Replicas
from registry.client.background import in_background
from registry.support.names.member_list import MEMBERS_HEADER, tag_of

LEARN_SETTING = "SERVICE_REGISTRY_LEARN_REPLICAS"
# The shortest and the longest pause between two rounds of probing the replicas'
# addresses. The pause is usually a random time between the two. But if the client's
# requests are failing although some address still responds to probes, it probes again
# after SHORTEST_PAUSE_S.
SHORTEST_PAUSE_S = 2.0
LONGEST_PAUSE_S = 5.0
# After a member list has arrived, the client waits this long before its requests ask
# for the list again. Replicas behind a load balancer may disagree on the list for a
# while, and sending the list is extra work for a replica.
QUIET_S = 1.0

_log = logging.getLogger("registry.client")

# Probes ``/ready`` at an address. Returns the status and the members header, or status
# 0 if there was no response.
Test = Callable[[str], Awaitable[tuple[int, str]]]


class NotInUse(ConnectionError):
    """A request was not sent, as the client has stopped using this replica.

    The client had learned the address from the cluster. The address must pass a new
    probe before it is used again.
    """


class Memory(Protocol):
    """Keeps the cluster's id and its members' addresses for the next start."""

    def remember(self, cluster_id: str, members: Sequence[str]) -> None:
        """Store the cluster id and members from a replica; ``members`` may be empty."""

    async def recall(self) -> tuple[str, Sequence[str]]:
        """Return the last known cluster id and members; both may be empty."""


class _Grade(IntEnum):
    GONE = 0
    # The replica has no leader, but it still answers reads.
    LEADERLESS = 1
    READY = 2


class Learning:
    """Switches a client between the configured and the learned replicas.

    The learned replicas are the members that the cluster has named in its responses.
    This object tells ``Replicas`` which of these addresses to use. It must be used from
    a single event loop.
    """

    def __init__(
        self,
        replicas: Replicas,
        scheme: str,
        test: Test,
        on_change: Callable[[], None],
        *,
        memory: Memory | None,
        is_on: bool,
    ) -> None:
        """Prepare to learn the addresses of the cluster's members.

        ``scheme`` is http or https. A member list is accepted only if it came from a
        URL with this scheme, and members with another scheme are ignored.

        If ``is_on`` is False, the members are only stored in ``memory``, and never
        used.
        """
        self._memory, self.is_on = memory, is_on
        self._replicas = replicas
        self._scheme = f"{scheme}://"
        self._test = test
        self._on_change = on_change
        self._cluster_id = ""
        self._learned: list[str] = []
        self._tag = tag_of("")
        self._quiet_until_s = 0.0
        self._has_failed = asyncio.Event()
        self._task: asyncio.Task[None] | None = None
        replicas.on_all_failed = self._on_all_failed

    def is_given(self, url: str) -> bool:
        """True for an address that the user has configured."""
        return url in self._replicas.given

    def is_in_use(self, url: str) -> bool:
        """True if new requests may be sent to this address now."""
        return url in self._replicas.urls

    def header(self, url: str, *, is_stream: bool) -> dict[str, str]:
        """Return the request header that asks a replica for the member list.

        The header identifies the list that we already have, so the replica needs to
        send the list only if it has changed.

        Raises NotInUse if ``url`` is an address that was learned from the cluster, and
        that the client has stopped using.
        """
        if self.is_on and not (self.is_given(url) or self.is_in_use(url)):
            raise NotInUse("this learned replica is no longer in use")
        is_quiet = asyncio.get_running_loop().time() < self._quiet_until_s
        if (is_quiet and not is_stream) or not url.lower().startswith(self._scheme):
            return {}
        return {MEMBERS_HEADER: self._tag}

    def heard(self, url: str, text: str) -> None:
        """Process the member list that a replica sent; see ``names.member_list``."""
        if not text.strip() or not url.lower().startswith(self._scheme):
            return
        self._quiet_until_s = asyncio.get_running_loop().time() + QUIET_S
        cluster_id, *words = text.split()
        if cluster_id != self._cluster_id:
            if not self.is_given(url):
                self.lost(url)
                return
            self._cluster_id, self._learned, self._tag = cluster_id, [], tag_of("")
            self._use(())
        members = self._usable(words)
        if words:  # A client without a valid token gets only the cluster id.
            self._tag = tag_of(text)
            self._learned = [one for one in members if not self.is_given(one)]
        if self._memory is not None:
            self._memory.remember(cluster_id, members)

    def lost(self, url: str) -> None:
        """Stop sending requests to ``url`` until it has passed a new probe.

        This affects only addresses that were learned from the cluster, and not those
        that the user has configured.
        """
        if self.is_in_use(url) and not self.is_given(url):
            self._use([other for other in self._replicas.urls if other != url])
            if not self._uses_learned:
                self._has_failed.set()

    async def close(self) -> None:
        """Stop the background task that tests the addresses."""
        self._replicas.on_all_failed = lambda: None
        if self._task is not None:
            self._task.cancel()
            if self._task.get_loop() is asyncio.get_running_loop():
                await asyncio.wait([self._task])

    def _usable(self, words: Sequence[str]) -> list[str]:
        urls: list[str] = []
        for word in words[:MAX_REPLICAS]:
            if word.startswith(self._scheme) and "@" not in word:
                with suppress(ValueError):
                    urls += replica_urls(word)[:1]
        return urls

    @property
    def _uses_learned(self) -> bool:
        return self._replicas.urls != self._replicas.given

    def _on_all_failed(self) -> None:
        if self.is_on and (self._learned or self._memory):
            self._has_failed.set()
            if self._task is None or self._task.done():
                self._task = in_background(self._run(), name="registry members")

    async def _run(self) -> None:
        if self._memory is not None and not self._learned:
            self._cluster_id, members = await self._memory.recall()
            self._learned = [u for u in self._usable(members) if not self.is_given(u)]
            if not self._learned:
                return
        has_warned = False
        while self._uses_learned or self._has_failed.is_set():
            self._has_failed.clear()
            given = await self._choose()
            if self._uses_learned and not has_warned:
                has_warned = True
                _log.warning(
                    "No given replica works (%s). Using other members of its cluster"
                    " (%s). If the replicas were replaced, correct %s",
                    ", ".join(self._replicas.given),
                    ", ".join(self._replicas.urls),
                    URL_SETTING,
                )
            elif has_warned and given is _Grade.READY:
                has_warned = False
                _log.warning("A given replica works again")
            await asyncio.sleep(SHORTEST_PAUSE_S)
            rest_s = random.random() * (LONGEST_PAUSE_S - SHORTEST_PAUSE_S)
            if self._uses_learned:
                with suppress(TimeoutError):
                    await asyncio.wait_for(self._has_failed.wait(), rest_s)
            elif given is _Grade.GONE:
                # No address has passed its probe, so the registry seems to be down. Add
                # to the pause: during an outage all clients are probing, and each probe
                # costs the replica a handshake.
                await asyncio.sleep(min(rest_s, self._replicas.longest_dropped_s))

    async def _choose(self) -> _Grade:
        """Probe the addresses, and decide whether to use the learned ones.

        Each probe gives its address a grade: GONE, LEADERLESS or READY, from worst to
        best. The addresses learned from the cluster are used only if one of them has a
        better grade than every configured address.

        Returns the best grade among the configured addresses.
        """
        given = max(await asyncio.gather(*map(self._grade, self._replicas.given)))
        urls = self._learned if given < _Grade.READY else []
        grades = await asyncio.gather(*map(self._grade, urls))
        # Check ``_learned`` again. During the probes, a configured replica may have
        # reported a different cluster id, which discards the learned addresses.
        passed = {
            url: grade
            for url, grade in zip(urls, grades, strict=True)
            if grade and url in self._learned
        }
        self._use(list(passed) if max(passed.values(), default=given) > given else ())
        return given

    async def _grade(self, url: str) -> _Grade:
        status, text = await self._test(url)
        if self.is_given(url):
            self.heard(url, text)
        elif text.split()[:1] != [self._cluster_id]:
            return _Grade.GONE
        # A load balancer may not forward ``/ready``, so a 4xx status also counts as
        # ready.
        if 0 < status < 500:
            return _Grade.READY
        return _Grade.LEADERLESS if text else _Grade.GONE

    def _use(self, learned: Sequence[str]) -> None:
        urls = tuple(dict.fromkeys(learned)) or self._replicas.given
        if urls != self._replicas.urls:
            self._replicas.use(urls)
            self._on_change()
