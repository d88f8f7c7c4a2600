"""`registry locks`, and the wrong lines of `registry lock` and `run --elect`."""

import asyncio
import json
from collections.abc import Iterator

import click
import pytest
from click.testing import CliRunner, Result
from structlog.testing import capture_logs

from registry.commands.arguments import known_names
from registry.commands.connect import locks
from registry.commands.diagnose.why import answer_lines
from registry.commands.root import root
from registry.config.names import unknown_names
from tests.support.api.harness import Harness, running
from tests.support.why_answers import why_answer


@pytest.fixture(autouse=True)
def _no_log() -> Iterator[None]:
    """The replica logs to the same stdout as the commands."""
    with capture_logs():
        yield


async def typed(api: Harness, line: str) -> Result:
    env = {"SERVICE_REGISTRY_URL": api.url}
    return await asyncio.to_thread(
        CliRunner().invoke, root, line.split(), env=env, catch_exceptions=False
    )


async def take(api: Harness, name: str, holder: str = "host7") -> object:
    answer = await api.request("PUT", f"/locks/{name}/id", body={"holder": holder})
    return answer.json["fence"]


async def test_all_pages_are_listed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(locks, "PAGE", 1)
    async with running() as api:
        assert (
            await typed(api, "locks")
        ).stdout == "no lock that you may see is held\n"
        fence = await take(api, "a", "[red]host")
        await take(api, "b")

        header, first, second = (await typed(api, "locks")).stdout.splitlines()
        listed = json.loads((await typed(api, "locks --output json")).stdout)

    assert header.split() == ["lock", "state", "fence", "age", "token", "holder"]
    assert first.split()[:3] == ["a", "held", str(fence)]
    assert (first.split()[-1], second.split()[0]) == ("[red]host", "b")
    assert [one["name"] for one in listed["locks"]] == ["a", "b"]


async def test_a_person_is_told_which_instance_leads() -> None:
    async with running() as api:
        body = {"name": "db", "host": "10.0.0.7", "port": 5432, "service_id": "db-7"}
        await api.request("POST", "/register", body=body)
        await api.request("PUT", "/locks/leader:db/id", body={"service_id": "db-7"})

        assert "leader:db" in (await typed(api, "locks db")).stderr
        assert "leader" not in (await typed(api, "locks other")).stderr
        why = why_answer(**(await api.request("GET", "/why?q=db")).json)
        assert "it is the elected leader" in "".join(answer_lines(why))
        assert "was the leader" in (await typed(api, "drain db-7")).stderr


async def test_a_break_names_the_holder_and_the_delay() -> None:
    async with running() as api:
        fence = await take(api, "job")

        other = await typed(api, "locks job --break --fence 1")
        broken = await typed(api, "locks job --break")
        again = await typed(api, "locks job --break")
        shown = await typed(api, "locks job")

    assert (other.exit_code, broken.exit_code, again.exit_code) == (1, 0, 1)
    assert f"host7, with the fence {fence}" in broken.stdout
    assert "granted again within 15 s" in broken.stdout
    assert shown.stdout.splitlines()[1].split()[:2] == ["job", "delayed"]
    assert "an administrator has broken it" in shown.stderr


async def test_the_delay_after_a_restore_is_noted() -> None:
    async with running() as api:
        api.context.locks.begin_cluster_at(1)

        for line in ("locks", "locks job"):
            assert "the cluster was restored" in (await typed(api, line)).stderr


async def test_names_of_locks_are_completed() -> None:
    async with running() as api:
        for name in ("backup", "night", "nightly"):
            await take(api, name)
        context = click.Context(locks.locks)
        context.params["url"] = api.url

        found = await asyncio.to_thread(
            known_names.lock_names, context, locks.locks.params[0], "night"
        )

    assert found == ["night", "nightly"]


@pytest.mark.parametrize(
    ("line", "advice"),
    [
        ("lock break nightly", "with the --"),
        ("lock -- backup now", "with the --"),
        ("lock nightly ls -d .", "with the --"),
        ("lock job --ttl 5m -- true", "need not cover the work"),
        ("run --name a --port 1 --elect --elect-ttl 300 -- true", "60 s at most"),
        ("lock list", "\n  registry locks\n"),
        ("lock job -n -- true", "registry lock job --wait 0 -- true"),
        ("lock leader:db -- true", "registry run --elect"),
        ("lock a/b -- true", "NAME must"),
        ("locks break job", "registry locks job --break"),
        ("locks --break", "needs the NAME"),
        ("run --name a --port 1 --role-signal HUP -- true", "needs --elect"),
    ],
)
def test_a_wrong_line_gets_advice(line: str, advice: str) -> None:
    done = CliRunner().invoke(root, line.split())

    assert done.exit_code == 2
    assert advice in done.stderr


def test_a_nested_replica_knows_the_variables_of_the_supervisors() -> None:
    names = ("LOCK_NAME", "LOCK_FENCE", "ROLE_FILE")

    assert not [*unknown_names({f"SERVICE_REGISTRY_{name}": "1" for name in names})]
