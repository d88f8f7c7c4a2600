"""SAP's own framework gets each entry once, also after failures.

It runs with its limits on bodies and batches, basic authentication and CSRF tokens.
"""

import socket
import time
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import Mock

import pytest
from yarl import URL

from registry.telemetry.sinks.backlog import Backlog
from registry.telemetry.sinks.delivery import DEAD_LETTERS_FILE, DeadLetters, Delivery
from registry.telemetry.sinks.entry import LogEntry
from registry.telemetry.sinks.odata import ODataSink
from registry.telemetry.sinks.sink import Destination, Unavailable
from registry.telemetry.sinks.spool import Spool
from tests.support.sinks.cap_server import (
    BY_ACTION,
    BY_BATCH,
    PASSWORD,
    USER,
    CapServer,
    cap_server,
)
from tests.support.sinks.contract import ENTRIES, SinkContract, closing
from tests.support.sinks.fake import log_line

pytestmark = pytest.mark.hana

WITHIN_S = 60.0
SERVICES = (BY_ACTION, BY_BATCH)


@pytest.fixture(scope="module")
def cap(tmp_path_factory: pytest.TempPathFactory) -> Iterator[CapServer]:
    """Run one server for all tests, which use different ids."""
    with cap_server(tmp_path_factory.mktemp("cap") / "project") as running:
        yield running


def sink_for(cap: CapServer, service: str = BY_ACTION) -> ODataSink:
    """Make a sink for this service."""
    return ODataSink(Destination(cap.url(service), USER, PASSWORD))


class ODataContract(SinkContract):
    """The contract, for both ways to write."""

    service: str

    @pytest.fixture(autouse=True)
    def _cap(self, cap: CapServer) -> None:
        self.cap = cap

    def make(self) -> ODataSink:
        """Write into the service."""
        return sink_for(self.cap, self.service)

    def make_lost(self) -> ODataSink:
        """Write into an entity set that does not exist."""
        url = f"{self.cap.root}/odata/v4/{self.service}/Books"
        return ODataSink(Destination(url, USER, PASSWORD))

    def written(self) -> list[LogEntry]:
        """Read the entries of the contract."""
        ids = {entry.event_id for entry in ENTRIES}
        return [e for e in self.cap.entries(self.service) if e.event_id in ids]


class TestByAction(ODataContract):
    """By the action ``ingest``."""

    service = BY_ACTION


class TestByBatch(ODataContract):
    """By a ``$batch`` of PUT."""

    service = BY_BATCH


def deliver(sink: ODataSink, folder: Path, lines: list[bytes]) -> Delivery:
    """Deliver lines like the shipper, with a tenth of its pauses."""
    backlog = Backlog(Spool(folder))
    backlog.store(lines)
    letters = DeadLetters(folder)
    delivery = Delivery(backlog, sink, letters, wall_s=time.time, random=lambda: 0.0)
    until_s = time.monotonic() + WITHIN_S
    with closing(sink):
        while not (now := delivery.step()).is_idle:
            assert time.monotonic() < until_s, delivery.last_error
            time.sleep(now.pause_s / 10)
    backlog.close()
    return delivery


@pytest.mark.parametrize("service", SERVICES)
def test_every_line_arrives_after_connection_failures(
    cap: CapServer, tmp_path: Path, service: str
) -> None:
    cap.faults("before", "after", "500", "forget", "garbage", "429", "503", "after")
    first = 1_000 + 1_000 * SERVICES.index(service)
    numbers = range(first, first + 300)
    delivery = deliver(
        sink_for(cap, service), tmp_path / "spool", [log_line(n) for n in numbers]
    )

    found = [e.seq for e in cap.entries(service) if (e.seq or 0) in numbers]
    assert found == list(numbers)
    assert delivery.retries >= 6


def test_batches_are_multipart_where_json_is_refused(
    cap: CapServer, tmp_path: Path
) -> None:
    first = 9_000
    numbers = range(first, first + 150)
    lines = [log_line(n, "grün 🚀") for n in numbers]
    lines[20] = log_line(first + 20, timestamp="last Tuesday")
    sink = sink_for(cap, BY_BATCH)
    cap.faults("415")
    delivery = deliver(sink, tmp_path / "spool", lines)

    found = [e for e in cap.entries(BY_BATCH) if (e.seq or 0) in numbers]
    assert [e.seq for e in found] == [n for n in numbers if n != first + 20]
    assert {e.message for e in found} == {"grün 🚀"}
    assert delivery.dead == 1


@pytest.mark.parametrize("service", SERVICES)
def test_a_login_page_is_not_a_success(
    cap: CapServer, tmp_path: Path, service: str
) -> None:
    cap.faults("garbage")
    first = 7_000 + 1_000 * SERVICES.index(service)
    numbers = range(first, first + 10)
    deliver(sink_for(cap, service), tmp_path / "spool", [log_line(n) for n in numbers])

    found = [e.seq for e in cap.entries(service) if (e.seq or 0) in numbers]
    assert found == list(numbers)


@pytest.mark.parametrize("service", SERVICES)
def test_batches_respect_the_limits_of_the_server(
    cap: CapServer, tmp_path: Path, service: str
) -> None:
    first = 3_000 + 1_000 * SERVICES.index(service)
    numbers = range(first, first + 400)
    lines = [log_line(n, "x" * (n % 2 * 3_000)) for n in numbers]
    deliver(sink_for(cap, service), tmp_path / "spool", lines)

    found = [e.seq for e in cap.entries(service) if (e.seq or 0) in numbers]
    assert found == list(numbers)


@pytest.mark.parametrize("service", SERVICES)
def test_only_the_refused_row_is_dropped(
    cap: CapServer, tmp_path: Path, service: str
) -> None:
    first = 5_000 + 1_000 * SERVICES.index(service)
    numbers = range(first, first + 40)
    lines = [log_line(n) for n in numbers]
    lines[20] = log_line(first + 20, timestamp="last Tuesday")
    delivery = deliver(sink_for(cap, service), tmp_path / "spool", lines)

    found = [e.seq for e in cap.entries(service) if (e.seq or 0) in numbers]
    assert found == [n for n in numbers if n != first + 20]
    assert delivery.dead == 1
    assert b"last Tuesday" in (tmp_path / "spool" / DEAD_LETTERS_FILE).read_bytes()


def test_a_wrong_password_is_reported_but_not_shown(cap: CapServer) -> None:
    with (
        closing(ODataSink(Destination(cap.url(), USER, "wrong-word"))) as sink,
        pytest.raises(Unavailable, match="wrong user or password") as refusal,
    ):
        sink.check()

    assert refusal.value.needs_operator
    assert "wrong-word" not in repr(refusal.value)


def test_name_under_localhost_needs_no_hosts_file(
    cap: CapServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    system = Mock(side_effect=socket.gaierror(socket.EAI_NONAME, "unknown"))
    monkeypatch.setattr(socket, "getaddrinfo", system)
    url = str(URL(cap.url()).with_host("logs.localhost"))

    with closing(ODataSink(Destination(url, USER, PASSWORD))) as sink:
        sink.check()

    assert system.call_args.args[0] == "logs.localhost"
