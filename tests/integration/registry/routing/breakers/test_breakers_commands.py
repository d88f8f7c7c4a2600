"""`registry breakers` against a server, and `registry route` against canned answers."""

import json

from click.testing import CliRunner, Result

from bench.launchers.ports import refusing_port
from registry.commands.root import root
from tests.support.api.policies_app import served
from tests.support.fakes.canned_server import canned_server

PICKED = {
    "service": "web",
    "index": 7,
    "policy": "p2c",
    "panic": False,
    "instance": {"service_id": "id-1", "host": "h", "port": 80, "weight": 3,
                 "effective_weight": 1.5, "breaker": "closed", "zone": "z1"},
    "retry": {"attempts": 2},
}  # fmt: skip
EXPLAINED = PICKED | {
    "candidates": [
        {"service_id": "id-1", "host": "h", "port": 80, "kept": True,
         "effective_weight": 1.5},
        {"service_id": "id-2", "host": "h", "port": 81, "kept": False,
         "reason": "open"},
    ]
}  # fmt: skip


async def test_a_breaker_is_forced_listed_and_reset_by_hand() -> None:
    async with served() as at:
        await at.cases.register()
        nothing = await at.run("breakers")
        forced = await at.run(
            "breakers", "force-open", "web", "10.0.0.1:80", "--reason", "it burns",
            "--for", "60",
        )  # fmt: skip
        table = await at.run("breakers", "--service", "web")
        as_json = await at.run("breakers", "--state", "forced_open", "--output", "json")
        other = await at.run("breakers", "--state", "open")
        reset = await at.run("breakers", "reset", "web", "id-1")
        kept = await at.run(
            "breakers", "force-closed", "web", "id-1", "--reason", "trusted",
            "--output", "json",
        )  # fmt: skip

    assert nothing.output == "no breaker is open\n"
    assert forced.output == ("web 10.0.0.1:80 is forced_open (forced open: it burns)\n")
    assert "10.0.0.1:80  forced_open" in table.output
    assert "60 s" in table.output
    (listed,) = json.loads(as_json.output)["breakers"]
    assert listed["limit_ms"] == 60_000
    assert other.output == "no breaker is in that state\n"
    assert reset.output == "web 10.0.0.1:80 is closed (reset)\n"
    assert json.loads(kept.output)["state"] == "disabled"
    assert {r.exit_code for r in (nothing, forced, table, as_json, reset, kept)} == {0}


async def test_an_order_that_is_refused_ends_with_one_line() -> None:
    async with served() as at:
        await at.cases.register()
        unknown = await at.run("breakers", "reset", "web", "a/b:80")
        mute = await at.run("breakers", "force-open", "web", "id-1")

    assert unknown.exit_code == 1
    assert "(unknown_instance)" in unknown.stderr
    assert mute.exit_code == 2
    assert "--reason" in mute.stderr


async def test_options_may_stand_before_the_action() -> None:
    nowhere = {"SERVICE_REGISTRY_URL": f"http://127.0.0.1:{refusing_port()}"}
    async with served() as at:
        await at.cases.register()
        done = await at.run(
            "breakers", "--url", at.url, "--output", "json",
            "force-open", "web", "id-1", "--reason", "x", env=nowhere,
        )  # fmt: skip

    assert json.loads(done.output)["state"] == "forced_open"


async def test_the_list_is_read_page_by_page() -> None:
    first = {"breakers": [{"service": "a", "port": 1}], "next": "a/h:1"}
    last = {"breakers": [{"service": "b", "port": 2}]}
    answers = {
        "GET /breakers?limit=1000": (200, json.dumps(first)),
        "GET /breakers?limit=1000&after=a%2Fh%3A1": (200, json.dumps(last)),
    }
    with canned_server(answers) as server:
        listed = run(server.url, "breakers", "--output", "json")

    found = json.loads(listed.output)["breakers"]
    assert [breaker["port"] for breaker in found] == [1, 2]


def run(url: str, *arguments: str) -> Result:
    """Run a command against ``url``, named in the environment."""
    return CliRunner().invoke(root, arguments, env={"SERVICE_REGISTRY_URL": url})


def test_unknown_service_is_not_said_to_have_closed_breakers() -> None:
    answers = {
        "GET /breakers?service=wbe&limit=1000": (200, '{"breakers": []}'),
        "GET /services/wbe?status=all": (200, '{"instances": []}'),
    }
    with canned_server(answers) as server:
        result = run(server.url, "breakers", "--service", "wbe")

    assert result.output == "wbe: unknown; nothing is registered under this name\n"


def test_a_pick_is_shown_with_its_options() -> None:
    asked = "key=k+1&zone=z1&policy=p2c&explain=1&attr.header.x=a%3Db"
    answers = {
        "GET /route/web?explain=1": (200, json.dumps(PICKED)),
        f"GET /route/web?{asked}": (200, json.dumps(PICKED)),
    }
    with canned_server(answers) as server:
        plain = run(server.url, "route", "web")
        full = run(
            server.url, "route", "web", "--key", "k 1", "--zone", "z1",
            "--policy", "p2c", "--attr", "header.x=a=b",
        )  # fmt: skip
        as_json = run(server.url, "route", "web", "--output", "json")

    assert plain.output == full.output
    assert plain.output.splitlines()[1].split() == [
        "id-1", "h:80", "z1", "-", "1.5", "closed", "p2c"
    ]  # fmt: skip
    assert json.loads(as_json.output) == PICKED


def test_an_explained_pick_lists_all_candidates() -> None:
    answers = {"GET /route/web?explain=1": (200, json.dumps(EXPLAINED))}
    with canned_server(answers) as server:
        result = run(server.url, "route", "web", "--explain")

    lines = [line.split() for line in result.output.splitlines()]
    assert lines[-2:] == [
        ["id-1", "h:80", "yes", "1.5", "-"],
        ["id-2", "h:81", "no", "-", "open"],
    ]


def test_an_unavailable_service_is_shown_with_its_code() -> None:
    problem = {"detail": "none of 2 can be picked: 2 open"}
    answers = {
        "GET /route/web?explain=1": (
            503,
            json.dumps(problem | {"code": "no_available_instance"}),
        ),
        "GET /route/api?explain=1": (
            404,
            json.dumps(problem | {"code": "unknown_service"}),
        ),
        "GET /route/odd?explain=1": (200, "[]"),
    }
    with canned_server(answers) as server:
        unavailable = run(server.url, "route", "web")
        unknown = run(server.url, "route", "api")
        odd = run(server.url, "route", "odd")

    assert (unavailable.exit_code, unknown.exit_code, odd.exit_code) == (3, 1, 3)
    assert unavailable.stderr == (
        "Error: none of 2 can be picked: 2 open (no_available_instance)\n"
    )
    assert "(unknown_service)" in unknown.stderr
