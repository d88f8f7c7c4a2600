"""The doctor and `why` name the clients of Consul that keep doing something wrong."""

from typing import Any

import pytest
from msgspec import to_builtins

from registry.commands.diagnose.why import merged_lines
from registry.diagnosis.client_troubles import (
    ENDED_BY_OTHER,
    KEPT,
    NOT_OFFERED,
    ClientTroubles,
    trouble_of,
)
from registry.state.catalog.rules import SchemaOf
from registry.wire.advice import ADVICE
from registry.wire.explanations import ClientTrouble, Why
from tests.integration.registry.protocols.consul.writing.machines import (
    A,
    B,
    C,
    Consul,
    needs_addresses,
)
from tests.support.api.crowds import read, run, serving
from tests.support.api.tokens import TOKENS, by, gate_of
from tests.support.why_answers import why_answer

pytestmark = needs_addresses
SETTING = "SERVICE_REGISTRY_CONSUL_AGENT_PER_MACHINE=true"


async def clean_up_in_turns(consul: Consul) -> None:
    await consul.register(A, ID="a")
    await consul.register(B, ID="b", Name="db")
    await consul.ok("agent/service/deregister/b", at=A)
    await consul.ok("agent/service/deregister/a", at=B)


async def clean_up_one_sided(consul: Consul) -> None:
    for _ in range(3):
        await consul.register(A)
        await consul.ok("agent/service/deregister/web", at=B)


async def deregister_first(consul: Consul) -> None:
    for machine in (A, B, C):
        await consul.put("agent/service/deregister/web", at=machine)
        await consul.register(machine)


async def take_the_id_back(consul: Consul) -> None:
    for machine in (A, B, A, B):
        await consul.register(machine)


@pytest.mark.slow
@pytest.mark.parametrize(
    "fight", [clean_up_in_turns, clean_up_one_sided, deregister_first, take_the_id_back]
)
async def test_machines_that_end_each_others_services_are_named(fight: Any) -> None:
    async with serving() as api:
        await fight(Consul(api))

        for words in (("doctor",), ("why", "web"), ("why", B)):
            result = await run(api, *words)
            assert result.output.count(f"{B} ended web of {A}") == 1, result.output
            assert (SETTING in result.output, result.exit_code) == (True, 0)


async def test_an_operator_and_a_service_that_moves_are_not_named() -> None:
    async with serving() as api:
        consul = Consul(api)
        for number in range(5):
            await consul.register(A, ID=f"web-{number}")
            await consul.ok(f"agent/service/deregister/web-{number}", at=C)
        for machine in (A, B, C):
            await consul.register(machine, Name="db")

        for words in (("doctor",), ("why", "web")):
            assert SETTING not in (await run(api, *words)).output


async def test_why_names_no_service_that_the_token_may_not_discover() -> None:
    async with serving(gate=gate_of("ops", "guest")) as api:
        consul, ops = Consul(api), by("ops")
        for name, owner, other in (("cafe", A, B), ("secret", B, A)):
            await consul.register(owner, ops, Name=name)
            await consul.ok(f"agent/service/deregister/{name}", at=other, headers=ops)

        assert "secret" in str(await read(api, "/why?q=cafe", ops))
        assert "secret" not in str(await read(api, "/why?q=cafe", by("guest")))


def test_the_counts_of_all_replicas_are_judged_together() -> None:
    def answer(client: str, owner: str) -> Why:
        trouble = ClientTrouble(ENDED_BY_OTHER, client, "web", "web", owner, 1)
        return why_answer(client_troubles=[to_builtins(trouble)])

    (line,) = merged_lines(
        {"a": why_answer(), "b": answer(B, A), "c": answer(C, B)}, {}
    )

    assert SETTING in line


@pytest.mark.parametrize(
    "why",
    [{"schema": SchemaOf.keys - 1}, {"gate": gate_of("ops")}],
    ids=["upgrade", "rights"],
)
async def test_the_doctor_names_clients_that_keep_writing_keys_or_sessions(
    why: Any,
) -> None:
    async with serving(**why) as api:
        consul = Consul(api)
        writes = [("session/create", B), ("kv/a/b", A), ("event/fire/x", B)] * 3
        for path, at in [*writes, ("kv/a", C)]:
            answer = await consul.put(path, at=at)
            assert (answer.status, len(answer.body) < 80) == (400, True)
            lacks_token = "gate" in why and not path.startswith("event")
            start = b"No token" if lacks_token else b"This registry has no "
            assert answer.body.startswith(start)

        output = (await run(api, "doctor", token=TOKENS["ops"][0])).output
        clients = f"{A} (key-value store), {B} (sessions)"
        assert f"refused: {clients}\n    try: {ADVICE['keys_refused']}\n" in output
        assert f"lacks: {B} (user events)\n" in output
        assert (await read(api, "/refusals", by("ops")))["refusals"] == []


def test_each_kind_of_trouble_has_its_own_bound_and_time() -> None:
    troubles = ClientTroubles()
    troubles.note(trouble_of(ENDED_BY_OTHER, A, "web", "web", B), 0.0)
    for number in range(2 * KEPT):
        troubles.note(trouble_of(NOT_OFFERED, str(number), "sessions"), 0.0)

    assert len(troubles.recent(1.0)) == KEPT + 1
    assert [len(troubles.recent(at_s)) for at_s in (600, 3600)] == [1, 0]
