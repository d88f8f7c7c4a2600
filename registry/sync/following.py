"""Runs a sync until it is stopped: as the process that writes, or as a standby."""

import asyncio
import random
import signal
import time
from collections import Counter
from contextlib import AsyncExitStack, suppress

import structlog

from registry.client import Refused, RegistryError
from registry.errors import LinkToItself, SyncHeld
from registry.support.backoff import jittered
from registry.sync.errors import UnusableSetting
from registry.sync.reconciler import Change, Reconciler
from registry.sync.source import NOT_READ, Source
from registry.sync.status_server import Condition, serving
from registry.sync.target_registry import TargetRegistry

# The interval at which a standby process asks for the sync's lease, and at which a
# failed request is retried.
RETRY_S = 1.0
# The shortest time between two reconciliations, so that a burst of events is written
# together.
GATHER_S = 0.02
LAST_REPORT_S = 3.0
_MESSAGES = {
    "added": "Copy added",
    "changed": "Copy changed",
    "removed": "Copy removed",
    "self_registered": "No copy is needed: the instance has registered itself",
}

log = structlog.get_logger()


class Follower:
    """Runs one sync: keeps the registry's copies in step with the source.

    Only the process that holds the sync's lease writes. Other processes of the same
    sync stand by.
    """

    def __init__(self, source: Source, target: TargetRegistry, ttl_s: float) -> None:
        self._source = source
        self._target = target
        self._reconciler = Reconciler(source, target, self._log_change, ttl_s=ttl_s)
        # The task that runs ``Source.while_writing``, while this process has the lease.
        self._writing: asyncio.Task[None] | None = None
        # True if this process possibly holds the sync's lease, and so must give it up
        # when it stops. A status report can acquire the lease, so this is set before
        # the report is sent. It is cleared when a request to the registry is refused or
        # fails.
        self._may_hold = False
        self._registry_error = "the registry was not asked yet"
        self._changes: Counter[str] = Counter(dict.fromkeys(_MESSAGES, 0))
        # What was last logged, to avoid repeats.
        self._logged_role = ""
        self._logged_error = NOT_READ
        self._logged_remarks: set[str] = set()
        self._reported: object = None
        # The number of changes in the current reconciliation.
        self._round_changes = 0

    def condition(self) -> Condition:
        """Return the state of this process."""
        source, is_writer = self._source, self._writing is not None
        return Condition(
            is_writer=is_writer,
            source_error=source.error,
            partial_error=source.partial_error,
            registry_error=self._registry_error,
            problem_count=len(self._reconciler.problems()) if is_writer else 0,
            changes=self._changes,
        )

    async def run(self) -> None:
        """Run until cancelled; then let a standby take over at once.

        Raises UnusableSetting if the registry will never accept this sync.
        """
        source = self._source
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(source.follow())
                while True:
                    source.updated.clear()
                    self._log_source()
                    if source.name and not await self._round(group):
                        await asyncio.sleep(jittered(RETRY_S, random.random))
                        continue
                    await asyncio.sleep(GATHER_S)
                    wait_s = self._reconciler.report_due_s - time.monotonic()
                    with suppress(TimeoutError):
                        async with asyncio.timeout(wait_s if source.name else None):
                            await source.updated.wait()
        except ExceptionGroup as errors:
            if isinstance(first := errors.exceptions[0], UnusableSetting):
                raise first from None
            raise
        finally:
            if self._may_hold:
                with suppress(RegistryError, TimeoutError):
                    async with asyncio.timeout(LAST_REPORT_S):
                        await self._reconciler.report(is_stopping=True)
                log.info(
                    "Stopped; the copies stay until their lease expires",
                    sync=source.name,
                )

    async def _round(self, group: asyncio.TaskGroup) -> bool:
        """Report and reconcile once. Return False if this process cannot write now."""
        source, reconciler = self._source, self._reconciler
        try:
            if self._writing is None or time.monotonic() >= reconciler.report_due_s:
                self._may_hold = True
                await reconciler.report()
                await reconciler.retry_refused()
            if self._writing is None:
                self._writing = group.create_task(source.while_writing(self._target))
            self._registry_error = ""
            self._log_role("This process writes the copies")
            await self._reconcile()
            self._log_remarks()
            errors = (source.error, source.partial_error, reconciler.problems())
            state = tuple(map(bool, errors))
            if state != self._reported:
                await reconciler.report()
                self._reported = state
        except RegistryError as error:
            self._may_hold = False
            if self._writing is not None:
                self._writing.cancel()
                self._writing = None
            if isinstance(error, Refused) and error.code == LinkToItself.code:
                raise UnusableSetting(error.detail) from None
            if isinstance(error, Refused) and error.code == SyncHeld.code:
                self._registry_error = ""
                self._log_role("This process stands by", error.detail)
            else:
                self._registry_error = str(error)
                self._log_role("Cannot write to the registry; will retry", str(error))
            return False
        return True

    async def _reconcile(self) -> None:
        self._round_changes = 0
        try:
            await self._reconciler.reconcile()
        finally:
            if (more := self._round_changes - self._source.max_logged) > 0:
                log.info("Further copies were added, changed or removed", count=more)

    def _log_change(self, change: Change) -> None:
        self._changes[change.result] += 1
        self._round_changes += 1
        if self._round_changes > self._source.max_logged:
            return
        copy = change.copy
        log.info(
            _MESSAGES[change.result],
            service_name=copy.service_name,
            host=copy.host,
            port=copy.port,
            origin=copy.origin,
            **({"unhealthy": change.health_problem} if change.health_problem else {}),
        )
        for warning in change.warnings:
            log.warning("The registry warns", origin=copy.origin, warning=warning)

    def _log_role(self, message: str, cause: str = "") -> None:
        if message + cause != self._logged_role:
            self._logged_role = message + cause
            write = log.error if self._registry_error else log.info
            fields = {"cause": cause} if cause else {}
            write(message, sync=self._source.name, **fields)

    def _log_source(self) -> None:
        error = self._source.error
        if error != self._logged_error:
            self._logged_error = error
            if error:
                log.error("Cannot read the source; its copies stay", cause=error)
            else:
                log.info("The list of the source is complete")

    def _log_remarks(self) -> None:
        problems, logged = self._reconciler.problems(), self._logged_remarks
        warnings = self._reconciler.listing.warnings
        new = [problem for problem in problems if problem not in logged]
        for problem in new[: self._source.max_logged]:
            log.error("A part of the source cannot be synced", problem=problem)
        if (more := len(new) - self._source.max_logged) > 0:
            log.error("Further parts of the source cannot be synced", count=more)
        for warning in warnings:
            if warning not in logged:
                log.warning("The source has something unusual", warning=warning)
        self._logged_remarks = {*problems, *warnings}


async def follow(
    source: Source, target: TargetRegistry, ttl_s: float, listen: tuple[str, int] | None
) -> None:
    """Run until SIGTERM or SIGINT."""
    follower = Follower(source, target, ttl_s)
    async with AsyncExitStack() as stack:
        stack.push_async_callback(target.transport.close)
        if listen is not None:
            await stack.enter_async_context(serving(listen, follower.condition))
        running = asyncio.create_task(follower.run())
        for number in (signal.SIGTERM, signal.SIGINT):
            asyncio.get_running_loop().add_signal_handler(number, running.cancel)
        with suppress(asyncio.CancelledError):
            await running
