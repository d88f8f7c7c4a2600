"""Log shipping by a process that is killed, into a database that often fails."""

import os
import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path
from random import Random

import orjson
import pytest

from bench.launchers.replica import TOP
from registry.telemetry.sinks.delivery import DEAD_LETTERS_FILE
from registry.telemetry.sinks.hana import HanaSink
from registry.telemetry.sinks.sink import Destination
from tests.support.sinks.hana_emulator import HanaEmulator
from tests.support.sinks.log_producer import PASSWORD, POISON_EACH, USER

pytestmark = pytest.mark.slow

FAULTS = ("before_execute", "before_commit", "after_commit", "busy", "garbage")
DEADLINE_S = 600.0


def produce(url: str, folder: Path, first: int, end: int, *, stop_at: int) -> int:
    """Run the process, and kill it at line ``stop_at``; return the last line."""
    arguments = [url, str(folder), str(first), str(end)]
    process = subprocess.Popen(
        [sys.executable, "-m", "tests.support.sinks.log_producer", *arguments],
        cwd=TOP,
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
        text=True,
    )
    reached = first
    assert process.stdout is not None
    with process.stdout:
        for line in process.stdout:
            reached = int(line)
            if reached >= stop_at:
                process.kill()
                break
    code = process.wait(DEADLINE_S)
    assert stop_at <= end or code == 0
    return reached


@pytest.mark.skipif(
    find_spec("hdbcli") is None and "CI" not in os.environ,
    reason="SAP has no driver for this platform",
)
@pytest.mark.parametrize("lines", [4_000, pytest.param(40_000, marks=pytest.mark.soak)])
def test_every_line_arrives_once(
    tmp_path: Path, lines: int, capsys: pytest.CaptureFixture[str]
) -> None:
    random, folder = Random(lines), tmp_path / "spool"
    with HanaEmulator(USER, PASSWORD) as database:
        url = f"hdbsql://127.0.0.1:{database.port}"
        sink = HanaSink(Destination(url, USER, PASSWORD))
        sink.create()
        sink.close()
        database.columns["MESSAGE"] = (database.columns["MESSAGE"][0], 2_000)
        for _ in range(lines // 200):
            database.faults += [random.choice(FAULTS), "none", "none"]
        reached = 0
        for share in (0.3, 0.7, 2.0):
            stop_at = int(lines * share)
            reached = produce(url, folder, reached, lines, stop_at=stop_at)
        found = sorted(int(str(row[8])) for row in database.rows.values())
        met = lines // 200 * 3 - len(database.faults)

    letters = (folder / DEAD_LETTERS_FILE).read_bytes().splitlines()
    dead = {orjson.loads(letter)["entry"]["seq"] for letter in letters}
    fine = [number for number in range(lines) if number % POISON_EACH]
    assert found == fine
    assert dead == set(range(0, lines, POISON_EACH))
    with capsys.disabled():
        sys.stdout.write(
            f"\n  {lines} lines, {met // 3} faults, 2 kills: missing 0, twice 0,"
            f" {len(dead)} refused\n"
        )
