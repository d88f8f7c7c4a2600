"""Services move here from Consul."""

import json
from typing import Any

import pytest

from registry.client import Unavailable
from registry.model import COPY_MARK
from registry.sync.importing.adapter import MAX_WAIT_S
from registry.sync.importing.consul import TTL_S
from tests.integration.registry.sync.importing.consul_source import (
    PASSING,
    A,
    B,
    put,
    real_consul,
    register,
)
from tests.integration.registry.sync.importing.rig import (
    AFTER,
    BEFORE,
    listed,
    read,
    registrations,
    rig_of,
)
from tests.support.api.harness import Harness
from tests.support.fakes.canned_server import canned_server
from tests.support.fakes.web_server import web_server


async def web(api: Harness) -> list[dict[str, Any]]:
    found: list[dict[str, Any]] = await read(api, "/v1/health/service/web")
    return found


def statuses(health: dict[str, Any]) -> dict[str, str]:
    return {check["CheckID"]: check["Status"] for check in health["Checks"]}


async def test_copy_mirrors_the_source() -> None:
    async with rig_of("consul") as rig:
        details: dict[str, Any] = {
            "Ports": [{"Name": "http", "Port": 80, "Default": True}],
            "Tags": ["a"],
            "Meta": {"k": "v"},
            "Weights": {"Passing": 5, "Warning": 2},
        }
        await register(rig.there, **details)
        await rig.start()

        ((original,), (copy,)) = await web(rig.there), await web(rig.here)
        assert copy["Service"]["Meta"].pop(COPY_MARK)
        for one in (original, copy):
            del one["Service"]["CreateIndex"], one["Service"]["ModifyIndex"]
        assert copy["Service"] == original["Service"]
        for change, status in (
            ("warn", "warning"),
            ("fail", "critical"),
            ("pass", "passing"),
        ):
            await put(rig.there, f"check/{change}/service:web")
            await rig.look(1)
            assert statuses((await web(rig.here))[0]) == {"service:web": status}
        for is_on, expected in (("true", []), ("false", [f"{A}:80"])):
            await put(rig.there, f"service/maintenance/web?enable={is_on}&reason=disk")
            await rig.look(1)
            assert await listed(rig.here, "web") == expected
        await register(rig.there, Tags=["b"])
        await rig.look(1)
        assert (await web(rig.here))[0]["Service"]["Tags"] == ["b"]
        await put(rig.there, "service/deregister/web")
        await rig.look()
        assert await web(rig.here) == []
        assert rig.reported() == [("web", "copied"), ("web", "left")]


async def test_a_drain_is_not_copied_as_a_maintenance() -> None:
    async with rig_of("consul") as rig:
        await register(rig.there)
        await rig.there.request("POST", "/instances/web/drain")
        await rig.start()

        assert await listed(rig.here, "web") == []
        assert "_service_maintenance:web" not in statuses((await web(rig.here))[0])


async def test_each_spelling_of_a_name_is_copied_and_ended() -> None:
    async with rig_of("consul") as rig:
        await register(rig.there)
        await register(rig.there, B, Name="Web")
        await rig.start()
        await put(rig.there, "service/deregister/web")
        await rig.look()

        assert [one["Service"]["Service"] for one in await web(rig.here)] == ["Web"]


async def test_each_node_with_one_id_meets_its_own_copy() -> None:
    async with rig_of("consul") as rig:
        for host in (A, B):
            await register(rig.there, host)
        await rig.start()
        assert await listed(rig.here, "web") == [f"{A}:80", f"{B}:80"]
        rig.reported()

        await put(rig.here, "check/pass/service:web", host=B)
        for host in (A, B):
            await put(rig.there, "check/fail/service:web", host=host)
        await rig.look()
        assert await listed(rig.here, "web") == [f"{B}:80"]
        for host in (A, B):
            await put(rig.there, "service/deregister/web", host=host)
        await rig.look()

        (moved,) = await web(rig.here)
        assert (moved["Service"]["Address"], moved["Service"]["Meta"]) == (B, {})
        assert rig.reported() == [("web", "left"), ("web", "moved")]


