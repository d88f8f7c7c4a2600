"""A token cannot disturb another service by a name or an id, nor learn of a hidden one.

The services ``a`` and ``b`` have a token each. Whatever ``a`` sends, ``b`` must get the
answers that it gets when it is alone.
"""

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from random import Random
from typing import Any, NamedTuple

import orjson
import pytest

from registry.discovery.registration.registrar import RegistrationDefaults
from registry.http.access import token_file
from registry.http.access.gate import Gate
from registry.http.access.grants import Permission
from registry.model import ServiceId
from registry.protocols.consul.frontend import ConsulFrontend
from registry.protocols.consul.writing.ids import Client, private_id
from registry.protocols.eureka.frontend import EurekaFrontend
from registry.protocols.scope import Scope
from tests.support.api.eureka import instance_body
from tests.support.api.harness import LOOPBACK, Answer, Harness
from tests.support.api.http_bytes import get
from tests.support.api.protocols import running_protocol
from tests.support.examples import examples
from tests.support.oracles import catalog_invariants
from tests.support.until import STEP_DEADLINE_S

pytestmark = pytest.mark.usefixtures("token_kind")

HERE, THERE, ELSEWHERE = "10.0.0.1", "10.0.0.2", "10.0.0.3"
PERMISSIONS = {
    "a": {Permission.REGISTER: ["a"], Permission.DISCOVER: ["*"]},
    "b": {Permission.REGISTER: ["b"], Permission.DISCOVER: ["*"]},
    "narrow": {Permission.REGISTER: ["a"], Permission.DISCOVER: ["a"]},
    "ops": {},
}
TOKENS = {name: token_file.mint() for name in PERMISSIONS}


class Step(NamedTuple):
    token: str
    method: str
    path: str
    body: Any = None
    machine: str = HERE


def consul(token: str, path: str, body: object = None, at: str = HERE) -> Step:
    return Step(token, "PUT", f"/v1/{path}", body, at)


def on_agent(name: str, at: str = HERE, check: str | None = "alive") -> Step:
    checks = [] if check is None else [{"TTL": "10s", "CheckID": check}]
    body = {"Name": name, "ID": "x", "Port": 80, "Checks": checks}
    return consul(name, "agent/service/register", body, at)


def on_node(name: str) -> Step:
    service = {"Service": name, "ID": "x", "Port": 81}
    check = {"CheckID": "alive", "ServiceID": "x", "Status": "passing"}
    body = {"Node": "n", "Address": HERE, "Service": service, "Check": check}
    return consul(name, "catalog/register", body)


def eureka(name: str, method: str = "POST", more: str = "") -> Step:
    path = f"/eureka/apps/{name.upper()}"
    if method == "POST":
        return Step(name, method, path, instance_body(name.upper(), instanceId="e"))
    return Step(name, method, f"{path}/e{more}")


def own_api(service_id: str, name: str = "a", token: str = "") -> Step:
    body = {"name": name, "host": HERE, "port": 80, "service_id": service_id}
    return Step(token or name, "POST", "/register", body)


def agent_life(name: str, at: str = HERE) -> list[Step]:
    added = {"Name": "more", "ServiceID": "x", "TTL": "10s"}
    return [
        on_agent(name, at),
        consul(name, "agent/check/pass/alive", at=at),
        consul(name, "agent/check/register", added, at),
        consul(name, "agent/check/deregister/more", at=at),
        consul(name, "agent/service/maintenance/x?enable=true", at=at),
        consul(name, "agent/service/maintenance/x?enable=false", at=at),
        consul(name, "agent/service/deregister/x", at=at),
        consul(name, "agent/check/pass/alive", at=at),
    ]


def node_life(name: str) -> list[Step]:
    removals = ({"CheckID": "alive"}, {"ServiceID": "x"}, {})
    ends = [consul(name, "catalog/deregister", {"Node": "n", **r}) for r in removals]
    return [on_node(name), ends[0], ends[1], on_node(name), ends[2]]


def eureka_life(name: str) -> list[Step]:
    return [
        eureka(name),
        eureka(name, "PUT"),
        eureka(name, "PUT", "/metadata?k=v"),
        eureka(name, "PUT", "/status?value=OUT_OF_SERVICE"),
        eureka(name, "DELETE", "/status"),
        eureka(name, "DELETE"),
        eureka(name, "PUT"),
    ]


