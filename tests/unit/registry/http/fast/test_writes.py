"""Writes on the fast path go together, and each gets its own answer."""

import asyncio

import orjson
import pytest

from bench.fakes.clock import FakeClock
from registry.errors import NoLeader, UpgradePending
from registry.http.connections.request_queue import SHARES, Priority
from registry.http.connections.turn_queue import Share
from registry.http.fast.fast_path import FastPath
from registry.http.guard import Guard
from registry.protocols.consul.frontend import ConsulFrontend
from registry.protocols.native.frontend import NativeFrontend
from registry.replication.command_groups import MAX_IN_GROUP
from tests.support.api.http_bytes import request
from tests.support.api.surface import context_of
from tests.support.api.use_cases import DENIED_HOST, UseCases

ONE_BY_ONE = {**SHARES, Priority.REGISTRATION: Share(1, 1, 60.0)}


class Client:
    """Stands for a connection with one write."""

    def __init__(self, writes, target=b"/register", peer="10.0.0.7", **body):
        self.transport, self.remote, self.pace = self, peer, None
        self.user = None
        self.received = asyncio.get_running_loop().create_future()
        sent = {"name": "web", "host": "10.0.0.1", "port": 80} | body
        data = orjson.dumps(body if b"/v1/" in target else sent)
        method = "PUT" if b"/v1/" in target else "POST"
        data = request(method, target.decode(), body=data * (b"register" in target))
        sent = writes.parser.parse(data)
        assert writes.takes(sent)
        writes.begin(sent, self)

    def answer(self, sent, data):
        self.received.set_result(data)

    def close(self):
        self.transport = None

    def belong_to(self, user):
        self.user = user

    def has_given_up(self, since_s):
        return self.transport is None

    async def told(self):
        """Return the status, the index and the body."""
        head, _, body = (await self.received).partition(b"\r\n\r\n")
        assert b"Content-Length: %d\r\n" % len(body) in head
        index = head.partition(b"X-Registry-Index: ")[2].partition(b"\r")[0]
        return int(head.split()[1]), int(index or 0), orjson.loads(body)


def _writes(cases, **how):
    context = context_of(cases, **how)
    mounts = [make(context).mount() for make in (NativeFrontend, ConsulFrontend)]
    return FastPath(context, mounts, Guard(context))


async def _turns():
    for _ in range(10):
        await asyncio.sleep(0)


async def test_registrations_of_one_turn_share_an_entry_but_not_their_answers():
    cases = UseCases()
    writes = _writes(cases)
    await Client(writes, service_id="taken", name="db", port=5432).told()
    clients = [
        Client(writes, service_id="a", port=1),
        Client(writes, port="eighty"),
        Client(writes, service_id="taken", port=2),
        Client(writes, host=DENIED_HOST, health_endpoint="/health"),
        Client(writes, service_id="a-longer-id", port=3),
        Client(writes, service_id="b", port=4, ttl_second=5),
    ]
    told = [await client.told() for client in clients]

    assert [status for status, _, _ in told] == [200, 400, 409, 400, 200, 200]
    made = [(index, body["service_id"]) for _, index, body in told if index]
    assert made == [(2, "a"), (2, "a-longer-id"), (2, "b")]
    assert [n for n, (_, _, body) in enumerate(told) if "warnings" in body] == [5]
    assert cases.machine.catalog.counts("web") == (3, 3)


@pytest.mark.parametrize(
    ("count", "text_chars", "entries"), [(MAX_IN_GROUP + 1, 1, 2), (9, 500, 3)]
)
async def test_a_group_is_bounded_by_number_and_bytes(count, text_chars, entries):
    writes = _writes(UseCases())
    metadata = {f"key-{n}": "x" * text_chars for n in range(15)}
    clients = [Client(writes, port=1 + n, metadata=metadata) for n in range(count)]
    told = [await client.told() for client in clients]

    assert {status for status, _, _ in told} == {200}
    assert len({index for _, index, _ in told}) == entries


@pytest.mark.parametrize(("fields", "entries"), [({}, 1), ({"ignored": "x" * 1024}, 2)])
async def test_only_small_bodies_use_less_than_a_start_of_the_turn(fields, entries):
    share = Share(16, 1, 5.0, small_costs=SHARES[Priority.REGISTRATION].small_costs)
    writes = _writes(UseCases(), shares={**SHARES, Priority.REGISTRATION: share})
    # A group takes the commands of two turns.
    count = 4 * share.starts
    clients = [Client(writes, port=1 + n, **fields) for n in range(count)]

    assert len({(await client.told())[1] for client in clients}) == entries


