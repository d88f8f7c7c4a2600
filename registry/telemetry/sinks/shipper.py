"""Ships every log line to a sink, without ever delaying the replica.

    writer.put -> queue -> thread log-spool: backlog -> thread log-ship: delivery, sink

``put`` neither waits nor raises. Lines that do not fit into the queue are dropped and
counted. The thread log-ship owns the sink and its connection. The backlog survives the
process, and the next process sends it.
"""

import asyncio
import threading
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path
from random import SystemRandom

import structlog

from registry.telemetry.log_writer import LineWriter
from registry.telemetry.sinks.backlog import SYNC_EACH_S, Backlog
from registry.telemetry.sinks.delivery import MAX_PAUSE_S, DeadLetters, Delivery
from registry.telemetry.sinks.sink import Sink
from registry.telemetry.sinks.spool import Spool

# The pause between two writes to the spool. A `kill -9` loses the lines that were
# logged during the pause.
GATHER_S = 0.02
FEW_LINES = 100
# `/health` reports a failing sink only after this long.
DEGRADED_AFTER_S = 10.0

log = structlog.get_logger()


class Shipper:
    """Ships log lines through a spool on disk to one sink, in two threads.

    Lines may arrive before ``start``. The directory is not used before ``start``,
    because only then has this process locked the directory.
    """

    def __init__(
        self, sink: Sink, directory: Path, *, dropped: Callable[[int], str]
    ) -> None:
        """``dropped`` returns the line that reports lost lines; see LineWriter."""
        self._sink = sink
        self._directory = directory
        self._backlog: Backlog | None = None
        self._delivery: Delivery | None = None
        self._may_store = threading.Event()
        self._has_lines = threading.Event()
        self._stopping = threading.Event()
        self.writer = LineWriter(self._store, dropped=dropped, name="log-spool")
        self._sender = threading.Thread(target=self._run, name="log-ship", daemon=True)

    def start(self) -> None:
        """Start sending, beginning with the lines that the last process left behind."""
        backlog = Backlog(Spool(self._directory))
        self._delivery = Delivery(
            backlog,
            self._sink,
            DeadLetters(self._directory),
            wall_s=time.time,
            random=SystemRandom().random,
        )
        self._backlog = backlog
        self._may_store.set()
        self._sender.start()

    def stop(self, within_s: float) -> None:
        """Send what can be sent within ``within_s``. The next start sends the rest."""
        until_s = time.monotonic() + within_s
        if self._backlog is None:
            self._may_store.set()  # The shipper was never started.
            return
        self.writer.flush(within_s)
        self._stopping.set()
        self._has_lines.set()
        self._sender.join(max(0.0, until_s - time.monotonic()))
        self._backlog.sync()

    async def make_safe(self) -> bool:
        """Sync all lines so far to disk; return False if that fails or is slow."""
        return await asyncio.to_thread(self._make_safe)

    def _make_safe(self) -> bool:
        is_stored = self.writer.flush(MAX_PAUSE_S)
        return is_stored and self._backlog is not None and self._backlog.sync()

    def problems(self) -> Iterable[str]:
        """Yield the codes for `degraded` in `/health`."""
        backlog, delivery = self._backlog, self._delivery
        if backlog is None or delivery is None:
            return
        if backlog.disk_error:
            yield "log_spool_failing"
        if delivery.is_login_refused:
            yield "log_login_refused"
        failing_s = time.time() - delivery.failing_since_s
        if delivery.last_error and failing_s >= DEGRADED_AFTER_S:
            yield "logs_not_shipped"

    def counters(self) -> dict[str, float]:
        """Return the numbers for a scrape."""
        backlog, delivery = self._backlog, self._delivery
        if backlog is None or delivery is None:
            return {}
        return {
            "hana_log_spooled_total": backlog.stored,
            "hana_log_sent_total": delivery.sent,
            "hana_log_retries_total": delivery.retries,
            "hana_log_dropped_queue_full_total": self.writer.dropped,
            "hana_log_dropped_spool_full_total": backlog.dropped,
            "hana_log_dead_lettered_total": delivery.dead,
            "hana_log_bisections_total": delivery.bisections,
            "hana_log_queue_depth": self.writer.held,
            "hana_log_spool_bytes": backlog.size_bytes,
            "hana_log_oldest_unsent_seconds": delivery.oldest_s(),
            "hana_log_last_success_timestamp": delivery.last_success_s,
            "hana_login_refused": float(delivery.is_login_refused),
            "hana_up": float(not delivery.last_error and delivery.last_success_s > 0),
        }

    def _store(self, lines: bytes) -> None:
        self._may_store.wait()
        if self._backlog is not None:
            records = lines.splitlines()
            self._backlog.store(records)
            self._has_lines.set()
            if len(records) < FEW_LINES:
                self._stopping.wait(GATHER_S)

    def _run(self) -> None:
        assert self._backlog is not None
        assert self._delivery is not None
        while True:
            self._has_lines.clear()
            try:
                pause_s, is_idle = self._delivery.step()
            except Exception as error:
                # Log the error and make a long pause, so that a bug neither ends the
                # shipping nor floods the log.
                log.exception("Log shipper failed")
                self._delivery.note_defect(error)
                pause_s, is_idle = 10 * MAX_PAUSE_S, False
            self._backlog.sync_if_due()
            if self._stopping.is_set() and (is_idle or self._delivery.last_error):
                break
            if is_idle:
                self._has_lines.wait(SYNC_EACH_S)
            elif pause_s:
                self._stopping.wait(pause_s)
        with suppress(Exception):
            self._sink.close()