@asynccontextmanager
async def replica() -> AsyncIterator[Harness]:
    entries = [
        token_file.entry(name, rights, admin=not rights) % TOKENS[name][1]
        for name, rights in PERMISSIONS.items()
    ]
    gate = Gate(token_file.read("".join(entries)))
    settings = RegistrationDefaults(300.0, exclusive=True)
    async with running_protocol(
        ConsulFrontend, EurekaFrontend, gate=gate, settings=settings
    ) as api:
        yield api


async def send(api: Harness, step: Step) -> Answer:
    headers = {
        "Authorization": f"Bearer {TOKENS[step.token][0]}",
        "X-Forwarded-For": step.machine,
        "Accept": "application/json",
    }
    return await api.request(step.method, step.path, body=step.body, headers=headers)


async def seen_by_b(steps: Sequence[Step]) -> list[object]:
    """Return the answer to each of b's requests, and b's list after it."""
    seen: list[object] = []
    async with replica() as api:
        catalog = api.cases.machine.catalog
        for step in steps:
            if step.token == "b":
                answer = await send(api, step)
                view = catalog.service("b")
                listed = [
                    (
                        i.registration.host,
                        i.registration.port,
                        i.status,
                        i.registrations,
                    )
                    for i in (view.instances if view else ())
                ]
                seen.append((step, answer.status, answer.body, sorted(listed)))
            else:
                await send(api, step)
        catalog_invariants.check(api.cases.machine.state)
    return seen


async def assert_undisturbed(steps: Sequence[Step]) -> None:
    alone = [step for step in steps if step.token == "b"]
    assert await seen_by_b(steps) == await seen_by_b(alone)


def around(life: list[Step], *of_a: Step) -> list[Step]:
    """Let a send its requests before each of b's."""
    return [step for own in life for step in (*of_a, own)]


def reading(path: str) -> list[Step]:
    reads = [Step("b", "GET", f"/v1/agent/{path}", machine=m) for m in (HERE, THERE)]
    return [on_agent("b"), on_agent("a"), on_agent("a", THERE), *reads]


PRIVATE = private_id("x", Client(origin=HERE))
OTHER_ID = consul(
    "a",
    "agent/service/register",
    {"Name": "a", "ID": "y", "Check": {"TTL": "10s", "CheckID": "alive"}},
)
CASES = {
    "check id": around(agent_life("b"), OTHER_ID),
    "service id": around(agent_life("b"), on_agent("a")),
    "service id, b first": [on_agent("b"), *around(agent_life("b"), on_agent("a"))],
    "ids of our own API": around(agent_life("b"), own_api("x"), own_api(PRIVATE)),
    "b moves": around(
        [on_agent("b", THERE, None), on_agent("b", ELSEWHERE, None)], on_agent("a")
    ),
    "an operator of b": [
        on_agent("a", ELSEWHERE),
        on_agent("b"),
        *agent_life("b", THERE)[1:],
    ],
    "a's tombstone and origin": [
        on_agent("a", THERE),
        consul("a", "agent/service/deregister/x", at=THERE),
        on_agent("b"),
        *agent_life("b", THERE)[1:],
    ],
    "node": around(node_life("b"), on_node("a")),
    "eureka, by our own API": around(eureka_life("b"), own_api("b~e")),
    "agent/services": reading("services?filter=Service==b"),
    "agent/checks": reading("checks?filter=ServiceName==b"),
    "agent/service": [
        on_agent("a", THERE),
        on_agent("b"),
        Step("b", "GET", "/v1/agent/service/x", machine=THERE),
        Step("b", "GET", "/v1/agent/health/service/id/x?format=text", machine=THERE),
        consul("b", "agent/service/deregister/x"),
        Step("b", "GET", "/v1/agent/service/x"),
    ],
}


