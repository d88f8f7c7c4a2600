"""Caches the public keys of the JWT issuers in use, in memory and on disk.

An issuer's *source* is the URL or file that its keys come from. A successful fetch
replaces all keys of that source, so a withdrawn key stops working. After a failed fetch
the former keys stay in force, however old they are. If an issuer gets a new source, the
old source's keys stay until the new source has returned keys.
"""

import asyncio
import os
import zlib
from collections import defaultdict
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from math import inf
from pathlib import Path
from typing import Literal

import msgspec
import structlog

from registry.http.access.accounts import Issuer, KeySource
from registry.http.access.gate import Gate
from registry.http.access.logins import usable_keys
from registry.node.issuer_fetch import Published
from registry.support.wording.redaction import redact

FILE_NAME = "issuer-keys.json"
RENEW_EVERY_S = 300.0
# A token with an unknown key id triggers a fetch of its issuer's public keys, but at
# most once in this time.
ON_DEMAND_EVERY_S = 10.0
# The pause after a failed fetch doubles from FIRST_RETRY_S up to LAST_RETRY_S.
FIRST_RETRY_S, LAST_RETRY_S = 0.5, 60.0
# At startup, a replica that has no public keys for an issuer waits up to this long for
# them before it joins the cluster.
START_WAIT_S = 10.0
CHECK_EVERY_S = 1.0

KEYS_MISSING = "issuer_keys_missing"
KEYS_STALE = "issuer_keys_stale"

_log = structlog.stdlib.get_logger("registry.node.issuer_keys")


class _Stored(msgspec.Struct):
    """The JSON file in which the issuers' public keys are cached.

    ``issuers`` pairs each source of keys with the keys that were fetched from it. A
    source is written as ``[URL, KEYS_URL, KEYS_FILE]``. ``last_sources`` maps an
    issuer's name to the last source that provided keys for that issuer. ``crc32`` is a
    checksum of ``[issuers, last_sources]``, encoded as compact JSON.
    """

    version: Literal[1]
    issuers: list[tuple[KeySource, Published]]
    # Release 0.3.0 neither reads nor writes these two fields.
    last_sources: dict[str, KeySource] | None = None
    crc32: int | None = None

    def checksum(self) -> int:
        return zlib.crc32(msgspec.json.encode((self.issuers, self.last_sources)))


@dataclass(slots=True)
class _Schedule:
    due_s: float = -inf
    on_demand_s: float = -inf
    retry_s: float = FIRST_RETRY_S
    is_fetching: bool = False
    # Why the last fetch failed, if it did.
    failure: str = ""


