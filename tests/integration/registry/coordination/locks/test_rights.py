"""Which tokens hold and see which locks, and what the logs tell of them."""

import asyncio
from pathlib import Path

import pytest
from click.testing import CliRunner
from structlog.testing import capture_logs

from registry.commands.root import root
from registry.http.access import token_file
from tests.integration.registry.coordination.locks.asking import (
    delete,
    renew,
    state,
    take,
    told,
    waiting,
)
from tests.support.api.harness import running
from tests.support.api.key_tokens import entry, gate_with
from tests.support.api.tokens import bearer

pytestmark = pytest.mark.usefixtures("token_kind")

FILE = (
    entry("ops", admin=True)
    + entry("fabio", discover=["*"])
    + entry("jobs", lock=["job", "batch-*"])
    + entry("any", lock=["*"])
    + entry("db", register=["db", "job"])
    + entry("caller", discover=["db", "job"])
)
OPS, FABIO, JOBS, ANY, DB, CALLER = map(
    bearer, ("ops", "fabio", "jobs", "any", "db", "caller")
)


async def test_locks_and_elections_need_different_rights() -> None:
    async with running(gate=gate_with(FILE)) as api:
        await api.add("db", headers=DB)
        lead = {"service_id": "db-1"}
        by_lock = told(await take(api, "leader:db/a", ANY, **lead))
        by_register = told(await take(api, "job/a", DB))
        beside = told(await take(api, "other/a", JOBS))

        assert 'needs register = ["db"]' in by_lock
        assert 'for the lock job: it needs lock = ["job"]' in by_register
        assert 'needs lock = ["job", "batch-*", "other"]' in beside
        assert (await take(api, "leader:db/a", DB, **lead)).json["client"] == "db"
        assert (await take(api, "batch-1/a", JOBS)).json["client"] == "jobs"
        assert (await api.get("/access", JOBS)).json["lock"] == ["job", "batch-*"]


async def test_a_token_sees_only_its_locks() -> None:
    names = ["batch-1", "job", "leader:db", "other"]
    async with running(gate=gate_with(FILE)) as api:
        await api.add("db", headers=OPS)
        for name in names:
            terms = {"service_id": "db-1"} if ":" in name else {}
            await take(api, f"{name}/secret-id", OPS, **terms)
        for by, seen in (
            (FABIO, names),
            (JOBS, ["batch-1", "job"]),
            (ANY, ["batch-1", "job", "other"]),
            (DB, ["leader:db"]),
            (CALLER, ["leader:db"]),
        ):
            page = await api.get(f"/locks?limit={len(seen)}", by)
            assert [n for n in names if f'"{n}"'.encode() in page.body] == seen
            assert b"next" not in page.body
            assert b"secret-id" not in page.body
            each = {n: (await api.get(f"/locks/{n}", by)).status for n in names}
            assert each == {n: 200 if n in seen else 403 for n in names}


async def test_a_waiter_that_has_lost_its_right_learns_nothing() -> None:
    async with running(gate=gate_with(FILE)) as api:
        await take(api, "job/a", OPS)
        read = await waiting(api, "/locks/job", JOBS)
        api.context.gate.renew(token_file.read(FILE.replace('"job",', "")))
        await delete(api, "job/a", OPS)

        assert (await read).code == "not_permitted"


async def test_a_lock_belongs_to_the_name_of_its_token() -> None:
    newer = entry("newer", lock=["job"]).replace('"newer"', '"jobs"')
    async with running(gate=gate_with(FILE + newer)) as api:
        await take(api, "job/a", JOBS)

        assert (await take(api, "job/a", ANY)).code == "lock_held"
        for send in (renew, delete):
            assert "with the token 'jobs'" in told(await send(api, "job/a", ANY))
            assert "token" not in told(await send(api, "job/b", ANY))
        assert (await renew(api, "job/a", bearer("newer"))).status == 200


