"""`registry status`: the summary and the table, and the live view of `--watch`."""

import io

import pytest
from rich.console import Console

from registry.commands.asking.all_replicas import sums
from registry.commands.asking.answer import JsonAnswer
from registry.commands.diagnose.status import (
    REQUESTS,
    WRITES,
    Moment,
    age,
    member_row,
    summary_lines,
)
from registry.commands.failures import CommandFailed
from registry.commands.printing.output import plain
from registry.commands.printing.tables import styled
from registry.wire.cluster import Cluster
from registry.wire.reading import read
from tests.support.fakes.cluster_documents import CUT_OFF, cluster, members

CLUSTER = {
    "node_id": "b", "role": "follower", "term": 3, "leader": "a", "index": 42,
    "cluster_id": "c1", "epoch": 1, "caught_up": True, "contact_age_ms": 12,
    "degraded": ["disk_low"],
    "members": [
        {"node_id": "a", "http": "http://h1:8100", "connected": True, "index": 43,
         "lag": 0, "contact_age_ms": 12},
        {"node_id": "b", "http": "", "connected": False, "index": None,
         "lag": None, "contact_age_ms": None},
    ],
}  # fmt: skip
ONE_DOWN = cluster({"a": members(c=CUT_OFF), "b": members(c=CUT_OFF), "c": "refused"})


def member_rows(body: object) -> list[tuple[object, ...]]:
    told = JsonAnswer(200, body).read(Cluster)
    return [member_row(member, told) for member in told.members]


def test_summary_names_leader_term_and_problems() -> None:
    text = "\n".join(summary_lines(read(CLUSTER, Cluster)))

    assert "term 3, leader a, index 42" in text
    assert "degraded: disk_low" in text


def test_member_rows_have_dashes_for_missing_values() -> None:
    first, second = member_rows(CLUSTER)

    assert first == ("a", "leader", "http://h1:8100", True, 43, 0, "< 1 s ago")
    assert [plain(v) for v in second] == ["b", "follower", "-", "no", "-", "-", "-"]


def test_disconnected_member_has_no_role_and_no_lag() -> None:
    gone = {"node_id": "c", "http": "http://h3:8100", "connected": False,
            "index": 40, "lag": 3, "contact_age_ms": 32_900}  # fmt: skip
    lost_leader = {"node_id": "a", "connected": False, "lag": 0}

    rows = member_rows(CLUSTER | {"members": [gone, lost_leader]})

    assert rows[0] == ("c", None, "http://h3:8100", False, 40, None, "32 s ago")
    assert rows[1][:2] == ("a", None)
    assert styled(plain(rows[0][3])).style == "red"


def test_ages_have_one_unit() -> None:
    ages = [0, 999, 1_000, 119_000, 120_000, 7_200_000, 200_000_000]

    assert [age(ms) for ms in ages] == [
        "< 1 s ago", "< 1 s ago", "1 s ago", "119 s ago", "2 min ago", "2 h ago",
        "2 d ago",
    ]  # fmt: skip
    odd: list[object] = [None, "x", True, []]
    assert [age(value) for value in odd] == [None] * 4


@pytest.mark.parametrize("body", [None, [], "x", {"members": [5]}, {"members": 5}])
def test_answer_of_another_program_gives_no_traceback(body: object) -> None:
    with pytest.raises(CommandFailed, match="service registry"):
        member_rows(body)


def moment(at_s: float, before: Moment | None = None, **requests: float) -> Moment:
    """Return three replicas that had answered so many requests."""
    metrics = {n: {REQUESTS: count, WRITES: 1.0} for n, count in requests.items()}
    return Moment(at_s, cluster({}), metrics, before)


def screen_text(now: Moment) -> str:
    """Return the screen as text."""
    out = io.StringIO()
    Console(width=100, file=out).print(now.screen(100, 24))
    return out.getvalue()


def test_rates_are_differences_over_time_and_unknown_after_a_restart() -> None:
    before = moment(1.0, a=100, b=50, c=900)
    now = moment(3.0, before, a=300, b=50, c=10)

    assert [row["requests/s"] for row in now.rows()] == [100, 0, None]
    assert [row["requests/s"] for row in before.rows()] == [None] * 3


def test_screen_shows_the_leader_and_the_doctors_findings() -> None:
    assert "a leads in term 3, 3 of 3 replicas answer" in screen_text(moment(1.0))
    text = screen_text(Moment(1.0, ONE_DOWN))

    assert "2 of 3 replicas answer" in text
    assert "- c does not answer at http://c:8100: refused" in text


def test_screen_without_any_answer() -> None:
    text = screen_text(Moment(1.0, cluster(dict.fromkeys("abc", "refused"))))

    assert "none of 3 replicas answers here, so the leader is unknown" in text
    assert "quorum" not in text


def test_in_a_pipe_each_replica_is_a_line() -> None:
    lines = [line.split(" ", 1)[1] for line in Moment(1.0, ONE_DOWN).lines()]

    assert lines[0] == "a leader index=9 lag=0 sync_p99=2.0ms disk_free=16.0GiB"
    assert lines[2] == "c no_answer"


def test_metrics_are_summed_over_their_labels() -> None:
    text = '# HELP a x\na{b="1 2"} 1.0\na{b="c"} 2.5\na_total 9.0\nb 4.0\n'

    assert sums(text, frozenset(("a", "b", "c"))) == {"a": 3.5, "b": 4.0}
