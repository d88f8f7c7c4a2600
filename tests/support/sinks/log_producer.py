"""A process that ships numbered lines until it is killed, and says how far it is.

Usage: ``python -m tests.support.sinks.log_producer URL FOLDER FIRST END``.
Prints a number for each hundred lines that are in the spool: from then on they outlive
the process. Each 997th line is longer than the table's column. Ends when everything is
delivered.
"""

import sys
import time
from pathlib import Path

import structlog

from registry.telemetry.sinks.hana import HanaSink
from registry.telemetry.sinks.shipper import Shipper
from registry.telemetry.sinks.sink import Destination
from tests.support.sinks.fake import log_line

STEP = 100
POISON_EACH = 997
POISON = "poison " * 400
USER, PASSWORD = "LOGGER", "Secret1234"


def main(url: str, folder: Path, first: int, end: int) -> None:
    """Put all lines, then wait until the sink has them."""
    structlog.configure(logger_factory=structlog.PrintLoggerFactory(sys.stderr))
    sink = HanaSink(Destination(url, USER, PASSWORD))
    shipper = Shipper(sink, folder, dropped=lambda lines: f'{{"lines": {lines}}}')
    shipper.start()
    for start in range(first, end, STEP):
        for number in range(start, min(start + STEP, end)):
            message = POISON if number % POISON_EACH == 0 else "fine"
            shipper.writer.put(log_line(number, message).decode())
        assert shipper.writer.flush(10.0)
        sys.stdout.write(f"{min(start + STEP, end)}\n")
        sys.stdout.flush()
    while shipper.counters()["hana_log_spool_bytes"]:
        time.sleep(0.05)
    shipper.stop(3.0)


if __name__ == "__main__":
    main(sys.argv[1], Path(sys.argv[2]), int(sys.argv[3]), int(sys.argv[4]))
