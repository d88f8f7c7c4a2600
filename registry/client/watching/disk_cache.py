"""Saves watched instance lists to disk, for a caller that restarts in an outage.

    feed --show, confirm--> pending --one task--> files --load--> a new view

The ``Feed``, which follows the watched services, passes each new list to ``show``. When
a replica has confirmed that the list is current, the feed calls ``confirm``. The list
is then *pending*: it waits for a background task to write it to a file. Later, ``load``
reads that file to fill a new view of the service.

Only confirmed lists are written. So a list that was merely loaded from disk is never
saved again with a newer time. No call waits for a write, and disk errors are only
logged.
"""

import asyncio
import logging
import math
import os
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from urllib.parse import urlsplit

from msgspec.structs import replace

from registry.client import credentials, file_options
from registry.client.asking.caller import CALLER_SETTING
from registry.client.background import in_background
from registry.client.watching.list_files import NO_FILE, Cluster, ListFiles, SavedList
from registry.support.outbound.lookups import Lookups, has_lookups

MAX_AGE_S = 3_600.0
# The pause between two batches of writes.
PAUSE_S = 1.0
# An unchanged list is written again after this time, or after a tenth of the cache's
# maximum age if that is shorter.
RENEW_S = 60.0
# The timeout for reading a file, and for the final writes when the client closes.
LOAD_S = CLOSE_S = 1.0
# The maximum number of concurrent file reads. A disk that hangs therefore blocks only
# this many threads, plus one thread for writes.
MAX_LOADS = 4
# The maximum number of aliases per service. An alias is another spelling of the
# service's name in a URL, such as in lower case or with a port.
MAX_ALIASES = 4
# The maximum number of services for which the client logs why it did not use their
# lists on disk.
MAX_EXPLAINED = 100
# The prefix of an alias's cache key. Such a key cannot collide with a service name,
# because service names have no spaces.
_ALIAS = "alias "

_log = logging.getLogger("registry.client")


def files_for(
    folder: str | os.PathLike[str],
    max_age_s: float,
    *,
    urls: Sequence[str],
    caller: str,
    token: str,
    headers: Mapping[str, str] | None,
) -> ListFiles | None:
    """Return the cache files of a client with these arguments. Raises ValueError.

    Clients with different caller names, tokens, logins or headers get different files.
    If the token comes from a file, the path of that file counts instead of the token
    itself. That way the client still finds its lists if the token is renewed during an
    outage.
    """
    if not (max_age_s := float(max_age_s)) > 0:
        raise ValueError(f"cache_max_age_s must be above 0, not {max_age_s:g}")
    if not folder:
        return None
    file = file_options.given(credentials.FILE_SETTING)
    if not (file or os.environ.get(credentials.TOKEN_SETTING)):
        file = os.environ.get(credentials.FILE_SETTING, "")
    if file and not token and not credentials.is_from_descriptor():
        login = str(Path(credentials.file_name(file)).absolute())
    else:
        login = str(credentials.authorization(token))
    # If a URL contains a user and password, they go into the hash that identifies the
    # caller. But they must not be written to disk.
    users = sorted({urlsplit(url).netloc.rpartition("@")[0] for url in urls})
    given = tuple(sorted({credentials.without_login(url)[0] for url in urls}))
    name = caller or os.environ.get(CALLER_SETTING, "")
    owner = repr((users, name, login, sorted((headers or {}).items())))
    path = Path(credentials.file_name(os.fspath(folder))).absolute()
    return ListFiles(path, owner, max_age_s, Cluster(given))


