"""What the cluster tells, as log lines."""

from structlog.testing import capture_logs

from registry.node.replica import ERRORS, WARNINGS, report
from tests.support.pages import TOP


def test_problems_that_need_an_operator_are_warnings() -> None:
    with capture_logs() as lines:
        report("disk low", {})
        report("disk no longer low", {})

    assert [line["log_level"] for line in lines] == ["warning", "info"]


def test_the_cluster_reports_these_problems() -> None:
    sources = [file.read_text() for file in (TOP / "cluster").rglob("*.py")]

    for event in WARNINGS | ERRORS:
        assert any(f'"{event}"' in source for source in sources)
