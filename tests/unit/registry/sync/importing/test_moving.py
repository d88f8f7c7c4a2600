"""`registry import`: which services it copies, keeps and ends, in virtual time."""

import asyncio
import doctest
import json
from email.utils import formatdate
from types import ModuleType

import pytest
from hypothesis import given
from hypothesis import strategies as st

from registry.client import Unavailable
from registry.client.asking.asker import now_s
from registry.client.asking.transport import ReplicaResponse
from registry.sync.importing import earlier, mirror
from registry.sync.importing.adapter import (
    MAX_WAIT_S,
    ImportEvent,
    InstanceList,
    Registrant,
)
from registry.sync.importing.earlier import (
    Earlier,
    EarlierDetails,
    found_in,
    without_replaced,
)
from registry.sync.importing.following import Run
from registry.sync.importing.mirror import RETRY_REFUSED_S, Sightings
from registry.sync.importing.moving import EarlierMirror
from tests.support.fakes.earlier_registry import EarlierRegistry
from tests.support.simulation.virtual import virtually

TTL_S = 30.0
EARLIER, HERE = "http://earlier", "http://here"


class Transport:
    """A transport to both registries: the earlier one, and a small one of ours.

    ``renewed``: the index of each registration's last proof of life here.
    """

    def __init__(self) -> None:
        self.earlier = EarlierRegistry()
        self.renewed: dict[str, int] = {}
        # When heartbeats came here.
        self.beats: list[float] = []
        self.refuses = False
        # The status of all heartbeats here, if they are to fail.
        self.heartbeat_error = 0
        self._index = 0

    async def exchange(
        self, url: str, method: str, path: str, body: object, *, within_s: float
    ) -> ReplicaResponse:
        """See Transport."""
        document: object
        if url == EARLIER:
            if self.earlier.is_silent:
                raise TimeoutError
            status, document = self.earlier.answer(method, path, {})
        else:
            status, document = self._here(method, path.partition("?")[0], body)
        text = json.dumps(document).encode()
        return ReplicaResponse(
            url, status, text, index=self._index, date=formatdate(usegmt=True)
        )

    async def close(self) -> None:
        """See Transport."""

    def prove(self, service_id: str) -> None:
        """Registrant a heartbeat."""
        self._index += 1
        self.renewed[service_id] = self._index

    def _here(self, method: str, path: str, body: object) -> tuple[int, object]:
        if method == "POST" and path == "/register":
            assert isinstance(body, dict)
            if self.refuses:
                return 400, {"code": "invalid_field", "detail": "no", "field": "port"}
            self.prove(str(body["service_id"]))
            return 200, {"service_id": body["service_id"], "status": "registered"}
        service_id = path.rpartition("/")[2]
        if service_id not in self.renewed:
            return 404, {"code": "unknown_service_id"}
        if method == "DELETE":
            del self.renewed[service_id]
            return 200, {}
        if method == "POST" and self.heartbeat_error:
            return self.heartbeat_error, {"code": "no", "detail": "no"}
        if method == "POST":
            self.beats.append(asyncio.get_running_loop().time())
            self.prove(service_id)
        lease = {"ttl_seconds": TTL_S, "renewed_index": self.renewed[service_id]}
        return 200, {"service_name": "web", "status": "healthy", "lease": lease}


def moving(
    transport: Transport, reported: list[ImportEvent], warnings: list[str] | None = None
) -> Run[EarlierDetails]:
    """Return a run between them."""
    source = Earlier(EARLIER, transport)
    warn = ([] if warnings is None else warnings).append
    copies = EarlierMirror(
        source, [HERE], transport, transport, "", reported.extend, warn, now_s
    )
    return Run(source, copies, warn, now_s)


async def look(run: Run[EarlierDetails]) -> None:
    await run.read()
    await run.copy()


