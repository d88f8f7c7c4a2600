"""`registry purge` removes a leak, and nothing that is in use or not permitted."""

import json
from typing import Any
from unittest import mock

import pytest

from tests.support.api.crowds import read, run, serving
from tests.support.api.harness import Harness
from tests.support.api.key_store import gate_with, put, session
from tests.support.api.noted_callers import note_callers
from tests.support.api.tokens import TOKENS, by

pytestmark = pytest.mark.slow


async def purge(api: Harness, line: str, token: str = "") -> Any:
    result = await run(api, "purge", *line.split(), "--output", "json", token=token)
    assert result.exit_code == 0, result.output
    return json.loads(result.stdout)


async def test_registrations_go_in_rounds_but_live_ones_only_by_force() -> None:
    async with serving() as api:
        for name in (*(f"job-{n}" for n in range(70)), "job-api", "jobs"):
            await api.add(name)
        await api.request("POST", "/heartbeat/job-api-1")
        await api.request("PUT", "/services/job-7/expectation", body={"instances": 1})
        services = api.context.catalog.instances.services

        preview = await run(api, "purge", "services", "job-*", "--dry-run")
        unasked = await run(api, "purge", "services", "job-*")
        assert "'job-*': 70 (job-0 at 10.0.0.1:80, " in preview.stdout
        assert "in use: 1 (job-api at 10.0.0.1:80)" in preview.stdout
        assert (unasked.exit_code, len(services)) == (2, 72)

        with mock.patch("registry.protocols.native.endpoints.purge.ROUND_S", 0):
            assert (await purge(api, "services job-* --yes"))["removed"] == 70
        assert set(services) == {"job-api", "jobs"}
        assert (await read(api, "/services/job-7/state"))["health"] != "down"

        await purge(api, "services job-api --yes --force")
        assert set(services) == {"jobs"}


async def test_a_called_service_keeps_what_could_not_show_that_it_is_alive() -> None:
    async with serving() as api:
        for name in ("job-db", "job-1"):
            await api.add(name, 1, ttl_seconds=0)
            await api.add(name, 2, ttl_seconds=3_000)
        await note_callers(api, [("shop", "job-db")])

        assert (await purge(api, "services job-* --yes"))["removed"] == 2
        with mock.patch("registry.protocols.native.endpoints.purge.NEW_MS", -1):
            assert (await purge(api, "services job-* --yes"))["removed"] == 1
        assert list(api.context.catalog.instances.leases) == ["job-db-1"]


async def test_machines_go_unless_they_have_instances() -> None:
    async with serving() as api:
        for n in range(3):
            body = {"Node": f"pod-{n}", "Address": f"10.0.0.{n}"}
            await api.request("PUT", "/v1/catalog/register", body=body)
        await api.add("shop")

        done = await purge(api, "machines pod-* --yes")

        assert (done["removed"], done["in_use"]["examples"]) == (2, ["pod-1"])
        left = await read(api, "/machines")
        assert [machine["name"] for machine in left["machines"]] == ["pod-1"]


async def test_a_service_that_is_down_is_dismissed_with_its_purge() -> None:
    async with serving() as api:
        await api.add("job", 1), await api.add("job", 2)
        await api.request("POST", "/heartbeat/job-1", body={"status": "unhealthy"})
        await api.request("POST", "/heartbeat/job-2", body={"status": "unhealthy"})
        await api.request("DELETE", "/deregister/job-1?crashed=boom")
        await api.add("other")
        await api.request("DELETE", "/deregister/other-1?crashed=boom")
        await api.add("other", status="starting")

        await purge(api, "services job --yes --force")
        await purge(api, "services other --yes --force")

        assert not api.context.catalog.outages.down


async def test_only_what_the_preview_has_seen_is_removed() -> None:
    async with serving() as api:
        await put(api, "tmp/1", "tmp/billing")
        await session(api, "tmp/2")
        preview = await read(api, "/purge/keys?match=tmp/*")
        await put(api, "tmp/3")

        query = f"match=tmp/*&numbered&index={preview['index']}"
        done = await api.request("POST", f"/purge/keys?{query}")

        assert preview["unnumbered"] == {"count": 1, "examples": ["tmp/billing"]}
        assert done.json == {"removed": 1, "more": False}
        assert set(api.context.keys.store.pairs) == {"tmp/billing", "tmp/2", "tmp/3"}


async def test_chosen_names_stay_among_generated_ones() -> None:
    async with serving() as api:
        chosen = {"app/db-url", "app/s3-bucket", "app/conf/12"}
        await put(api, *chosen, "app/7", "app/e3f2", "app/0b1", "app/42/x")
        pairs = api.context.keys.store.pairs

        done = await run(api, "purge", "keys", "app/*", "--yes")
        assert "prefix: 3 (app/conf/12, app/db-url, app/s3-bucket)" in done.stderr
        assert set(pairs) == chosen
        assert "ends with *" in (await run(api, "purge", "keys", "app/")).stdout

        await put(api, *(f"app/{n}" for n in range(5)))
        await purge(api, "keys app/* --yes --all-names")
        assert not pairs


async def test_each_other_kind_is_removed() -> None:
    async with serving() as api:
        for name in ("job-1", "job-2"):
            await api.add(name)
            await api.request("POST", f"/instances/{name}-1/drain")
            path = f"/services/{name}"
            await api.request("PUT", f"{path}/expectation", body={"instances": 1})
            await api.request("PUT", f"{path}/policy", body={"timeout_ms": 500})
            await api.request("PUT", f"/locks/{name}/me")
        await api.request("DELETE", "/deregister/job-1-1")
        await api.request("POST", "/locks/job-2/me")
        await session(api, Name="job-1"), await session(api, "held", Name="job-2")

        for kind in ("policies", "expectations", "drains", "sessions", "locks"):
            done = await purge(api, f"{kind} job-* --yes")
            left = await purge(api, f"{kind} job-* --dry-run")
            counts = left["selected"]["count"], left["in_use"]["count"]
            assert (kind, done["removed"], *counts) == (kind, 1, 0, 1)


async def test_a_purge_needs_a_prefix_and_the_permission_for_all_of_it() -> None:
    rights = 'register = ["job-*"]\nwrite_keys = ["tmp/*"]\ndiscover = ["job-*"]'
    async with serving(gate=gate_with(rights)) as api:
        await api.add("job-1", headers=by("ops"))
        await put(api, "tmp/1")
        await session(api, Name="theirs")
        expected = {
            "services?match=": 400, "services?match=*": 400, "services?match=job*": 403,
            "policies?match=job-*": 403, "keys?match=tmp*": 403, "keys?match=a": 403,
            "locks?match=job-*": 403, "machines?match=job-*": 403,
            "things?match=job-*": 400,
        }  # fmt: skip

        for query, status in expected.items():
            for method in ("GET", "POST"):
                path = f"/purge/{query}&index=99"
                answer = await api.request(method, path, headers=by("guest"))
                assert answer.status == status, query
        for line, count in (
            ("services job-*", 1),
            ("keys tmp/*", 1),
            ("sessions t*", 0),
        ):
            done = await purge(api, f"{line} --yes", TOKENS["guest"][0])
            assert done["removed"] == done["selected"]["count"] == count
