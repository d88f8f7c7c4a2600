"""A refused login is tried once, also by the next process."""

import stat
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path

import pytest

from registry.telemetry.sinks.entry import LogEntry, read
from registry.telemetry.sinks.login import REFUSED_FILE, LoginGuard, RefusedLogin
from registry.telemetry.sinks.sink import Destination, LoginRefused, Unavailable
from tests.support.sinks.fake import FakeSink, log_line

OLD = Destination("hdbsql://h", "LOGGER", "old-secret")
NEW = replace(OLD, password="new-secret")
ENTRIES = [read(log_line(1))]


class Database:
    """Takes one password, and counts the logins that it refused."""

    def __init__(self, password: str) -> None:
        self.password = password
        self.refused = 0
        self.fault: Unavailable | None = None

    def sink(self, target: Destination) -> FakeSink:
        """Make a sink that logs in for each batch."""

        def log_in(entries: Sequence[LogEntry]) -> Unavailable | None:
            if self.fault is None and target.password != self.password:
                self.refused += 1
                return LoginRefused("authentication failed")
            return self.fault

        found = FakeSink()
        found.fault = log_in
        return found


def guard(
    database: Database, folder: Path, current: Callable[[], Destination]
) -> LoginGuard:
    """Make the sink of one process."""
    return LoginGuard(database.sink, current, RefusedLogin(folder))


def test_a_refused_login_is_tried_once_by_all_processes(tmp_path: Path) -> None:
    database = Database(NEW.password)
    for _ in range(3):
        sink = guard(database, tmp_path / "spool", lambda: OLD)
        for _ in range(3):
            with pytest.raises(LoginRefused, match="does not try this login again"):
                sink.send(ENTRIES)

    assert database.refused == 1
    file = tmp_path / "spool" / REFUSED_FILE
    assert stat.S_IMODE(file.stat().st_mode) == 0o600
    assert OLD.password.encode() not in file.read_bytes()


def test_another_password_is_tried_at_once(tmp_path: Path) -> None:
    database, targets = Database(NEW.password), [OLD]
    sink = guard(database, tmp_path, lambda: targets[-1])
    with pytest.raises(LoginRefused):
        sink.send(ENTRIES)
    targets.append(NEW)
    sink.send(ENTRIES)
    database.password = "a third"

    with pytest.raises(LoginRefused):
        sink.send(ENTRIES)
    with pytest.raises(LoginRefused):
        sink.send(ENTRIES)
    assert database.refused == 2


def test_an_unlocked_account_is_tried_again_when_it_is_allowed(tmp_path: Path) -> None:
    database = Database("locked")
    sink = guard(database, tmp_path, lambda: OLD)
    with pytest.raises(LoginRefused):
        sink.send(ENTRIES)
    database.password = OLD.password
    with pytest.raises(LoginRefused):
        sink.send(ENTRIES)

    RefusedLogin(tmp_path).forget()
    sink.send(ENTRIES)


def test_other_failures_are_tried_again(tmp_path: Path) -> None:
    database = Database(OLD.password)
    database.fault = Unavailable("nothing listens there")
    sink = guard(database, tmp_path, lambda: OLD)
    with pytest.raises(Unavailable):
        sink.send(ENTRIES)
    database.fault = None
    sink.send(ENTRIES)


def test_a_refusal_is_remembered_although_the_disk_is_unusable(tmp_path: Path) -> None:
    (tmp_path / "spool").write_text("a file")
    database = Database(NEW.password)
    sink = guard(database, tmp_path / "spool", lambda: OLD)
    for _ in range(3):
        with pytest.raises(LoginRefused):
            sink.send(ENTRIES)

    assert database.refused == 1