@pytest.mark.parametrize("schema", [BEFORE, AFTER])
@pytest.mark.parametrize("looks_between", [0, 2])
@pytest.mark.parametrize("registers_first", [True, False])
@pytest.mark.parametrize("fields", [{}, {"Check": None}, {"Port": 81}, {"ID": "new"}])
@pytest.mark.slow
async def test_service_moves_by_a_restart(
    *, fields: dict[str, Any], registers_first: bool, looks_between: int, schema: int
) -> None:
    async with rig_of("consul", schema=schema) as rig:
        await register(rig.there)
        await rig.start()
        steps = [put(rig.there, "service/deregister/web"), register(rig.here, **fields)]
        for step in reversed(steps) if registers_first else steps:
            await step
            await rig.look(looks_between)
        await rig.look(3)

        (own,) = await web(rig.here)
        assert own["Service"]["Meta"] == {}
        assert [check["Notes"] for check in own["Checks"]] == [""]
        assert await listed(rig.here, "web") == [f"{A}:{fields.get('Port', 80)}"]
        assert registrations(rig.here) == 1


@pytest.mark.parametrize(
    ("check", "expected"),
    [(None, "service:web"), (PASSING | {"CheckID": "own"}, "own")],
)
async def test_registration_inherits_no_check_from_its_copy(
    check: object, expected: str
) -> None:
    async with rig_of("consul") as rig:
        await register(rig.there, Check={"CheckID": "old", "TTL": "10s"})
        await rig.start()
        await register(rig.here, Check=check)  # The import does not look again.

        assert statuses((await web(rig.here))[0]) == {expected: "passing"}
        assert await listed(rig.here, "web") == [f"{A}:80"]


async def test_registration_from_another_address_leaves_no_duplicate() -> None:
    async with rig_of("consul") as rig:
        for host in (A, B):
            await register(rig.there, host)
        await rig.start()
        for host, client in ((A, "10.9.0.1"), (B, "10.9.0.2")):
            await register(rig.here, client, Address=host)
        await rig.look()

        assert [one["Service"]["Meta"] for one in await web(rig.here)] == [{}, {}]
        assert registrations(rig.here) == 2


async def test_maintenance_before_a_restart_does_not_stay() -> None:
    async with rig_of("consul") as rig:
        await register(rig.there)
        await put(rig.there, "service/maintenance/web?enable=true")
        await rig.start()
        await put(rig.there, "service/deregister/web")
        await register(rig.here)
        await put(rig.here, "check/pass/service:web")
        await rig.look(1)

        assert await listed(rig.here, "web") == [f"{A}:80"]


async def test_what_has_ended_here_returns_only_by_a_new_registration() -> None:
    async with rig_of("consul") as rig:
        await register(rig.there)
        await rig.start()
        await put(rig.here, "service/deregister/web")
        await rig.look()
        assert await web(rig.here) == []

        await put(rig.there, "service/deregister/web")
        await register(rig.there)
        await rig.look(1)
        assert await listed(rig.here, "web") == [f"{A}:80"]


async def test_moved_service_that_only_the_source_lists_is_reported_once() -> None:
    async with rig_of("consul") as rig:
        await register(rig.there)
        await rig.start()
        rig.reported()
        for _ in range(2):
            await register(rig.here)
            await rig.look()
            assert rig.reported() == [("web", "moved")]
            await put(rig.here, "service/deregister/web")
            await register(rig.there)
            await rig.look()
            assert rig.reported() == [("web", "ended")]

        await put(rig.there, "service/deregister/web")
        await register(rig.there)
        await rig.look()
        assert rig.reported() == [("web", "copied")]


async def test_second_run_tells_copies_from_what_has_moved() -> None:
    async with rig_of("consul") as rig:
        for host in (A, B):
            await register(rig.there, host, ID=host)
        await rig.start()
        await put(rig.here, f"check/pass/service:{B}", host=B)
        for host in (A, B):
            await put(rig.there, f"check/fail/service:{host}", host=host)
        rig.reported()
        await rig.start()

        assert rig.reported() == [(A, "known"), (B, "moved")]
        assert await listed(rig.here, "web") == [f"{B}:80"]


async def test_restarted_source_ends_nothing_for_ten_minutes() -> None:
    async with rig_of("consul") as rig:
        for host in (A, B):
            await register(rig.there, host, ID=host)
        await rig.start()
        rig.there.consensus.refound("restarted")
        await put(rig.there, f"service/deregister/{B}", host=B)
        await rig.look(4)
        before = len(rig.here.consensus.proposed)
        await rig.look(1, after_s=TTL_S / 2)
        assert len(rig.here.consensus.proposed) == before + 2  # Both are renewed.
        assert len(await listed(rig.here, "web")) == 2

        await rig.look(1, after_s=MAX_WAIT_S)
        assert await listed(rig.here, "web") == [f"{A}:80"]


