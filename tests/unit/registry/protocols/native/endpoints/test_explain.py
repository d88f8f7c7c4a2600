"""The handlers of `/why`, the history and an instance, without a socket."""

import orjson
import pytest
from aiohttp import web
from aiohttp.test_utils import make_mocked_request

from registry.discovery.reads import Discovery
from registry.errors import InvalidField, NotCaughtUp
from registry.model import Check, OtherProbe, ServiceName, Status
from registry.protocols.native.endpoints.explain import ExplainApi
from registry.state.catalog.commands import Drain
from tests.support.api.surface import context_of
from tests.support.api.use_cases import UseCases
from tests.support.catalog_driver import T0_MS
from tests.unit.registry.diagnosis.why.explaining import Asked


def api_of(asked: Asked) -> ExplainApi:
    discovery = Discovery(consensus=asked.consensus, machine=asked.driver.machine)
    return ExplainApi(
        context_of(
            UseCases(machine=asked.driver.machine), why=asked.why, discovery=discovery
        )
    )


def get(path: str, **parts: str) -> web.Request:
    return make_mocked_request("GET", path, match_info=parts)


def document(response: web.Response) -> dict[str, object]:
    assert isinstance(response.body, bytes)
    parsed: dict[str, object] = orjson.loads(response.body)
    return parsed


async def test_a_history_is_newest_first_and_may_be_empty() -> None:
    asked = Asked()
    asked.driver.register("a", "web", "h", 80)
    asked.driver.deregister("a")
    api = api_of(asked)
    lines = document(await api.history(get("/x", service_name="web")))["history"]
    none = document(await api.history(get("/x", service_name="no")))["history"]

    assert isinstance(lines, list)
    assert [(t["from"], t["to"], t["cause"]) for t in lines] == [
        ("healthy", "", "deregistered"),
        ("", "healthy", "registered"),
    ]
    assert [t["index"] for t in lines] == [2, 1]
    assert none == []


async def test_an_instance_is_shown_with_its_lease_and_drain() -> None:
    asked = Asked()
    asked.driver.register("a", "web", "h", 80)
    keys = ((ServiceName("web"), "h", 80),)
    asked.driver.apply(Drain(keys=keys, reason="disk", at_ms=T0_MS))
    shown = document(await api_of(asked).instance(get("/x", service_id="a")))

    assert shown["status"] == "draining"
    assert shown["cause"] == "drained: disk"
    assert shown["registrations"] == 1
    assert shown["check"] is None
    assert isinstance(shown["lease"], dict)
    assert shown["lease"]["ttl_seconds"] == 300.0
    assert shown["lease"]["expired"] is False
    assert shown["lease"]["renewed_index"] == int(str(shown["generation"])) >> 8
    assert isinstance(shown["drain"], dict)
    assert shown["drain"]["reason"] == "disk"


async def test_an_older_registration_has_its_own_fields() -> None:
    asked = Asked()
    asked.driver.register("old", "web", "h", 80, tags=("v1",), at_ms=T0_MS)
    asked.driver.register("new", "web", "h", 80, tags=("v2",), at_ms=T0_MS + 9000)
    asked.driver.set_status("new", Status.UNHEALTHY, "seen so")
    api = api_of(asked)
    old, new = [
        document(await api.instance(get("/x", service_id=i))) for i in ("old", "new")
    ]

    assert (old["tags"], new["tags"]) == (["v1"], ["v2"])
    assert (old["generation"], new["generation"]) == (1 << 8, 2 << 8)
    assert old["registered_at"] == old["last_heartbeat"] == "2023-11-14T22:13:20Z"
    assert old["service_id"] == "old"
    shared = ("status", "cause", "since", "registrations")
    assert [old[field] for field in shared] == [new[field] for field in shared]


async def test_an_unknown_time_is_left_out() -> None:
    asked = Asked()
    asked.driver.register("a", "web", "h", 80, at_ms=0)
    api = api_of(asked)
    answer = document(await api.why(get("/why?q=web")))

    assert "since" not in document(await api.instance(get("/x", service_id="a")))
    assert isinstance(answer["instances"], list)
    assert "since" not in answer["instances"][0]


async def test_an_ended_registration_is_shown_with_its_end() -> None:
    asked = Asked()
    asked.driver.register("a", "web", "h", 80)
    asked.driver.expire("a")
    api = api_of(asked)
    shown = document(await api.instance(get("/x", service_id="a")))
    unknown = await api.instance(get("/x", service_id="b"))

    assert shown["status"] == "gone"
    assert str(shown["cause"]).startswith("lease_expired")
    assert (unknown.status, document(unknown)["code"]) == (404, "unknown_service_id")


async def test_an_answer_names_its_replica() -> None:
    asked = Asked()
    asked.driver.register("a", "billing", "h", 80)
    answer = document(await api_of(asked).why(get("/why?q=biling")))

    assert answer["matched"] == "nothing"
    assert answer["nearest"] == ["billing"]
    assert isinstance(answer["replica"], dict)
    assert answer["replica"]["caught_up"] is True


@pytest.mark.parametrize(
    "path", ["/why", "/why?q=", "/why?q=a&q=b", "/why?q=" + "x" * 513]
)
async def test_an_invalid_query_is_refused(path: str) -> None:
    with pytest.raises(InvalidField):
        await api_of(Asked()).why(get(path))


async def test_a_replica_that_has_not_caught_up_answers_only_stale_requests() -> None:
    asked = Asked()
    asked.consensus.not_caught_up()
    api = api_of(asked)
    with pytest.raises(NotCaughtUp):
        await api.why(get("/why?q=a"))
    assert document(await api.why(get("/why?q=a&stale=1")))["matched"] == "nothing"


@pytest.mark.parametrize("kind", ["tcp", "udp"])
async def test_second_probe_of_a_lenient_check_may_have_any_kind(kind: str) -> None:
    asked = Asked()
    check = Check(kind="http", is_lenient=True, other=OtherProbe(kind, 53, ""))
    asked.driver.register("a", "web", "h", 80, check=check)
    shown = document(await api_of(asked).instance(get("/x", service_id="a")))["check"]

    assert isinstance(shown, dict)
    assert [*shown.items()][-2:] == [("lenient", True), (kind, f"{kind}://h:53/")]
