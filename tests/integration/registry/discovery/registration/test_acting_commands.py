"""`registry drain`, `undrain` and `deregister` on an address, and what they warn of."""

import asyncio
import json
from collections.abc import Iterator

import pytest
from click.testing import CliRunner, Result
from structlog.testing import capture_logs

from registry.commands.root import root
from registry.http.access import token_file
from registry.http.access.gate import Gate
from registry.http.access.grants import Permission
from tests.support.api.harness import Harness, running

WEB = {"name": "web", "host": "10.0.0.1", "port": 80, "service_id": "web-1"}
SHOP = {**WEB, "name": "shop", "service_id": "shop-1"}


@pytest.fixture(autouse=True)
def _no_log() -> Iterator[None]:
    """The replica logs to the same stdout as the commands."""
    with capture_logs():
        yield


async def run(harness: Harness, *words: str, token: str = "") -> Result:
    env = {"SERVICE_REGISTRY_URL": harness.url, "SERVICE_REGISTRY_TOKEN": token}
    return await asyncio.to_thread(CliRunner().invoke, root, words, env=env)


async def statuses(harness: Harness, service: str = "web") -> list[object]:
    answer = await harness.get(f"/services/{service}?status=all")
    return [one["status"] for one in answer.json["instances"]]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("host", "typed"),
    [
        ("10.0.0.1", "10.0.0.1:80"),
        ("Web-1.example", "web-1.EXAMPLE:80"),
        ("::1", "[0:0:0:0:0:0:0:1]:80"),
        ("10.0.0.1", "http://10.0.0.1:80/health"),
    ],
)
async def test_an_address_stands_for_the_instance_in_any_spelling(
    host: str, typed: str
) -> None:
    async with running() as harness:
        await harness.register({**WEB, "host": host})
        drained = await run(harness, "drain", typed, "--reason", "new\ndisk\udcff")
        during = await statuses(harness)
        undrained = await run(harness, "undrain", typed)
        after = await statuses(harness)
        ended = await run(harness, "deregister", typed)
        left = await statuses(harness)

    assert drained.stdout.startswith("web-1 (web at ")
    assert [drained.exit_code, undrained.exit_code, ended.exit_code] == [0, 0, 0]
    assert (during, after, left) == (["draining"], ["healthy"], [])


async def test_an_id_wins_over_an_address() -> None:
    async with running() as harness:
        await harness.register({**WEB, "service_id": "10.0.0.1:81"})
        await harness.register({**SHOP, "port": 81})
        result = await run(harness, "drain", "10.0.0.1:81")
        both = await run(harness, "drain", "10.0.0.1:81", "--all")
        found = await statuses(harness), await statuses(harness, "shop")

    assert result.stdout == "10.0.0.1:81 drained\n"
    assert both.exit_code == 1
    assert "also the id of a registration" in both.stderr
    assert found == (["draining"], ["healthy"])


async def test_nothing_happens_if_an_address_has_several_meanings() -> None:
    async with running() as harness:
        await harness.register(WEB)
        await harness.register(SHOP)
        refused = [
            await run(harness, verb, "10.0.0.1:80") for verb in ("drain", "deregister")
        ]
        as_json = await run(harness, "drain", "10.0.0.1:80", "--output", "json")
        before = await statuses(harness), await statuses(harness, "shop")
        every = await run(harness, "drain", "10.0.0.1:80", "--all")
        after = await statuses(harness), await statuses(harness, "shop")

    assert [one.exit_code for one in refused] == [1, 1]
    for one in refused:
        assert "web-1 (web at 10.0.0.1:80): healthy" in one.stderr
        assert "shop-1 (shop at 10.0.0.1:80): healthy" in one.stderr
        assert "--all" in one.stderr
    found = json.loads(as_json.stderr)["found"]
    assert {one["service_id"] for one in found} == {"web-1", "shop-1"}
    assert before == (["healthy"], ["healthy"])
    assert every.exit_code == 0
    assert after == (["draining"], ["draining"])


async def test_one_of_several_registrations_of_an_instance_is_not_ended_by_chance() -> (
    None
):
    async with running() as harness:
        await harness.register(WEB)
        await harness.register({**WEB, "service_id": "web-2"})
        refused = await run(harness, "deregister", "10.0.0.1:80")
        drained = await run(harness, "drain", "10.0.0.1:80")  # It is one instance.
        known = [await harness.get(f"/instances/web-{n}") for n in (1, 2)]
        every = await run(
            harness, "deregister", "10.0.0.1:80", "--all", "--output", "json"
        )

    assert refused.exit_code == 1
    assert "web-1 (" in refused.stderr
    assert "web-2 (" in refused.stderr
    assert drained.exit_code == 0
    assert [one.json["status"] for one in known] == ["draining", "draining"]
    said = json.loads(every.stdout)
    assert [one["service_id"] for one in said["registrations"]] == ["web-1", "web-2"]


async def test_drain_ends_by_the_address_of_what_has_gone() -> None:
    async with running() as harness:
        await harness.register(WEB)
        await harness.register({**SHOP, "service_id": "former"})
        await run(harness, "drain", "web-1")
        await run(harness, "deregister", "former")
        await run(harness, "deregister", "web-1")
        both = await run(harness, "undrain", "10.0.0.1:80")
        await harness.register({**SHOP, "port": 81, "service_id": "s-1"})
        await run(harness, "drain", "s-1")
        await run(harness, "deregister", "s-1")
        one = await run(harness, "undrain", "10.0.0.1:81")
        await harness.register({**SHOP, "port": 81, "service_id": "s-2"})
        back = await statuses(harness, "shop")

    assert both.exit_code == 1
    assert "web-1 (web at 10.0.0.1:80): gone" in both.stderr
    assert one.exit_code == 0
    assert back == ["healthy"]


