"""`registry import`: which services it copies, keeps and ends, in virtual time."""

import asyncio
import doctest
import json
from email.utils import formatdate

import pytest
from hypothesis import given
from hypothesis import strategies as st

from registry.client import Unavailable
from registry.client.asking.transport import ReplicaResponse
from registry.commands.importing import earlier
from registry.commands.importing.earlier import (
    Earlier,
    Found,
    Sightings,
    found_in,
    without_replaced,
)
from registry.commands.importing.moving import (
    PATIENCE_S,
    RETRY_REFUSED_S,
    Arrival,
    Arrivals,
    Move,
)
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
        """Record a heartbeat."""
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
        if method == "POST":
            self.beats.append(asyncio.get_running_loop().time())
            self.prove(service_id)
        lease = {"ttl_seconds": TTL_S, "renewed_index": self.renewed[service_id]}
        return 200, {"service_name": "web", "status": "healthy", "lease": lease}


def moving(transport: Transport, reported: list[Arrival]) -> Move:
    """Return a move between them."""
    arrivals = Arrivals([HERE], transport, health_endpoint="")
    return Move(Earlier(EARLIER, transport), arrivals, reported.extend)


@virtually
async def test_services_are_kept_for_ten_minutes_without_the_other() -> None:
    transport, warnings = Transport(), list[str]()
    transport.earlier.register("web", "10.0.0.1", 80)
    move = moving(transport, [])
    await move.look()
    transport.earlier.is_silent = True
    with pytest.raises(Unavailable, match="10 minutes"):
        await move.follow(warnings.append)

    gaps = [
        after - at
        for at, after in zip(transport.beats, transport.beats[1:], strict=False)
    ]
    assert max(gaps) < TTL_S / 2
    assert PATIENCE_S - TTL_S < transport.beats[-1] - transport.beats[0] <= PATIENCE_S
    assert len(warnings) == 1


@virtually
async def test_service_with_own_heartbeats_is_not_renewed() -> None:
    transport = Transport()
    service_id = transport.earlier.register("web", "10.0.0.1", 80)
    move = moving(transport, [])
    await move.look()
    transport.prove(service_id)
    for _ in range(3):
        await asyncio.sleep(TTL_S)
        await move.renew()

    assert transport.beats == []


@virtually
async def test_refused_service_is_retried_and_reported_once() -> None:
    transport, reported = Transport(), list[Arrival]()
    transport.earlier.register("web", "10.0.0.1", 80)
    transport.refuses = True
    move = moving(transport, reported)
    for _ in range(3):
        await move.look()
        await asyncio.sleep(RETRY_REFUSED_S)
    assert (len(reported), move.refused) == (1, 1)
    transport.refuses = False
    await move.look()

    assert [one.result for one in reported] == ["refused", "copied"]
    assert move.refused == 0


@pytest.mark.parametrize(
    ("status", "result", "note"),
    [
        ("healthy", "copied", "without its named checks"),
        ("unhealthy", "refused", "unhealthy there"),
    ],
)
async def test_loss_of_named_checks_is_reported(
    status: str, result: str, note: str
) -> None:
    listed = {"id": "a", "host": "h", "port": 80, "status": status, "checks": [{}]}
    arrivals = Arrivals([HERE], Transport(), health_endpoint="/health")
    arrival = await arrivals.copy(found_in("web", [listed], "")["a"])

    assert arrival.result == result
    assert arrival.note.startswith(note)


def test_service_without_a_port_replaces_no_other() -> None:
    old, new = (Found(n, n, "h", 0, True, "", n == "new", {}) for n in ("old", "new"))

    assert without_replaced({"old": old, "new": new}) == [old, new]


EVENTS = st.lists(
    st.sampled_from(["join", "leave", "restart", "look", "look", "look"]), max_size=60
)


def test_examples_in_docstrings_are_true() -> None:
    failed, tried = doctest.testmod(earlier)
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

    assert (found.host, found.is_healthy, found.is_fresh) == ("h", True, True)
    late = formatdate(1769126050 + 3600, usegmt=True)
    assert not found_in("web", [{"host": "h", **fields}], late)["a"].is_fresh


def test_entry_whose_address_was_taken_over_is_not_copied() -> None:
    date = "Fri, 18 Dec 2026 05:00:00 GMT"

    def listed(name: str, service_id: str, heard: str) -> dict[str, Found]:
        fields = {"service_id": service_id, "host": "10.0.0.1", "port": 80}
        return found_in(name, [fields | {"last_heartbeat": heard}], date)

    dead = listed("old", "1", "2026-12-18T04:56:00Z")
    alive = listed("new", "2", "2026-12-18T04:59:30Z")
    beside = listed("both", "3", "2026-12-18T04:59:31Z")
    alone = listed("old", "1", "2026-12-18T04:56:00Z")

    assert [one.service_id for one in without_replaced(dead | alive | beside)] == [
        "2",
        "3",
    ]
    assert [one.service_id for one in without_replaced(alone)] == ["1"]
