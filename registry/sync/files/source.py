"""Follows a folder in a thread, so that a hung file system cannot block renewals."""

import asyncio
import os
import socket
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from dataclasses import replace

from registry.state.catalog.indexes import host_value
from registry.sync.files.folder import Folder
from registry.sync.files.scan import Unusable
from registry.sync.own_machine import is_in_container, own_address
from registry.sync.source import Source
from registry.sync.source_listing import SourceListing, unique_name

LOOK_EACH_S = 0.1
LOOK_DEADLINE_S = 30.0
# Scanning an unchanged folder should use at most this share of a core, so a large
# folder is scanned less often. But the pause between two scans never exceeds
# MAX_PAUSE_S, so a very large folder can use more.
IDLE_CPU_SHARE = 0.05
MAX_PAUSE_S = 2.0
ADDRESS_EACH_S = 30.0

# The result of a scan. None means that the folder's files are still changing.
_Result = SourceListing | Exception | None


class FileSource(Source):
    """Reads the definitions in one folder.

    If ``name`` is empty, the sync gets a default name. ``urls`` are the registry's
    URLs.
    """

    kind = "files"

    def __init__(
        self,
        folder: str,
        name: str = "",
        host: str = "",
        *,
        urls: Sequence[str] = (),
        once: bool = False,
        is_dry_run: bool = False,
        deadline_s: float = LOOK_DEADLINE_S,
    ) -> None:
        # Keep the symlinks in the path unresolved. The path may go through a link such
        # as `current`, which a deployment later points at a new release.
        self._path = path = os.path.abspath(folder)
        machine, in_container = socket.gethostname(), is_in_container()
        readable = f"files-{machine.partition('.')[0]}-{os.path.basename(path)}"
        super().__init__(name or unique_name(readable, machine, path))
        # Another process may take over this sync if it has the same identity. So the
        # identity must consist of values that a legitimate replacement process also
        # has. Normally these are the host name and the folder's path. A replacement
        # container has the same arguments but another host name, so in a container the
        # value of --host takes the place of the host name. A sync with --once has no
        # identity, because two runs of a CI pipeline have nothing in common.
        if not once:
            place = f"container-{host}" if in_container else machine
            self.identity = unique_name(f"{place}{path}", place, path)
        self._advice = []
        if not name and (once or in_container):
            self._advice.append(
                "without --name, only a run with the same host name and path can change"
                " or remove these copies: set --name in a pipeline or a container"
            )
        self._host = host
        # The host name of the machine on which the services run. With --once or in a
        # container, our own host name may be the wrong one, so leave this empty. For
        # example, the machine of a CI pipeline runs none of the services.
        self._host_name = "" if once or in_container else machine
        self._urls = () if once or host else urls
        self._address = host
        self._is_followed = not (once or is_dry_run)
        self._deadline_s = deadline_s
        self._listing = SourceListing(())

    def listing(self) -> SourceListing:
        return self._listing

    async def follow(self) -> None:
        await self._find_address()
        finding = asyncio.create_task(self._follow_address())
        try:
            await self._follow_folder()
        finally:
            finding.cancel()

    async def _follow_address(self) -> None:
        while self._urls:
            await asyncio.sleep(ADDRESS_EACH_S)
            await self._find_address()

    async def _find_address(self) -> None:
        address = await own_address(self._urls) if self._urls else ""
        if address and address != self._address:
            self._address = address
            self._place(self._listing)
            if not self.error:
                self.changed()

    def _place(self, listing: SourceListing) -> None:
        """Store a listing, and record which instances run on this machine.

        Those instances get this machine's address and host name in their field
        ``machine``.
        """
        names = (self._address, self._host_name)
        own = set(map(host_value, filter(None, names)))
        wanted = [
            one.on(*names)
            if one.machine or host_value(str(one.body["host"])) in own
            else one
            for one in listing.wanted
        ]
        self._listing = replace(listing, wanted=wanted)

    async def _follow_folder(self) -> None:
        loop, stop = asyncio.get_running_loop(), threading.Event()
        results = asyncio.Queue[_Result]()

        def notify(result: _Result) -> None:
            with suppress(RuntimeError):  # The loop has ended.
                loop.call_soon_threadsafe(results.put_nowait, result)

        # Use a daemon thread and not an executor. On exit, the process would wait for
        # an executor's thread even if it hangs.
        threading.Thread(target=self._watch, args=(notify, stop), daemon=True).start()
        last: _Result = None
        try:
            while True:
                try:
                    async with asyncio.timeout(self._deadline_s):
                        result = await results.get()
                except TimeoutError:
                    result = Unusable(
                        f"{self._path} could not be read within {self._deadline_s:g} s:"
                        " check its file system"
                    )
                if result is not None and result is not last:
                    self._take(last := result)
        finally:
            stop.set()

    def _take(self, result: SourceListing | Exception) -> None:
        if isinstance(result, SourceListing):
            self._place(replace(result, warnings=[*self._advice, *result.warnings]))
            self.changed()
        elif not isinstance(result, Unusable):
            raise result
        elif str(result) != self.error:
            self.failed(str(result))

    def _watch(self, notify: Callable[[_Result], None], stop: threading.Event) -> None:
        folder = Folder(
            self._path, self.name, self._host, is_followed=self._is_followed
        )
        with closing(folder):
            pause_s = former_cost_s = 0.0
            while not stop.wait(pause_s):
                began_s = time.thread_time()
                try:
                    notify(folder.look())
                except Exception as error:
                    notify(error)
                cost_s = time.thread_time() - began_s
                # Choose the pause so that scanning an unchanged folder uses
                # IDLE_CPU_SHARE of a core. To estimate the cost of such a scan, take
                # the cheaper of the last two scans. That one has usually found no
                # change, and so has parsed no file.
                pause_s = min(cost_s, former_cost_s) / IDLE_CPU_SHARE
                pause_s = min(max(pause_s, LOOK_EACH_S), MAX_PAUSE_S)
                former_cost_s = cost_s
