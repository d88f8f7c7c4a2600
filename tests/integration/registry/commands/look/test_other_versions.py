"""Commands pass on what a newer replica adds, and fill in what an older one lacks."""

import json
from collections.abc import Iterator

import pytest

from registry.commands.asking.all_replicas import ClusterState, Replica
from registry.commands.diagnose.doctor.outages import outage_report
from tests.support.command_line import run
from tests.support.fakes.cluster_documents import status
from tests.support.fakes.web_server import web_server

SERVICES = [
    {"service_name": name, "new": name, "callers": [{"name": "web", "new": name}]}
    for name in ("cart", "shop")
]
DOWN = [one | {"since": "2026-01-01T00:00:00Z", "reason": "new"} for one in SERVICES]
ANSWERS = {
    "/services": {"services": []},
    "/services/shop": {"instances": []},
    "/services/shop/callers": {"state": "down", "callers": [], "outage": DOWN[1]},
    "/outages": {"down": DOWN, "down_count": 2, "new": 1},
    "/states": {
        "services": [one | {"health": "asleep"} for one in SERVICES],
        "counts": {"down": 0, "asleep": 2},
        "new": 1,
    },
}


@pytest.fixture
def url() -> Iterator[str]:
    def answer(method: str, path: str, body: bytes) -> tuple[int, str]:
        found = ANSWERS.get(path.partition("?")[0])
        return (200, json.dumps(found)) if found else (404, '{"code": "not_found"}')

    with web_server(answer) as address:
        yield address


def assert_is_whole(shop: dict) -> None:
    assert shop["service_name"] == shop["new"] == shop["callers"][0]["new"] == "shop"
    assert shop["caller_count"] == 0


def test_a_filtered_list_keeps_new_fields_and_states(url: str) -> None:
    said = json.loads(run(url, "services", "--filter=shop", "--output=json").stdout)

    assert list(said) == ["services", "outages", "states"]
    assert_is_whole(*said["outages"]["down"])
    assert_is_whole(*said["states"]["services"])
    assert said["states"]["counts"] == {"down": 0, "asleep": 1}
    assert said["states"]["new"] == said["outages"]["new"] == 1


def test_the_outage_of_one_service_keeps_new_fields(url: str) -> None:
    said = json.loads(run(url, "services", "shop", "--output=json").stdout)

    assert_is_whole(said["outage"])


def test_the_doctor_keeps_new_fields_and_states(url: str) -> None:
    said = outage_report(ClusterState((Replica("a", url, status("a")),)), []).fields()

    assert_is_whole(said["outages"]["down"][1])
    assert_is_whole(said["states"]["services"][1])
    assert said["states"]["counts"]["asleep"] == 2