class IssuerKeys:
    """Fetches and stores the public keys of the JWT issuers.

    Invariant: the key sets in ``gate`` contain the usable keys from ``_published``.
    """

    def __init__(
        self,
        gate: Gate,
        data_dir: Path,
        fetch: Callable[[Issuer], Awaitable[Published]],
        has_caught_up: Callable[[], bool] = lambda: True,
    ) -> None:
        """``fetch`` must enforce its own timeout, and raise ValueError on failure."""
        self._gate = gate
        self._logins = gate.logins
        self._key_sets = gate.logins.key_sets
        self._file = data_dir / FILE_NAME
        self._fetch = fetch
        self._has_caught_up = has_caught_up
        self._schedules: defaultdict[Issuer, _Schedule] = defaultdict(_Schedule)
        self._published: dict[KeySource, Published] = {}
        # Treat the initial, empty content as already saved, because no file is needed
        # while there are no public keys.
        self._saved = self._content()
        self._saving = asyncio.Lock()
        self._fetched = asyncio.Event()
        if not gate.is_open:
            self._load()

    @property
    def _issuers(self) -> tuple[Issuer, ...]:
        tokens = self._gate.tokens
        return () if tokens is None else self._gate.with_accounts(tokens).issuers

    @property
    def _kept(self) -> tuple[Issuer, ...]:
        """The issuers whose public keys must stay in the cache.

        Normally these are the issuers that the token entries refer to. But until this
        replica has caught up, a log entry that it has not applied yet may add a token
        for another issuer. So until then, the result has all declared issuers,
        including those that no token refers to.
        """
        tokens = self._gate.tokens
        if tokens is None or self._has_caught_up():
            return self._issuers
        return tokens.declared

    async def wait_for_first(self) -> None:
        """Wait up to START_WAIT_S for each issuer's public keys.

        ``run`` must be running.
        """
        with suppress(TimeoutError):
            async with asyncio.timeout(START_WAIT_S):
                sources = self._logins.source_in_force
                while any(sources(i) not in self._published for i in self._issuers):
                    self._fetched.clear()
                    await self._fetched.wait()

    async def run(self) -> None:
        """Fetch public keys periodically, and when a token needs them.

        Runs until cancelled.
        """
        if self._gate.is_open:
            return
        wanted, loop = self._gate.logins.wants_keys, asyncio.get_running_loop()
        async with asyncio.TaskGroup() as group:
            while True:
                wanted.clear()
                if self._follow_issuers():
                    group.create_task(self._save_or_warn())
                for issuer in self._issuers:
                    if self._begins(issuer, loop.time()):
                        group.create_task(self._renew(issuer))
                with suppress(TimeoutError):
                    async with asyncio.timeout(CHECK_EVERY_S):
                        await wanted.wait()

    def problems(self) -> dict[str, str]:
        """Map each problem code to the reasons why public keys cannot be fetched."""
        found = defaultdict(list)
        for issuer in self._issuers:
            if failure := self._schedules[issuer].failure:
                has_keys = bool(self._logins.keys_of(issuer).keys)
                code = KEYS_STALE if has_keys else KEYS_MISSING
                found[code].append(f"issuer {issuer.name}: {failure}")
        return {code: "; ".join(reasons) for code, reasons in found.items()}

    def families(self) -> Mapping[str, Mapping[str, float]]:
        """Return the metrics, by issuer."""
        keys = {i.name: len(self._logins.keys_of(i).keys) for i in self._issuers}
        return {"registry_issuer_keys": keys}

    def _follow_issuers(self) -> bool:
        """Drop the public keys that no issuer needs.

        Return True if the file of cached keys must be saved.
        """
        issuers, logins = self._kept, self._logins
        former = logins.last_sources
        in_force = {issuer.name: logins.source_in_force(issuer) for issuer in issuers}
        logins.last_sources = {
            name: source
            for name, source in in_force.items()
            if self._key_sets[source].keys
        }
        for issuer in self._schedules.keys() - issuers:
            del self._schedules[issuer]
        needed = {*in_force.values(), *(issuer.source for issuer in issuers)}
        for source in self._key_sets.keys() - needed:
            del self._key_sets[source]
            self._published.pop(source, None)
        return logins.last_sources != former

    def _begins(self, issuer: Issuer, now_s: float) -> bool:
        """Return True if a fetch is due, and mark it as started."""
        schedule = self._schedules[issuer]
        if schedule.is_fetching:
            return False
        if now_s < schedule.due_s:
            if now_s < schedule.on_demand_s or not self._key_sets[issuer.source].wanted:
                return False
            schedule.on_demand_s = now_s + ON_DEMAND_EVERY_S
        schedule.is_fetching = True
        return True

    async def _renew(self, issuer: Issuer) -> None:
        schedule, known = self._schedules[issuer], self._key_sets[issuer.source]
        wanted, pause_s = set(known.wanted), RENEW_EVERY_S
        try:
            self._take(issuer.source, await self._fetch(issuer))
            known.looked_for = wanted
            known.wanted -= wanted
            self._follow_issuers()
            await self._save()
            if not known.keys:
                raise ValueError("it publishes no usable key")
        # A bad response from an issuer must never crash the replica.
        except Exception as error:
            failure = redact(self._explained(issuer, error))
            if failure != schedule.failure:
                _log.warning("Cannot fetch keys", issuer=issuer.name, reason=failure)
            schedule.failure, pause_s = failure, schedule.retry_s
            schedule.retry_s = min(2 * pause_s, LAST_RETRY_S)
        else:
            if schedule.failure:
                _log.info("Keys can be fetched again", issuer=issuer.name)
            schedule.failure, schedule.retry_s = "", FIRST_RETRY_S
        schedule.due_s = asyncio.get_running_loop().time() + pause_s
        schedule.is_fetching = False
        self._fetched.set()

    def _explained(self, issuer: Issuer, error: Exception) -> str:
        reason = str(error) or type(error).__name__
        if self._logins.source_in_force(issuer) == issuer.source:
            return reason
        new = issuer.keys_url or issuer.keys_file or issuer.url or "the API server"
        return (
            f"its new source, {new}, gives no keys, so the former ones stay: {reason}"
        )

    def _take(self, source: KeySource, published: Published) -> None:
        if published != self._published.get(source):
            known = self._key_sets[source]
            had_keys = bool(known.keys)
            known.url, known.keys = published.url, usable_keys(published.keys)
            self._published[source] = published
            self._gate.renew()
            if known.keys or had_keys:
                ids = [key.jwk.key_id for key in known.keys]
                _log.info("Keys of an issuer are in force", url=known.url, key_ids=ids)

    def _load(self) -> None:
        try:
            self._saved = self._file.read_bytes()
            stored = msgspec.json.decode(self._saved, type=_Stored)
            is_of_0_3_0 = stored.last_sources is None and stored.crc32 is None
            if not is_of_0_3_0 and stored.crc32 != stored.checksum():
                raise ValueError("the file is damaged: its checksum is wrong")
        except FileNotFoundError:
            return
        except (OSError, ValueError, msgspec.DecodeError, RecursionError) as error:
            file = str(self._file)
            _log.warning("Stored keys are ignored", file=file, reason=str(error))
            return
        last_sources = self._logins.last_sources = stored.last_sources or {}
        needed = {issuer.source for issuer in self._kept}
        needed |= {last_sources.get(i.name, i.source) for i in self._kept}
        for source, published in stored.issuers:
            if source in needed:
                self._take(source, published)

    def _content(self) -> bytes:
        stored = _Stored(1, [*self._published.items()], self._logins.last_sources)
        stored.crc32 = stored.checksum()
        return msgspec.json.encode(stored)

    async def _save_or_warn(self) -> None:
        try:
            await self._save()
        except OSError as error:
            _log.warning("Cannot store keys", file=str(self._file), reason=str(error))

    async def _save(self) -> None:
        """Write the file of public keys if its content has changed. Raises OSError."""
        async with self._saving:
            content = self._content()
            if content != self._saved:
                await asyncio.to_thread(_replace, self._file, content)
                self._saved = content


def _replace(file: Path, content: bytes) -> None:
    made = file.with_name(f"{file.name}.new")
    with open(os.open(made, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "wb") as out:
        out.write(content)
        out.flush()
        os.fsync(out.fileno())
    made.replace(file)