async def test_undrain_looks_only_at_what_is_drained() -> None:
    async with running() as harness:
        await harness.register(WEB)
        await harness.register(SHOP)
        nothing = await run(harness, "undrain", "10.0.0.1:80", "--output", "json")
        await run(harness, "drain", "web-1")
        one = await run(harness, "undrain", "10.0.0.1:80")

    assert nothing.exit_code == 1
    assert json.loads(nothing.stderr)["code"] == "not_drained"
    assert one.stdout == "web-1 (web at 10.0.0.1:80) undrained\n"


@pytest.mark.parametrize(
    ("words", "code", "text"),
    [
        (("drain", "10.0.0.1"), 1, "for a host, use --host"),
        (("drain", "10.0.0.9:80"), 1, "nothing is registered at this address"),
        (("deregister", "::1:80"), 1, "in brackets, such as [::1]:80"),
        (("deregister", "host:shop:80"), 1, "no registration has the id host:shop:80"),
        (("drain", "web-1", "--all"), 2, "--all is for a HOST:PORT"),
        (("drain", "--host", "10.0.0.1", "--all"), 2, "already means every instance"),
    ],
)
async def test_what_names_nothing_is_explained(
    words: tuple[str, ...], code: int, text: str
) -> None:
    async with running() as harness:
        await harness.register(WEB)
        result = await run(harness, *words)
        left = await statuses(harness)

    assert (result.exit_code, left) == (code, ["healthy"])
    assert text in result.stderr


async def test_the_last_healthy_instance_is_not_lost_unnoticed() -> None:
    async with running() as harness:
        await harness.register(WEB)
        await harness.register({**WEB, "port": 81, "service_id": "web-2"})
        first = await run(harness, "drain", "web-1")
        last = await run(harness, "drain", "web-2")
        as_json = await run(harness, "drain", "web-2", "--output", "json")
        await harness.request(
            "POST", "/heartbeat/web-2", body={"status": "unhealthy", "reason": "full"}
        )
        undrained = await run(harness, "undrain", "web-2")
        await run(harness, "deregister", "web-1")
        ended = await run(harness, "deregister", "web-2")

    assert (first.stdout, first.stderr) == ("web-1 drained\n", "")
    assert last.exit_code == 0
    assert last.stderr == (
        "registry: web has no healthy instance now: calls to it fail."
        " `registry undrain web-2` ends the drain\n"
    )
    assert json.loads(as_json.stdout) == {
        "service_id": "web-2",
        "status": "draining",
        "none_healthy": ["web"],
    }
    assert "`registry why web` says why" in undrained.stderr
    assert "`registry register web 10.0.0.1 81 --id web-2`" in ended.stderr


async def test_the_command_that_takes_it_back_goes_to_the_same_registry() -> None:
    async with running() as harness:
        await harness.register(WEB)
        url = harness.url
        drained = await run(harness, "drain", "web-1", "--url", url)
        ended = await run(harness, "deregister", "web-1", "--url", url)

    assert f"`registry undrain web-1 --url {url}`" in drained.stderr
    assert f" --id web-1 --url {url}`" in ended.stderr


async def test_services_that_a_host_leaves_without_instances_are_named() -> None:
    async with running() as harness:
        for n in range(7):
            await harness.register({"name": f"s{n}", "host": "10.0.0.1", "port": n + 1})
        await harness.register({"name": "s0", "host": "10.0.0.2", "port": 1})
        drained = await run(harness, "drain", "--host", "10.0.0.1")
        undrained = await run(
            harness, "undrain", "--host", "10.0.0.1", "--output", "json"
        )

    assert drained.stdout == "10.0.0.1: 7 instances drained\n"
    assert drained.stderr == (
        "registry: s1, s2, s3, s4, s5 and 1 more have no healthy instance now: calls to"
        " them fail. `registry undrain --host 10.0.0.1` ends the drain\n"
    )
    assert undrained.stderr == ""
    assert json.loads(undrained.stdout)["none_healthy"] == []


async def test_holder_of_one_service_acts_on_its_own_instances_by_address() -> None:
    own, writer = token_file.mint(), token_file.mint()
    rights = {Permission.REGISTER: ["web"], Permission.DISCOVER: ["web"]}
    entries = (
        token_file.entry("own", rights, admin=False) % own[1],
        token_file.entry("writer", {Permission.REGISTER: ["web"]}, admin=False)
        % writer[1],
        token_file.entry("ops", {}, admin=True) % (ops := token_file.mint())[1],
    )
    async with running(gate=Gate(token_file.read("".join(entries)))) as harness:
        for body in (WEB, SHOP, {**SHOP, "port": 81}):
            await harness.request(
                "POST",
                "/register",
                body=body,
                headers={"Authorization": f"Bearer {ops[0]}"},
            )
        done = await run(harness, "drain", "10.0.0.1:80", token=own[0])
        foreign = await run(harness, "drain", "10.0.0.1:81", token=own[0])
        blind = await run(harness, "undrain", "web-1", token=writer[0])

    assert done.stdout == "web-1 (web at 10.0.0.1:80) drained\n"
    assert "web has no healthy instance now" in done.stderr
    assert foreign.exit_code == 1
    assert "that you may look up" in foreign.stderr
    assert "shop" not in foreign.output
    assert blind.exit_code == 0
    assert "it is unknown if the service of web-1 has a healthy" in blind.stderr