class DiskCache:
    """Saves the instance lists of services to disk, and loads them again.

    Without ``files``, the cache is off and does nothing. The cache also saves the
    cluster's id and members for the client's next start. For that purpose it implements
    the protocol ``learning.Memory``.

    Invariant: only ``_task`` changes the files, so writes and deletions stay in order.
    """

    def __init__(self, files: ListFiles | None = None) -> None:
        self._files = files
        self.is_on = files is not None
        self._shown: dict[str, SavedList] = {}
        self._aliases: dict[str, set[str]] = {}
        # ``_pending`` has the lists that are not on disk yet, and ``_written`` has
        # those that are. Both map a service's name to its list, and to the Unix time at
        # which a replica confirmed that the list was current.
        self._pending: dict[str, tuple[SavedList, float]] = {}
        self._written: dict[str, tuple[SavedList, float]] = {}
        # The lists that must be deleted. None means all lists.
        self._doomed: set[str] | None = set()
        # When the registry last refused the token. Lists that were confirmed before
        # that time are not used, even if their files still exist because the disk is
        # read-only.
        self._refused_s = -math.inf
        self._pruned_s = -math.inf
        self._task: asyncio.Task[None] | None = None
        self._has_work, self._closing = asyncio.Event(), asyncio.Event()
        self._threads = Lookups()
        self._loads = asyncio.Semaphore(MAX_LOADS)
        self._logged_s = -math.inf
        self._explained: set[str] = set()
        self._finding: asyncio.Task[Cluster | None] | None = None
        self._is_cluster_unsaved = False

    def remember(self, cluster_id: str, members: Sequence[str]) -> None:
        """Save the cluster's id and its members' URLs for the next process."""
        if self._files is None:
            return
        known = self._files.cluster
        if cluster_id != known.id:
            self._pending, self._written = {} if known.id else self._pending, {}
        elif tuple(members) in ((), known.members):
            return
        self._files = self._files.of(cluster_id, members)
        self._is_cluster_unsaved = True
        self._wake()

    async def recall(self) -> tuple[str, Sequence[str]]:
        """Return the saved id of the cluster, and its members' URLs.

        The disk is read only once. If a replica has sent the id or the members, these
        take precedence over the saved values.
        """
        if self._files is None:
            return "", ()
        self._finding = self._finding or self._in_thread(self._files.find_cluster)
        if not self._finding.done():
            await asyncio.wait([self._finding], timeout=LOAD_S)
        found = self._finding.result() if self._finding.done() else None
        known = self._files.cluster
        if found and known.id in ("", found.id) and not known.members:
            self._files = self._files.of(found.id, found.members)
        return self._files.cluster.id, self._files.cluster.members

    def show(self, saved: SavedList) -> None:
        """Record the current list of a watched service."""
        if self.is_on:
            self._shown[saved.name] = saved

    def confirm(self, names: Iterable[str], age_s: float = 0.0) -> None:
        """Record that these services' lists were up to date ``age_s`` seconds ago."""
        if self.is_on:
            at_s = time.time() - age_s
            shown = self._shown
            self._pending |= {n: (shown[n], at_s) for n in names if n in shown}
            self._wake()

    def alias(self, spelling: str, name: str) -> None:
        """Save ``spelling``, as used in a URL, as an alias of the service ``name``."""
        if spelling != name and name in self._shown:
            known = self._aliases.setdefault(name, set())
            if spelling not in known and len(known) < MAX_ALIASES:
                known.add(spelling)
                if last := self._written.pop(name, None):
                    self._pending.setdefault(name, last)
                    self._wake()

    def drop(self, name: str) -> None:
        """Forget a service that is no longer watched. Its file stays on disk."""
        self._shown.pop(name, None)
        self._written.pop(name, None)
        if self.is_on:
            self._wake()

    def delete(self, name: str = "") -> None:
        """Delete the saved list of a service, or all saved lists if ``name`` is empty.

        A list is saved again when a replica next confirms it.
        """
        if not self.is_on:
            return
        if not name:
            self._pending, self._written, self._doomed = {}, {}, None
            self._refused_s = time.time()
        else:
            self._pending.pop(name, None)
            self._written.pop(name, None)
            if self._doomed is not None:
                self._doomed.add(name)
        self._wake()

    async def load(self, name: str, *, is_in_url: bool = False) -> SavedList | str:
        """Load a service's list from disk, or return a text that says why we cannot.

        Set ``is_in_url`` if ``name`` comes from a URL. It may then be an alias: another
        spelling of the service's name, for example in lower case. For an alias, the
        result is a ``SavedList`` that has no instances, and only gives the service's
        real name.
        """
        saved = await self._load(name)
        if is_in_url and (isinstance(saved, str) or not saved.entries):
            alias = await self._load(_ALIAS + name)
            return alias if isinstance(alias, SavedList) or saved == NO_FILE else saved
        return saved

    def explain(self, name: str, reason: str) -> None:
        """Log once per service why its list on disk was not used."""
        if name not in self._explained and len(self._explained) < MAX_EXPLAINED:
            self._explained.add(name)
            _log.warning("No list on disk is used for %s: %s", name, reason)

    async def close(self) -> None:
        """Write the pending lists to disk before the cache closes."""
        self._closing.set()
        self._has_work.set()
        if self._task is not None:
            try:
                await asyncio.wait([self._task], timeout=CLOSE_S)
            finally:
                self._task.cancel()

    async def _load(self, key: str) -> SavedList | str:
        if self._files is None or self._doomed is None or key in self._doomed:
            return NO_FILE
        try:
            async with asyncio.timeout(LOAD_S):
                await self.recall()
                await self._loads.acquire()
                reading = self._in_thread(partial(self._files.read, key))
                reading.add_done_callback(lambda _: self._loads.release())
                saved = await asyncio.shield(reading)
        except TimeoutError:
            self._warn(f"a read took over {LOAD_S:g} s")
            saved = None
        if isinstance(saved, SavedList) and saved.confirmed_s <= self._refused_s:
            return "the registry has refused the token"
        return saved or "its file cannot be read"

    def _wake(self) -> None:
        self._has_work.set()
        if self._task is None and self._files and not self._closing.is_set():
            self._task = in_background(self._run(), name="registry cache")

    async def _run(self) -> None:
        await self.recall()
        while self._files is not None:
            await self._has_work.wait()
            self._has_work.clear()
            is_last = self._closing.is_set()
            doomed, self._doomed = self._doomed, set()
            if doomed is None or doomed:
                await self._in_thread(partial(self._files.delete, doomed))
            await self._write(self._files, 0 if is_last else self._files.max_age_s / 10)
            if is_last:
                return
            with suppress(TimeoutError):
                async with asyncio.timeout(PAUSE_S):
                    await self._closing.wait()

    async def _write(self, files: ListFiles, renew_s: float) -> None:
        """Write the pending lists that have changed.

        A file also records when a replica last confirmed its list. So an unchanged list
        is written again, too, but only once the time in its file is off by ``renew_s``
        or ``RENEW_S``, whichever is shorter.
        """
        due: dict[str, SavedList] = {}
        prunes = time.monotonic() >= self._pruned_s + RENEW_S
        for name, (saved, at_s) in list(self._pending.items()):
            before, before_s = self._written.get(name, (None, 0.0))
            if saved == before and abs(at_s - before_s) < min(renew_s, RENEW_S):
                continue
            del self._pending[name]
            if name in self._shown:
                self._written[name] = saved, at_s
            prunes |= before is None
            due[name] = replace(saved, confirmed_s=at_s)
            for spelling in self._aliases.get(name, ()):
                due[_ALIAS + spelling] = SavedList(name, confirmed_s=at_s)
        self._aliases = {n: a for n, a in self._aliases.items() if n in self._shown}
        if due or self._is_cluster_unsaved:
            prunes, self._is_cluster_unsaved = prunes or self._is_cluster_unsaved, False
            self._pruned_s = time.monotonic() if prunes else self._pruned_s
            await self._in_thread(partial(files.write, due, prunes=prunes))

    def _in_thread[T](self, job: Callable[[], T]) -> asyncio.Task[T | None]:
        """Run a job in a daemon thread; the result is None if the job fails.

        With Python's own thread pool, a disk that hangs would keep the process from
        exiting.
        """
        loop = asyncio.get_running_loop()
        # Choose the executor. On the blocking client's event loop, use the loop's
        # default executor (which None selects), because the blocking client pauses that
        # executor's threads before a fork. On any other loop, use our own threads.
        threads = None if has_lookups(loop) else self._threads

        async def run() -> T | None:
            try:
                return await loop.run_in_executor(threads, job)
            except (OSError, ValueError, RuntimeError) as error:
                self._warn(str(error))
                return None

        return loop.create_task(run(), name="registry cache file")

    def _warn(self, cause: str) -> None:
        if self._files and time.monotonic() >= self._logged_s + MAX_AGE_S:
            self._logged_s = time.monotonic()
            _log.warning("Lists cannot be kept in %s: %s", self._files.folder, cause)