async def test_copy_never_replaces_what_lives_here() -> None:
    async with rig_of("consul") as rig:
        await register(rig.there, A)
        await register(rig.here, B, Check=None)
        await rig.start()

        assert await listed(rig.here, "web") == [f"{B}:80"]
        assert (rig.run.missing, rig.events[0].result) == (1, "refused")
        assert f"would replace the instance at {B}" in rig.events[0].note


async def test_nodes_and_probes_of_a_real_consul() -> None:
    async with rig_of("consul") as rig:
        up = {"serfHealth": "passing"}
        checked = up | {"probe": "passing", "service:web": "passing"}
        nodes = [("one", A, checked), ("two", B, up), ("twin", B, up)]
        with canned_server(real_consul(*nodes)) as consul:
            await rig.start(url=consul.url)
            assert await listed(rig.here, "web") == [f"{A}:80", f"{B}:81", f"{B}:82"]
            assert await listed(rig.here, "consul") == []

            nodes[1:] = [("two", B, {"serfHealth": "critical"})]
            consul.answers.update(real_consul(*nodes))
            await put(rig.here, "check/pass/service:web")
            await rig.look()

        assert await listed(rig.here, "web") == [f"{A}:80"]
        assert registrations(rig.here) == 2
        # Nobody would report the probe's result any more.
        assert statuses((await web(rig.here))[0]) == {"service:web": "passing"}
        assert "without probe until it registers again" in [
            one.note for one in rig.events
        ]
        assert {request.split()[0] for request, _ in consul.asked} == {"GET"}


@pytest.mark.parametrize("status", [200, 500])
async def test_source_without_a_leader_ends_nothing(status: int) -> None:
    async with rig_of("consul") as rig:
        answers, headers = real_consul(("one", A, {})), {"X-Consul-KnownLeader": "true"}
        with web_server(
            lambda method, path, _: answers.get(f"{method} {path}", (404, "")), headers
        ) as url:
            await rig.start(url=url)
            answers["GET /v1/health/service/web"] = (status, "[]")
            headers["X-Consul-KnownLeader"] = "false"
            for _ in range(3):
                with pytest.raises(Unavailable, match=r"no leader|answered 500"):
                    await rig.look(1)
                await rig.run.copy()

        assert await listed(rig.here, "web") == [f"{A}:80"]


async def test_both_ways_lists_ours_at_the_source_and_no_copies() -> None:
    async with rig_of("consul") as rig:
        await register(rig.there, A)
        await register(rig.here, B)
        before = await web(rig.there)
        await rig.start(is_both_ways=True)
        await rig.look()
        for side in (rig.there, rig.here):
            assert await listed(side, "web") == [f"{A}:80", f"{B}:80"]
            assert registrations(side) == 2

        await put(rig.here, "check/fail/service:web", host=B)
        await rig.look(1)
        assert await listed(rig.there, "web") == [f"{A}:80"]
        await put(rig.here, "service/deregister/web", host=B)
        await rig.start(is_both_ways=True)  # As after a crash.
        await rig.look()
        assert await listed(rig.here, "web") == [f"{A}:80"]
        assert [statuses(one) for one in await web(rig.there)] == [statuses(before[0])]


async def test_nothing_is_written_to_the_source_without_the_option() -> None:
    async with rig_of("consul") as rig:
        await register(rig.here)
        index = rig.there.cases.machine.catalog.index
        await rig.start()
        await rig.look()
        await rig.run.end()

        assert rig.there.cases.machine.catalog.index == index


async def test_instance_that_consul_refuses_holds_up_no_other() -> None:
    taken = []

    def answer(method: str, _path: str, body: bytes) -> tuple[int, str]:
        if method == "GET":
            return 200, "{}"
        service = json.loads(body)["Service"]
        if service["Address"] == A:
            return 500, "Invalid service"
        taken.append(sorted(service["Meta"]))
        return 200, "true"

    async with rig_of("consul") as rig:
        for host in (A, B):
            await register(rig.here, host, ID=host, Meta={"a.b": "", "k": "v"})
        with web_server(answer) as url:
            await rig.start(url=url, is_both_ways=True)

    assert rig.reported() == [(A, "refused"), (B, "exported")]
    assert taken == [["k", "registry-export"]]