async def test_a_registration_that_needs_an_upgrade_is_refused_alone():
    cases = UseCases()
    propose_all = cases.consensus.propose_all

    async def of_schema_1(commands, withdrawn, *, deadline_s, schema):
        if schema > 1:
            raise UpgradePending("not yet")
        return await propose_all(commands, withdrawn, deadline_s=deadline_s)

    cases.consensus.propose_all = of_schema_1
    writes = _writes(cases)
    clients = [Client(writes, check={"kind": "tcp"}), Client(writes, port=81)]

    assert [(await c.told())[2].get("code") for c in clients] == [
        "upgrade_pending",
        None,
    ]


async def test_a_registration_whose_client_has_given_up_is_not_made():
    cases = UseCases()
    writes = _writes(cases)
    cases.consensus.hold()
    left, stays = Client(writes, service_id="left"), Client(writes, service_id="stays")
    await _turns()
    left.close()
    cases.consensus.release()

    assert (await stays.told())[2]["service_id"] == "stays"
    assert (await left.told())[2]["code"] == "client_gone"
    assert cases.machine.catalog.registration("left") is None


async def test_each_unknown_outcome_names_its_own_id():
    cases = UseCases()
    writes = _writes(cases)
    cases.consensus.loses_answers = True
    clients = [Client(writes, service_id="mine"), Client(writes, port=81)]
    named, chosen = [(await client.told())[2] for client in clients]

    assert "service_id mine " in named["detail"]
    assert "mine" not in chosen["detail"]
    assert (named["retry_safe"], chosen["retry_safe"]) == (True, False)


async def test_a_defect_on_one_connection_leaves_the_others_their_answers():
    writes = _writes(UseCases())
    broken, other = Client(writes), Client(writes, port=81)
    broken.received.cancel()  # So its ``answer`` raises.

    assert (await other.told())[0] == 200
    assert broken.transport is None


@pytest.mark.parametrize("refuses", [None, NoLeader])
async def test_heartbeats_of_one_renew_get_their_own_answers(refuses):
    cases = UseCases(gathers=True)
    writes = _writes(cases)
    await Client(writes, service_id="a").told()
    cases.consensus.refuses = refuses
    clients = [Client(writes, b"/heartbeat/" + one) for one in (b"a", b"nobody", b"a")]
    statuses = [(await client.told())[0] for client in clients]

    assert statuses == ([503] * 3 if refuses else [200, 404, 200])
    assert len(cases.consensus.proposed) == 2


async def test_the_deadline_of_a_registration_begins_after_the_queue():
    clock = FakeClock()
    cases = UseCases(clock=clock)
    writes = _writes(cases, shares={**SHARES, Priority.REGISTRATION: Share(1, 4, 60.0)})
    first, *_, last = (Client(writes) for _ in range(5))
    for _ in range(3):  # Until the first one is proposed.
        await asyncio.sleep(0)
    clock.advance(30.0)
    cases.consensus.has_leader = False
    await _turns()
    assert not last.received.done()
    await cases.consensus.elect()

    assert [(await client.told())[0] for client in (first, last)] == [200, 200]


async def test_an_address_without_a_machine_gets_a_warning():
    writes = _writes(UseCases(clock=FakeClock()))
    far, near = (
        Client(writes, peer=p, host="0.0.0.0") for p in ("10.0.0.7", "127.0.0.1")
    )

    status, _, body = await far.told()
    assert status == 200
    assert body["warnings"][0].endswith("instance, such as 10.0.0.7")
    assert b'"warnings":["host 0.0.0.0 means' in await near.received


async def test_registrations_of_different_protocols_share_an_entry():
    cases = UseCases()
    writes = _writes(cases)
    ours = Client(writes, checks=[{"id": "up", "kind": "reported"}])
    consuls = Client(writes, b"/v1/agent/service/register", Name="db", Port=1)

    assert (await ours.told())[:2] == (200, 1)
    assert (await consuls.received).startswith(b"HTTP/1.1 200 ")
    assert cases.machine.catalog.service_index("db") == 1