async def following(run: Run[EarlierDetails]) -> asyncio.Task[int]:
    """Return the task of a run that has made its first copies."""
    task = asyncio.create_task(run.run(is_followed=True))
    await asyncio.sleep(0.1)
    return task


@pytest.mark.slow
@virtually
async def test_services_are_kept_for_ten_minutes_without_the_other() -> None:
    transport, warnings = Transport(), list[str]()
    transport.earlier.register("web", "10.0.0.1", 80)
    task = await following(moving(transport, [], warnings))
    transport.earlier.is_silent = True
    with pytest.raises(Unavailable, match="10 minutes"):
        await task

    gaps = [
        after - at
        for at, after in zip(transport.beats, transport.beats[1:], strict=False)
    ]
    assert max(gaps) < TTL_S / 2
    assert MAX_WAIT_S - TTL_S < transport.beats[-1] - transport.beats[0] <= MAX_WAIT_S
    assert len(warnings) == 1


@virtually
async def test_service_with_own_heartbeats_is_not_renewed() -> None:
    transport = Transport()
    service_id = transport.earlier.register("web", "10.0.0.1", 80)
    move = moving(transport, [])
    await look(move)
    transport.prove(service_id)
    for _ in range(3):
        await asyncio.sleep(TTL_S)
        await move.copy()

    assert transport.beats == []


@virtually
async def test_refused_service_is_retried_and_reported_once() -> None:
    transport, reported = Transport(), list[ImportEvent]()
    transport.earlier.register("web", "10.0.0.1", 80)
    transport.refuses = True
    move = moving(transport, reported)
    for _ in range(3):
        await look(move)
        await asyncio.sleep(RETRY_REFUSED_S)
    assert (len(reported), move.missing) == (1, 1)
    transport.refuses = False
    await look(move)

    assert [one.result for one in reported] == ["refused", "copied"]
    assert move.missing == 0


@virtually
async def test_service_that_leaves_right_after_the_first_copy_is_ended() -> None:
    transport, reported = Transport(), list[ImportEvent]()
    stays, leaves = (transport.earlier.register("web", "h", port) for port in (1, 2))
    await following(moving(transport, reported))
    await asyncio.sleep(0.5)
    del transport.earlier.registered[leaves]
    await asyncio.sleep(5.0)

    assert list(transport.renewed) == [stays]
    assert reported[-1].result == "left"


@virtually
async def test_refused_renewals_neither_end_the_run_nor_hold_up_new_services() -> None:
    transport, warnings = Transport(), list[str]()
    transport.earlier.register("web", "h", 1)
    transport.heartbeat_error = 403
    task = await following(moving(transport, [], warnings))
    await asyncio.sleep(MAX_WAIT_S + 10)
    late = transport.earlier.register("web", "h", 2)
    await asyncio.sleep(5.0)

    assert late in transport.renewed
    assert warnings == ["this registry: no (no)"]
    task.cancel()
    assert await task == 0


@pytest.mark.parametrize(
    ("fields", "result", "note"),
    [
        ({"checks": [{}]}, "copied", "without its named checks"),
        ({"checks": [{}], "status": "unhealthy"}, "refused", "unhealthy there"),
        ({"health_endpoint": "/?key=(hidden)"}, "copied", "without health_endpoint"),
    ],
)
async def test_loss_of_checks_is_reported(
    fields: dict[str, object], result: str, note: str
) -> None:
    listed = {"id": "a", "host": "h", "port": 80, "status": "healthy"} | fields
    transport, reported = Transport(), list[ImportEvent]()
    source = Earlier(EARLIER, transport)
    copies = EarlierMirror(
        source,
        [HERE],
        transport,
        transport,
        "/health",
        reported.extend,
        pytest.fail,
        now_s,
    )
    await copies.look(
        InstanceList({("a",): found_in("web", [listed], "")["a"]}), InstanceList()
    )

    (event,) = reported
    assert event.result == result
    assert event.note.startswith(note)


