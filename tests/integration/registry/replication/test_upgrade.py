"""`/upgrade` and `registry upgrade`, over a real socket."""

import asyncio

from click.testing import CliRunner, Result

from registry.commands.root import root
from tests.support.api.harness import Harness, running

BREAKERS = "log lines about the catalog that survive the death of the leader"


async def upgrade(harness: Harness, *words: str) -> Result:
    """Run `registry upgrade`."""
    env = {"SERVICE_REGISTRY_URL": harness.url}
    return await asyncio.to_thread(
        CliRunner().invoke, root, ["upgrade", *words], env=env
    )


async def test_an_upgrade_in_progress_names_the_old_replicas() -> None:
    async with running() as harness:
        harness.consensus.upgraded("a", "c")
        told = await upgrade(harness, "status")
        early = await upgrade(harness, "finalize")
        answer = await harness.get("/upgrade")
        cluster = await harness.get("/cluster")

    assert told.exit_code == 0
    assert f"the upgrade brings {BREAKERS}" in told.output
    assert "upgrade, or start, these first: b" in told.output
    assert early.exit_code == 3
    assert "b must be upgraded" in early.output
    assert answer.json == {
        "written": 3,
        "agreed": True,
        "understood": {"a": 4, "b": 3, "c": 4},
        "pending": True,
        "waits_for": ["b"],
        "brings": [BREAKERS],
        "read_replicas": {},
    }
    assert cluster.json["written_schema"] == 3


async def test_an_operator_finishes_an_upgrade() -> None:
    async with running() as harness:
        harness.consensus.upgraded("a", "b", "c")
        before = await upgrade(harness, "status")
        ended = await upgrade(harness, "finalize")
        again = await harness.request("POST", "/upgrade/finalize")

    assert "`registry upgrade finalize` completes" in before.output
    assert ended.exit_code == 0
    assert "schema 4 is written" in ended.output
    assert "no upgrade is pending" in ended.output
    assert again.json["pending"] is False


async def test_an_upgrade_waits_for_a_missing_member() -> None:
    async with running() as harness:
        harness.consensus.upgraded("a", "b", "c")
        harness.consensus.lose("c")
        answer = await harness.get("/upgrade")

    assert answer.json["understood"] == {"a": 4, "b": 4, "c": None}
    assert answer.json["waits_for"] == ["c"]
