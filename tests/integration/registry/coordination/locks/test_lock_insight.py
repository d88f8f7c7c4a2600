"""What operators see of locks and elections: states, refusals, metrics and logs."""

from pathlib import Path
from typing import Any

import orjson
from structlog.testing import capture_logs

from registry.state.locks.commands import ExpireLocks
from tests.support.api.crowds import read, run, serving
from tests.support.api.harness import Harness
from tests.support.api.tokens import TOKENS, by, gate_of

LEAD = "/locks/leader:shop"
OPS = by("ops")


async def take(api: Harness, path: str, **body: object) -> Any:
    return (await api.request("PUT", path, body=body, headers=OPS)).json


async def metrics(api: Harness, beginning: str) -> dict[str, float]:
    lines = (await api.get("/metrics", OPS)).body.decode().splitlines()
    pairs = (line.rsplit(" ", 1) for line in lines if line.startswith(beginning))
    return {name.removeprefix(beginning): float(value) for name, value in pairs}


async def test_commands_explain_a_missing_leader_and_dismiss_only_that() -> None:
    async with serving() as api:
        await api.add("shop")
        await take(api, f"{LEAD}/me", service_id="shop-1")
        assert (await run(api, "dismiss", "shop")).exit_code == 1
        assert (await read(api, LEAD))["state"] == "held"
        await api.request("DELETE", f"{LEAD}/me")

        why = (await run(api, "why", "shop")).output
        assert ": 1 listed, no leader\n" in why
        assert "problem: it holds elections, but has no leader\n" in why
        assert "cause: 10.0.0.1:80: lead ended: this instance released it\n" in why
        assert "`registry dismiss shop`" in why
        assert "but 1 service is degraded" in (await run(api, "doctor")).output
        dismissed = await run(api, "dismiss", "shop")
        assert "shop dismissed; it is healthy" in dismissed.stdout
        assert "ended: it holds elections, but has no leader" in dismissed.stderr


async def test_dismissing_a_lost_leader_still_reports_that_none_has_followed() -> None:
    async with serving() as api:
        for number in (1, 2):
            await api.add("shop", number)
        await take(api, f"{LEAD}/me", service_id="shop-1")
        await api.request("DELETE", "/deregister/shop-1?crashed=true")
        await api.request("DELETE", f"{LEAD}/me")

        dismissed = await run(api, "dismiss", "shop")
        assert "remains: it holds elections, but has no leader" in dismissed.stderr
        assert "it is healthy" in (await run(api, "dismiss", "shop")).stdout


async def test_one_dismissal_ends_elections_after_a_failure_that_has_healed() -> None:
    async with serving() as api:
        await api.add("shop")
        await take(api, f"{LEAD}/me", service_id="shop-1")
        for status in ("unhealthy", "healthy"):
            await api.request("POST", "/heartbeat/shop-1", body={"status": status})
        await api.request("DELETE", f"{LEAD}/me")
        assert api.context.catalog.setbacks.last_failure("shop")

        assert "it is healthy" in (await run(api, "dismiss", "shop")).stdout


async def test_routine_refusals_are_only_counted_and_mistakes_are_shown() -> None:
    async with serving(gate=gate_of("ops", "guest")) as api:
        fence = (await take(api, "/locks/job/secret-id"))["fence"]
        with capture_logs() as lines:
            await take(api, "/locks/job/other")
            await take(api, f"{LEAD}/me", service_id="shop-1")
            await api.request("DELETE", "/locks/job/other", headers=OPS)
            assert lines == []
            for sent in (fence + 1, fence):
                await api.request("DELETE", f"/locks/job?fence={sent}", headers=OPS)
            await take(api, "/locks/job/other")
            await take(api, "/locks/job/secret-id", ttl_seconds=999)
            await api.request("PUT", f"{LEAD}/secret-id", headers=by("guest"))

        audited = [line["result"] for line in lines if line["event"] == "Audit"]
        assert audited == ["lock_not_held", "200", "invalid_field", "not_permitted"]
        assert "secret-id" not in str(lines)
        refusals = (await read(api, "/refusals", OPS))["refusals"]
        assert [one["code"] for one in refusals] == ["not_permitted", "invalid_field"]
        why = await run(api, "why", "shop", token=TOKENS["ops"][0])
        assert "requests refused here: 1" in why.output
        counted = await metrics(api, "registry_refusals_total")
        for code in ("lock_held", "lock_delayed", "not_listed"):
            assert counted[f'{{code="{code}"}}'] == 1


