"""What a service says of itself in a heartbeat."""

import orjson
import pytest

from registry.discovery.registration.registrar import StatusReport
from registry.model import Status
from registry.protocols.native.messages import heartbeat, orders


@pytest.mark.parametrize("body", [b"", b"  ", b"{}", b"null", b'{"status": null}'])
def test_a_heartbeat_need_not_report_anything(body: bytes) -> None:
    assert heartbeat.status_report(body) is None


def test_a_report_has_a_status_and_a_note() -> None:
    report = heartbeat.status_report(b'{"status": "unhealthy", "note": "full"}')

    assert report is not None
    assert (report.status, report.note) == (Status.UNHEALTHY, "full")


@pytest.mark.parametrize(
    "body",
    [
        b'{"status": "draining"}',
        b'{"status": 1}',
        b'{"status": {}}',
        b"[]",
        b"{",
        b"UP",
        b"\xff",
    ],
)
def test_a_heartbeat_counts_whatever_its_body_is(body: bytes) -> None:
    noted: list[str] = []

    assert heartbeat.status_report(body, noted.append) is None
    assert len(noted) == 1


@pytest.mark.parametrize(
    ("status", "meant"),
    [("UP", Status.HEALTHY), ("passing", Status.HEALTHY), ("DOWN", Status.UNHEALTHY)],
)
def test_a_status_may_be_in_the_words_of_others(status: str, meant: Status) -> None:
    report = heartbeat.status_report(orjson.dumps({"Status": status, "note": 7}))

    assert report == StatusReport(meant)


@pytest.mark.parametrize(
    ("written", "kept"),
    [
        ("在庫\u3000停止 👩\u200d💻", "在庫\u3000停止 👩\u200d💻"),
        ("new\r\ndisk\n", "new  disk"),
        ("x\u202ey\x1b", r"x\u202ey\x1b"),
    ],
)
def test_remarks_may_be_in_any_language_and_hide_nothing(
    written: str, kept: str
) -> None:
    report = heartbeat.status_report(orjson.dumps({"status": "DOWN", "note": written}))
    drain = orders.drain(orjson.dumps({"reason": written}))

    assert report is not None
    assert (report.note.strip(), drain.reason) == (kept, kept)


def test_a_long_note_is_cut() -> None:
    body = orjson.dumps({"status": "unhealthy", "note": "a\n" * 999})
    report = heartbeat.status_report(body)

    assert report is not None
    assert report.note == "a " * 128
