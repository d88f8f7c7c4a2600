"""What our own API, client and commands make of instances of other protocols."""

import asyncio
from typing import Any

import msgspec
import pytest
from click.testing import CliRunner

from registry.commands.diagnose.why import answer_lines
from registry.commands.root import root
from registry.model import (
    CheckState,
    NamedCheck,
)
from registry.wire.explanations import Living, Why
from registry.wire.instances import NamedCheck as ShownCheck
from registry.wire.instances import Service
from tests.support.api.harness import Harness, running
from tests.support.api.named_checks import ALIVE, ID, _soon, register, report
from tests.support.why_answers import why_answer

PAGE = NamedCheck(
    id="page",
    path="http://10.0.0.1/up?key=s3cret",
    method="POST",
    headers=(("Authorization", "s3cret"),),
    body="s3cret",
)
PATHS = ("/services/shop", "/services/shop?status=all", "/instances/shop-1")


async def _first_event(harness: Harness) -> bytes:
    reader, writer = await asyncio.open_connection("127.0.0.1", harness.port)
    writer.write(b"GET /events?service=shop HTTP/1.1\r\nHost: localhost\r\n\r\n")
    await reader.readuntil(b"event: instance\ndata: ")
    event = await reader.readline()
    writer.close()
    return event


async def _command(harness: Harness, *words: str) -> str:
    result = await asyncio.to_thread(
        CliRunner().invoke, root, [*words, "--url", harness.url]
    )
    assert result.exit_code == 0, result.output
    return result.output


async def test_answers_show_the_results_and_nothing_of_the_request() -> None:
    async with running() as harness:
        await register(harness, checks=(ALIVE, PAGE), annotations=(("k", "s3cret"),))
        await report(harness, CheckState.WARNING, "slow")
        bodies = [(await harness.get(path)).body for path in (*PATHS, "/why?q=shop")]
        event = await _first_event(harness)

    decode = msgspec.json.decode
    shown = [
        decode(bodies[0], type=Service).instances[0].checks,
        decode(bodies[1], type=Service).instances[0].checks,
        decode(bodies[2], type=Living).checks,
        decode(bodies[3], type=Why).instances[0].checks,
        msgspec.convert(decode(event)["checks"], list[ShownCheck]),
    ]
    for checks in shown:
        assert checks is not msgspec.UNSET
        assert [(c.id, c.name, c.kind, c.state, c.output) for c in checks] == [
            ("alive", "Alive", "reported", "warning", "slow"),
            ("page", "", "http", "passing", ""),
        ]
    assert b"s3cret" not in b"".join((*bodies, event))


async def test_older_registration_at_an_address_shows_its_own_checks() -> None:
    async with running() as harness:
        await register(harness)
        await register(harness, service_id="shop-2", checks=())
        older: Any = (await harness.get("/instances/shop-1")).json
        newer = (await harness.get("/instances/shop-2")).json

    assert [check["output"] for check in older["checks"]] == ["no report yet"]
    assert "checks" not in newer


@pytest.mark.parametrize("whom", ["instances/shop-1", "hosts/10.0.0.1"])
async def test_maintenance_is_shown_as_a_drain_and_ended_as_one(whom: str) -> None:
    async with running() as harness:
        await register(harness, checks=())
        await harness.cases.registrar.set_maintenance(
            ID, is_on=True, reason="new disk", deadline_s=_soon(harness)
        )
        before: Any = (await harness.get("/instances/shop-1")).json
        await harness.request("POST", f"/{whom}/undrain")
        after = (await harness.get("/instances/shop-1")).json

    assert before["drain"]["reason"] == "new disk"
    assert (after["status"], after["drain"]) == ("healthy", None)


@pytest.mark.parametrize("plain", [False, True])
@pytest.mark.parametrize(
    "more",
    [
        {"annotations": [["k", "v"]]},
        {"expected": 7},
        {
            "check": {
                "kind": "http",
                "id": "x",
                "method": "PUT",
                "headers": [["a", "b"]],
            }
        },
    ],
)
async def test_register_takes_none_of_the_fields_of_other_protocols(
    more: dict[str, object], plain: bool
) -> None:
    async with running(plain=plain) as harness:
        body = {"name": "shop", "host": "10.0.0.1", "port": 80, "service_id": ID}
        answer = await harness.register(body | more)
        stored = harness.cases.machine.catalog.registration(ID)

    assert answer.status == 200
    assert stored is not None
    assert (stored.checks, stored.annotations) == ((), ())
    assert not isinstance(stored.check, NamedCheck)


async def test_instance_without_a_port_is_listed_picked_and_ended() -> None:
    async with running() as harness:
        await register(harness, port=0, checks=())
        picked = await harness.get("/route/shop")
        targets = await harness.get("/sd/prometheus")
        listed = await _command(harness, "services", "shop")
        ended = await _command(harness, "deregister", "10.0.0.1:0")

    assert b'"port":0' in picked.body
    assert b'"targets":["10.0.0.1:0"]' in targets.body
    assert "10.0.0.1:0" in listed
    assert "when its service registers again" in ended


async def test_output_of_a_check_cannot_steer_the_terminal() -> None:
    async with running() as harness:
        await register(harness)
        await report(harness, CheckState.FAILING, "\x1b[2J[red]full\nforged")
        history = await _command(harness, "history", "shop")
        # The command `why` would also ask the members that the fake cluster names.
        answer = why_answer(**(await harness.get("/why?q=shop")).json)
        why = "".join(answer_lines(answer))

    for text in (history, why):
        assert "[2J[red]full forged" in text
        assert "\x1b" not in text