async def test_only_an_administrator_breaks_a_lock() -> None:
    async with running(gate=gate_with(FILE)) as api:
        grant = f"job?fence={(await take(api, 'job/a', JOBS)).json['fence']}"
        assert "needs admin = true" in told(await delete(api, grant, JOBS))
        assert "add your id to the path" in told(await delete(api, "job", JOBS))
        assert (await delete(api, grant, OPS)).json["state"] == "delayed"


async def test_without_tokens_any_machine_holds_locks_but_no_foreign_page() -> None:
    remote, page = {"X-Forwarded-For": "10.0.0.7"}, {"Origin": "https://a.invalid"}
    async with running() as api:
        grant = f"job?fence={(await take(api, 'job/a', remote)).json['fence']}"
        assert (await delete(api, grant, remote)).code == "local_only"
        for send in (take, renew, delete):
            assert (await send(api, "job/a", page)).code == "sent_by_page"
        assert (await delete(api, grant, page)).code == "sent_by_page"
        assert await state(api, "job") == "held"


async def test_a_rate_limit_counts_a_wait_once() -> None:
    gate = gate_with(FILE + entry("slow", lock=["job"], per_second=0.001))
    async with running(gate=gate) as api:
        await take(api, "job/a", JOBS)
        read = await waiting(api, "/locks/job", bearer("slow"))
        await delete(api, "job/a", JOBS)

        assert (await read).json["state"] == "free"
        assert (await take(api, "job/b", bearer("slow"))).code == "too_many_requests"


async def test_logs_have_changes_of_locks_but_no_waiters_and_no_ids() -> None:
    async with running(gate=gate_with(FILE)) as api:
        with capture_logs() as lines:
            first = (await take(api, "job/secret-1", JOBS)).json["fence"]
            await take(api, "job/secret-2", ANY)
            await take(api, "leader:db/secret-3", DB, service_id="db-1")
            await renew(api, "job/secret-1", JOBS)
            await delete(api, "job/secret-1", JOBS)
            second = (await take(api, "job/secret-2", ANY)).json["fence"]
            await delete(api, f"job?fence={second}", OPS)
            await take(api, "job/secret-1", JOBS)
            await take(api, "job/secret-4", DB)
        refusals = (await api.get("/refusals", OPS)).json["refusals"]

    assert [
        (
            n["who"],
            n["request"].split()[0],
            n["of_lock"],
            n.get("of_fence"),
            n["result"],
        )
        for n in lines
        if n["event"] == "Audit"
    ] == [
        ("jobs", "PUT", "job", str(first), "200"),
        ("jobs", "DELETE", "job", None, "200"),
        ("any", "PUT", "job", str(second), "200"),
        ("ops", "DELETE", "job", str(second), "200"),
        ("db", "PUT", "job", None, "not_permitted"),
    ]
    assert [each["code"] for each in refusals] == ["not_permitted"]  # type: ignore[attr-defined]
    assert "secret" not in str(lines) + str(refusals)


@pytest.mark.parametrize("token_kind", ["file"], indirect=True)
async def test_locks_do_not_change_who_takes_snapshots(tmp_path: Path) -> None:
    file = tmp_path / "backup.snap"
    async with running(gate=gate_with(FILE)) as api:
        await api.add("db", headers=DB)
        await take(api, "job/a", JOBS, holder="report on host-7")
        env = {"SERVICE_REGISTRY_URL": api.url, "SERVICE_REGISTRY_TOKEN": "fabio"}
        saved, restored = [
            await asyncio.to_thread(
                CliRunner().invoke, root, ["snapshot", *words, str(file)], env=env
            )
            for words in (["save"], ["restore", f"--data-dir={tmp_path / 'new'}"])
        ]
        access = (await api.get("/access/snapshot", FABIO)).json

    assert (saved.exit_code, restored.exit_code) == (0, 0), restored.output
    assert "key" not in saved.stderr
    assert b"report on host-7" in file.read_bytes()
    assert (access["readers"], access["keys_left_out"]) == ("discover", 0)