async def test_a_waiter_is_no_caller_and_its_wait_is_no_latency() -> None:
    async with serving() as api:
        await api.add("shop")
        await take(api, f"{LEAD}/me", service_id="shop-1")

        await read(api, f"{LEAD}?index={api.context.catalog.index}&wait=10ms")

        timed = await metrics(api, "registry_request_duration_seconds_count")
        assert [key for key in timed if "/locks/" in key and "GET" in key] == []
        assert [key for key in timed if "/locks/" in key] != []
        assert (await read(api, "/services/shop/callers"))["callers"] == []


async def test_each_grant_and_end_is_counted_and_logged_once() -> None:
    async with serving() as api:
        await api.add("shop")
        with capture_logs() as lines:
            fence = (await take(api, f"{LEAD}/me", service_id="shop-1"))["fence"]
            await take(api, f"{LEAD}/me", service_id="shop-1")
            await api.request("POST", f"{LEAD}/me")
            await api.request("DELETE", f"{LEAD}?fence={fence}")
            for name in ("released", "silent", "kept"):
                await take(api, f"/locks/{name}/me", holder="cron")
            await api.request("DELETE", "/locks/released/me")
            renewed_at = api.context.locks.store.sessions["silent"].renewed_at
            now_ms = api.context.clock.wall_ms()
            await api.context.propose(
                ExpireLocks(silent=(("silent", renewed_at),), seen=0, at_ms=now_ms)
            )

        ours = [line for line in lines if line["event"].startswith("Lock ")]
        assert [(line["lock"], line.get("cause")) for line in ours] == [
            ("leader:shop", None), ("leader:shop", "broken"), ("released", None),
            ("silent", None), ("kept", None), ("released", "released"),
            ("silent", "not_renewed"),
        ]  # fmt: skip
        leader = {"holder": "10.0.0.1:80", "service_name": "shop", "fence": fence}
        assert all(line.items() >= leader.items() for line in ours[:2])
        assert await metrics(api, "registry_locks_") == {
            "held": 1,
            "delayed": 1,
            "limit": 20_000,
            "all_delayed": 0,
            "granted_total": 4,
            'ended_total{cause="released"}': 1,
            'ended_total{cause="not_renewed"}': 1,
            'ended_total{cause="not_listed"}': 0,
            'ended_total{cause="broken"}': 1,
        }


async def test_a_restore_says_that_no_lock_is_granted(tmp_path: Path) -> None:
    file, data, words = tmp_path / "file", tmp_path / "data", "grants no lock"
    async with serving() as api:
        await take(api, "/locks/job/me")
        await run(api, "snapshot", "save", str(file))
        told = await run(api, "snapshot", "inspect", str(file), "--output", "json")
        done = await run(api, "snapshot", "restore", str(file), "--data-dir", str(data))
        api.context.locks.begin_cluster_at(1)

        assert orjson.loads(told.stdout)["locks"] == 1
        assert words in told.stderr
        assert words in done.stderr
        assert words in (await run(api, "doctor")).stdout
        shown = await metrics(api, "registry_locks_")
        assert (shown["all_delayed"], shown["delayed"], shown["held"]) == (1, 0, 0)


async def test_a_search_finds_locks_by_name_and_holder_but_not_by_id() -> None:
    async with serving() as api:
        await take(api, "/locks/web-job/me", holder="a")
        await take(api, "/locks/report/me", holder="Web-7")
        await take(api, "/locks/other/web", holder="b")

        found = (await read(api, "/locks?search=WEB"))["locks"]

        assert [one["name"] for one in found] == ["report", "web-job"]