@pytest.mark.slow
@pytest.mark.parametrize("case", CASES)
async def test_another_token_changes_nothing_for_a_service(case: str) -> None:
    await assert_undisturbed(CASES[case])


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(examples(12)))
async def test_random_requests_of_another_token_change_nothing(seed: int) -> None:
    machines = (HERE, THERE, ELSEWHERE)
    choices = [
        step
        for name in "ab"
        for step in (
            *[step for at in machines for step in agent_life(name, at)],
            *[on_agent(name, at, check) for at in machines for check in ("", None)],
            *[consul(name, "agent/check/pass/service:x", at=at) for at in machines],
            *node_life(name),
            *eureka_life(name),
            consul(name, "catalog/deregister", {"Node": HERE, "ServiceID": "x"}),
        )
    ]
    clients = [Client(node="n"), *map(Client, machines)]
    for taken in ("x", "b~e", *[private_id("x", client) for client in clients]):
        choices += [own_api(taken), Step("a", "DELETE", f"/deregister/{taken}")]
    random = Random(seed)
    await assert_undisturbed(random.sample(choices, len(choices)))


async def test_a_service_is_found_after_the_other_has_left_and_a_restart() -> None:
    async with replica() as api:
        machine, taken = api.cases.machine, []
        of_b = Scope(machine.catalog, "b".__eq__)
        for wanted in 3 * [("x", PRIVATE), ("b~e",)]:  # All that a can foresee.
            taken.append(of_b.id_for(*map(ServiceId, wanted)))
            await send(api, own_api(taken[-1]))
        for step in (on_agent("b"), eureka("b")):
            assert (await send(api, step)).status < 300
        for service_id in taken:
            await send(api, Step("a", "DELETE", f"/deregister/{service_id}"))
        for _ in machine.restore(iter(list(machine.snapshot()))):
            pass

        for step in (on_agent("b"), eureka("b"), eureka("b", "PUT")):
            assert (await send(api, step)).status < 300
        assert machine.catalog.registrations == 2
        # An operator needs no derived id.
        for step in (agent_life("b", THERE)[-2], eureka("b", "DELETE")):
            assert (await send(api, step._replace(token="ops"))).status == 200
        assert machine.catalog.registrations == 0


async def test_eureka_shows_a_token_its_own_instance_of_an_id() -> None:
    async with replica() as api:
        for step in (eureka("b"), eureka("a")):
            await send(api, step)
        answer = await send(api, Step("b", "GET", "/eureka/instances/e"))

        assert orjson.loads(answer.body)["instance"]["app"] == "B"


async def test_no_answer_names_a_service_that_the_token_may_not_discover() -> None:
    by_id = (
        ("POST", "/heartbeat/h"),
        ("DELETE", "/deregister/h"),
        ("POST", "/instances/h/drain"),
        ("POST", "/instances/h/undrain"),
        ("GET", "/instances/h"),
        ("GET", "/why?q=h"),
    )
    # The hidden service takes the address of a, and the cause of a's end names it.
    causes = ("/instances/x", "/services/a/history", "/history?service=a", "/why?q=a")
    async with replica() as api:
        await send(api, own_api("x"))
        await send(api, own_api("h", "hidden", token="ops"))
        for status, step in (
            *[(403, Step("narrow", *request)) for request in by_id],
            (403, own_api("h", token="narrow")),
            *[(200, Step("narrow", "GET", path)) for path in causes],
        ):
            narrow = await send(api, step)
            assert (step, narrow.status) == (step, status)
            assert b"hidden" not in narrow.body, step
            assert b"hidden" in (await send(api, step._replace(token="a"))).body, step


async def test_no_event_names_a_hidden_service() -> None:
    async with replica() as api:
        await send(api, own_api("x"))
        reader, writer = await asyncio.open_connection(LOOPBACK, api.port)
        writer.write(
            get("/events?service=a", f"Authorization: Bearer {TOKENS['narrow'][0]}")
        )
        async with asyncio.timeout(STEP_DEADLINE_S):
            await reader.readuntil(b'"service_id":"x"')
            await send(api, own_api("h", "hidden", token="ops"))
            await reader.readuntil(b" belongs to ")
            rest = await reader.readline()
        writer.close()

    assert rest.startswith(b"another service")


async def test_an_id_of_a_hidden_service_does_not_block_why() -> None:
    async with replica() as api:
        await send(api, own_api("a", "b"))

        assert (await send(api, Step("narrow", "GET", "/why?q=a"))).status == 200