def test_service_without_a_port_replaces_no_other() -> None:
    fields, date = {"id": "a", "host": "h", "port": 0}, formatdate(1000, usegmt=True)
    old = found_in("old", [fields], date)["a"]
    new = found_in("new", [fields | {"last_heartbeat": 1000}], date)["a"]

    assert new.details.is_fresh
    assert without_replaced([old, new]) == [old, new]


EVENTS = st.lists(
    st.sampled_from(["join", "leave", "restart", "look", "look", "look"]), max_size=60
)


@pytest.mark.parametrize("module", [earlier, mirror])
def test_examples_in_docstrings_are_true(module: ModuleType) -> None:
    failed, tried = doctest.testmod(module)
    assert (failed, tried > 0) == (0, True)


@given(EVENTS, st.randoms(use_true_random=False))
def test_only_deregistered_services_have_left(events: list[str], random) -> None:  # type: ignore[no-untyped-def]
    """Even if the registry restarts between two lists, or while one is read."""
    sightings, number = Sightings(), 0
    there: set[str] = set()
    deregistered: set[str] = set()
    for event in events:
        if event == "join":
            there.add(f"{(number := number + 1)}")
        elif event == "leave" and there:
            one = random.choice(sorted(there))
            there.remove(one)
            deregistered.add(one)
        elif event == "restart":
            there.clear()
        elif event == "look":
            early = {one for one in there if random.random() < 0.5}
            rest = there - early
            if random.random() < 0.2:
                there.clear()
                rest = set()
            assert set(sightings.add(early | rest)) <= deregistered


def test_restart_while_a_list_is_read_ends_no_service() -> None:
    before = Sightings()  # It restarted before b was read.
    split = Sightings()  # c registered at once, and is listed with a.

    assert [before.add(listed) for listed in ("ab", "ab", "a", "", "")] == [[]] * 5
    assert [split.add(listed) for listed in ("ab", "ac", "c", "c", "c")] == [[]] * 5


def test_departure_is_noticed_in_the_second_list_without_the_service() -> None:
    sightings = Sightings()
    looks = [sightings.add(listed) for listed in ("ab", "ab", "a", "a", "a")]

    assert looks == [[], [], [], ["b"], []]


@pytest.mark.parametrize(
    "fields",
    [
        {"service_id": "a", "last_heartbeat": "2026-01-22T23:54:00.123456789Z"},
        {"serviceId": "a", "status": "Healthy", "lastHeartbeat": 1769126040},
        {"id": "a", "status": "UP", "last_heartbeat": 1769126040123},
        {"service_id": "a", "status": None, "last_heartbeat": "1769126040.5"},
    ],
)
def test_fields_may_be_spelled_as_in_other_languages(fields: dict[str, object]) -> None:
    date = formatdate(1769126050, usegmt=True)
    found = found_in("web", [{"Host": "h", "port": 80, **fields}], date)["a"]

    assert (found.host, found.details.is_healthy, found.details.is_fresh) == (
        "h",
        True,
        True,
    )
    late = formatdate(1769126050 + 3600, usegmt=True)
    assert not found_in("web", [{"host": "h", **fields}], late)["a"].details.is_fresh


def test_entry_whose_address_was_taken_over_is_not_copied() -> None:
    date = "Fri, 18 Dec 2026 05:00:00 GMT"

    def listed(name: str, service_id: str, heard: str) -> Registrant[EarlierDetails]:
        fields = {"service_id": service_id, "host": "10.0.0.1", "port": 80}
        return found_in(name, [fields | {"last_heartbeat": heard}], date)[service_id]

    dead = listed("old", "1", "2026-12-18T04:56:00Z")
    alive = listed("new", "2", "2026-12-18T04:59:30Z")
    beside = listed("both", "3", "2026-12-18T04:59:31Z")
    alone = listed("old", "1", "2026-12-18T04:56:00Z")

    assert without_replaced([dead, alive, beside]) == [alive, beside]
    assert without_replaced([alone]) == [alone]
