"""The log writer: lines stay in order, the queue is bounded, and no caller waits."""

import threading
from errno import ENOSPC

import pytest

from registry.telemetry import log_writer
from registry.telemetry.log_writer import BURST_LINES, LineWriter

WAIT_S = 60.0
COUNT_LOST = "{} lost".format


class Stream:
    """Takes lines, each batch once it is allowed to."""

    def __init__(self, *, blocked: bool = False) -> None:
        self.lines: list[str] = []
        self.is_called = threading.Event()
        self.may_go_on = threading.Event()
        if not blocked:
            self.may_go_on.set()

    def write(self, data: bytes) -> None:
        """Take a batch of lines."""
        self.is_called.set()
        assert self.may_go_on.wait(WAIT_S)
        self.lines += data.decode().splitlines()


def blocked_writer(stream: Stream, **settings: float) -> LineWriter:
    """Make a writer whose thread is stuck in writing the line ``first``."""
    writer = LineWriter(stream.write, dropped=COUNT_LOST, **settings)
    writer.put("first")
    assert stream.is_called.wait(WAIT_S)
    return writer


def test_lines_come_out_in_their_order() -> None:
    stream = Stream()
    writer = LineWriter(stream.write, dropped=COUNT_LOST)
    lines = [f"line {n}" for n in range(2_000)]

    for line in lines:
        writer.put(line)

    assert writer.flush(WAIT_S)
    assert stream.lines == lines


@pytest.mark.parametrize(
    ("count", "gathers"),
    [(BURST_LINES - 1, False), (BURST_LINES, True), (1_024, False)],
    ids=["a few", "a burst", "a backlog"],
)
def test_lines_gather_only_after_a_burst(count: int, gathers: bool) -> None:
    stream = Stream(blocked=True)
    writer = blocked_writer(stream, gather_s=3_600.0)
    for n in range(count):
        writer.put(f"line {n}")
    stream.may_go_on.set()
    assert writer.flush(WAIT_S)

    writer.put("next")

    assert writer.flush(0.1 if gathers else WAIT_S) != gathers


def test_blocked_stream_blocks_no_caller_and_lost_lines_are_counted() -> None:
    stream = Stream(blocked=True)
    writer = blocked_writer(stream, max_lines=4)
    for n in range(100):
        writer.put(f"line {n}")

    assert not writer.flush(0)
    stream.may_go_on.set()

    assert writer.flush(WAIT_S)
    writer.put("after")
    assert writer.flush(WAIT_S)
    assert stream.lines == [
        "first", "line 0", "line 1", "line 2", "97 lost", "after",
    ]  # fmt: skip


def test_bytes_are_bounded_too() -> None:
    stream = Stream(blocked=True)
    writer = blocked_writer(stream, max_bytes=30)

    writer.put("x" * 23)
    writer.put("y")
    stream.may_go_on.set()

    assert writer.flush(WAIT_S)
    assert stream.lines == ["first", "x" * 23, "1 lost"]


def test_line_larger_than_the_bound_is_written_alone() -> None:
    stream = Stream()
    writer = LineWriter(stream.write, dropped=COUNT_LOST, max_bytes=1)

    writer.put("large")

    assert writer.flush(WAIT_S)
    assert stream.lines == ["large"]


def test_a_broken_stream_is_no_failure() -> None:
    failures: list[bytes] = []

    def broken(data: bytes) -> None:
        failures.append(data)
        raise BrokenPipeError

    writer = LineWriter(broken, dropped=COUNT_LOST)
    writer.put("x")
    assert writer.flush(WAIT_S)
    writer.put("y")

    assert writer.flush(WAIT_S)
    assert failures == [b"x\n", b"\n1 lost\ny\n"]


def test_line_with_invalid_utf8_is_still_written() -> None:
    stream = Stream()
    writer = LineWriter(stream.write, dropped=COUNT_LOST)

    writer.put("a\udcffb")

    assert writer.flush(WAIT_S)
    assert stream.lines == [r"a\udcffb"]


def test_lines_that_the_stream_refuses_are_counted_and_reported() -> None:
    """Stdout can be a file on a full disk."""
    taken: list[str] = []
    is_full = True

    def write(data: bytes) -> None:
        if is_full:
            raise OSError(ENOSPC, "no space left on device")
        taken.extend(data.decode().split())

    writer = LineWriter(write, dropped="{}_lost".format)
    for line in ("one", "two"):
        writer.put(line)
        assert writer.flush(WAIT_S)
    assert (writer.dropped, writer.is_losing) == (2, True)

    is_full = False
    writer.put("three")
    assert writer.flush(WAIT_S)
    assert taken == ["2_lost", "three"]
    assert (writer.dropped, writer.is_losing) == (2, False)


def test_a_loss_is_reported_without_another_line(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(log_writer, "_TRY_AGAIN_S", 0.01)
    reported = threading.Event()

    def write(data: bytes) -> None:
        if b"first" in data:
            raise OSError(ENOSPC, "no space left on device")
        assert data == b"\n1 lost\n"
        reported.set()

    writer = LineWriter(write, dropped=COUNT_LOST)
    writer.put("first")

    assert reported.wait(WAIT_S)
