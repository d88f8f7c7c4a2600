"""The loop of `registry import`, for every kind of source.

    source -> read -> compare with this registry, copy      renew the copies
                        +-> with --both-ways: export

Reading, copying and exporting are three tasks. So if the source hangs, no copy expires
in this registry. If this registry hangs, no export expires at the source.
"""

import asyncio
import signal
from collections.abc import Awaitable, Callable
from contextlib import suppress

from registry.client import Refused, RegistryError, Unavailable
from registry.sync.importing.adapter import (
    MAX_WAIT_S,
    Clock,
    InstanceList,
    SourceAdapter,
    Warn,
    for_each,
)
from registry.sync.importing.exports import Exports
from registry.sync.importing.mirror import Mirror

LOOK_EVERY_S = 2.0
# How often the copying task checks whether something is due.
TICK_S = 0.25


class Run[D]:
    """One run of the command. Its methods raise RegistryError."""

    def __init__(
        self,
        adapter: SourceAdapter[D],
        mirror: Mirror[D],
        warn: Warn,
        clock: Clock,
        exports: Exports[D] | None = None,
        *,
        show_warnings: Callable[[], None] = lambda: None,
    ) -> None:
        self._adapter = adapter
        self._mirror = mirror
        self._warn = warn
        self._now_s = clock
        self._exports = exports
        self._show_warnings = show_warnings
        self._there: InstanceList[D] = InstanceList()
        self._here: InstanceList[D] = InstanceList()
        # The source's list that was last compared with this registry.
        self._compared = self._there
        self._read_s = self._read_here_s = clock()
        self._next_look_s = 0.0
        # The last error of each task.
        self._last_errors: dict[str, str] = {}

    @property
    def missing(self) -> int:
        """How many instances could not be copied or exported."""
        not_exported = self._exports.refused if self._exports else 0
        return self._mirror.refused + len(self._there.gaps) + not_exported

    async def run(self, *, is_followed: bool) -> int:
        """Copy all instances, and keep following the source if ``is_followed``.

        Return how many instances could not be copied or exported.
        """
        await self._copy_once()
        try:
            if not is_followed:
                hidden = await self._adapter.count_hidden()
                if hidden:
                    # The instances that were not in the list may have registered just
                    # after it was read, so copy once more.
                    await self._copy_once()
                    hidden = await self._warn_of_hidden()
                return self.missing + hidden
            with suppress(asyncio.CancelledError):  # Ctrl-C stops following the source.
                if self._adapter.handles_sigterm:
                    _cancel_at_sigterm()
                await self._warn_of_hidden()
                tasks = [self._keep_reading, self._keep_copying, self._keep_exporting]
                await for_each(tasks, lambda task: task())
            return self.missing
        finally:
            await self.end()

    async def read(self) -> None:
        """Read the source's list."""
        there = await self._adapter.read_source()
        for gap in sorted({*there.gaps} - {*self._there.gaps}):
            self._warn(gap)
        self._there, self._read_s = there, self._now_s()

    async def copy(self) -> None:
        """Renew the copies that are due, and apply the source's last list if new."""
        try:
            await self._mirror.renew()
        except RegistryError:
            if not self._adapter.gives_up_here:
                await self._compare()
            raise
        if self._now_s() >= self._next_look_s:
            await self._compare()

    async def export(self) -> None:
        """With --both-ways: export this registry's latest instances to the source."""
        if self._exports and not self._adapter.leads_here:
            await self._exports.update(self._there, self._here)

    async def end(self) -> None:
        """Warn about the copies that stay behind; remove exports and leader tags."""
        self._show_warnings()
        if outlook := self._mirror.outlook():
            self._warn(outlook)
        try:
            if self._exports:
                await self._exports.withdraw_all()
        finally:
            await self._try("removing the tag leader", self._mirror.drop_leader_tags)

    async def _copy_once(self) -> None:
        try:
            await self.read()
        except Refused as error:
            advice = self._adapter.advice(error.status)
            raise Refused(f"the source: {error}{advice and '; '}{advice}") from None
        except Unavailable as error:
            raise Unavailable(f"the source: {error}") from None
        await self._compare()

    async def _compare(self) -> None:
        there, began_s = self._there, self._now_s()
        if there is not self._compared:
            self._here = await self._adapter.read_here()
            self._compared, self._read_here_s = there, self._now_s()
            self._next_look_s = self._now_s() + (self._now_s() - began_s)
            try:
                await self._mirror.look(there, self._here)
            finally:
                self._show_warnings()

    async def _warn_of_hidden(self) -> int:
        if hidden := await self._adapter.count_hidden():
            self._warn(
                f"the source has {hidden} more, but does not list them:"
                f" {self._adapter.why_hidden}"
            )
        return hidden

    async def _keep_reading(self) -> None:
        pause_s = LOOK_EVERY_S if self._adapter.has_stamps else 0.0
        while self._now_s() - self._read_s < MAX_WAIT_S:
            await asyncio.sleep(pause_s)
            began_s = self._now_s()
            await self._try("the source", self.read)
            # Pause at least as long as the read took, to limit the load on the source.
            pause_s = max(LOOK_EVERY_S, self._now_s() - began_s)
        raise Unavailable(self._adapter.silence)

    async def _keep_copying(self) -> None:
        # Give up once this registry has not responded for MAX_WAIT_S. Measure that time
        # up to the source's last response, and not up to now. We read this registry
        # only after a new list has come from the source, so a silent source would
        # otherwise make this registry look silent, too.
        while self._read_s - self._read_here_s < MAX_WAIT_S:
            await asyncio.sleep(TICK_S)
            if not await self._try("this registry", self.copy):
                await asyncio.sleep(LOOK_EVERY_S)
        raise Unavailable(
            f"this registry has not answered for {MAX_WAIT_S / 60:.0f} minutes"
        )

    async def _keep_exporting(self) -> None:
        while self._exports:
            await self._try("writing to the source", self.export)
            await asyncio.sleep(LOOK_EVERY_S / 2)

    async def _try(self, what: str, step: Callable[[], Awaitable[None]]) -> bool:
        """Run a step, and return False if it fails.

        A warning is shown when the step's error first appears, changes or goes away.
        """
        problem = ""
        try:
            await step()
        except RegistryError as error:
            problem = str(error)
        if problem != self._last_errors.get(what, ""):
            self._last_errors[what] = problem
            self._warn(f"{what}: {problem or 'all is well again'}")
        return not problem


def _cancel_at_sigterm() -> None:
    """Make SIGTERM end the run as ctrl-C does, so that no export is left behind."""
    task, loop = asyncio.current_task(), asyncio.get_running_loop()
    assert task is not None

    def end() -> None:
        loop.remove_signal_handler(signal.SIGTERM)  # A second signal kills at once.
        task.cancel()

    with suppress(RuntimeError, ValueError):  # Only the main thread gets signals.
        loop.add_signal_handler(signal.SIGTERM, end)
