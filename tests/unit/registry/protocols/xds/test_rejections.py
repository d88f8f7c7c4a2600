"""Rejections are counted, and cannot flood the log."""

from structlog.testing import capture_logs

from registry.protocols.xds.rejections import MAX_REASON_CHARS, Rejections
from registry.protocols.xds.resources import ResourceType


def test_a_repeat_is_neither_logged_nor_counted() -> None:
    rejections = Rejections()
    with capture_logs() as logs:
        for version in ("1", "1", "2"):
            rejections.note(
                "e", ResourceType.ROUTE, version, "a\nb" + "x" * 9_000, "grpc"
            )

    assert [line["version"] for line in logs] == ["1", "2"]
    assert "\n" not in logs[0]["reason"]
    assert len(logs[0]["reason"]) < MAX_REASON_CHARS + 10
    assert rejections.families()["registry_xds_rejections_total"] == {
        "listener": 0,
        "route": 2,
        "cluster": 0,
        "endpoints": 0,
    }


def test_a_whole_fleet_is_counted_but_not_logged() -> None:
    rejections = Rejections()
    with capture_logs() as logs:
        for number in range(500):
            rejections.note(f"e{number}", ResourceType.CLUSTER, "1", "no", "grpc")

    assert rejections.families()["registry_xds_rejections_total"]["cluster"] == 500
    assert 0 < len(logs) < 500
