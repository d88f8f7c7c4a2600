"""What the commands say about outages and callers, against canned answers."""

import json
import re
import time
from collections.abc import Iterator

import click
import pytest

from registry.commands.arguments.known_names import (
    dismissable_names,
    down_names,
    expected_names,
    service_names,
)
from registry.commands.diagnose.why import answer_lines
from registry.wire.outages import NOTES
from tests.support.command_line import run
from tests.support.fakes.canned_server import CannedServer, canned_server
from tests.support.why_answers import NOTHING_FOUND, why_answer

AT = "2026-01-22T23:54:00Z"
TRAFFIC = {"calls_per_second": 12.4, "error_ratio": 0.0002, "p95_ms": 8.25}
TRAFFIC |= {"given_up_ratio": 0.5, "commonest_error": "503"}
SHOP = {"name": "shop", "named_by": "itself", "ways": ["watch"], "last_seen": AT}
CHECKOUT = {
    "service_name": "checkout", "since": AT, "reason": "ended", "address": "h:80",
    "cause": "lease_expired: no heartbeat", "callers": [SHOP], "caller_count": 3,
}  # fmt: skip
TYPO = {"service_name": "shpo", "nearest": "shop", "callers": [SHOP], "caller_count": 1}
SERVICES = [
    {"service_name": name, "instances": 2, "healthy": healthy}
    for name, healthy in (("mail", 0), ("search", 2), ("shop", 2))
]
INSTANCES = [
    {"service_id": "a", "host": "::1", "port": 1, "status": "healthy", "tags": ["new"]},
    {"service_id": "b", "status": "healthy", "breaker": "open"},
    {"service_id": "c", "status": "draining", "metadata": {"team": "x"}},
]
LOST = {
    "service_name": "shop", "health": "degraded", "can_dismiss": True,
    "problems": [{"code": "lost", "text": "1 instance is lost"}],
}  # fmt: skip
OUTAGES = "GET /outages?limit=1000"
DOWN = {
    "down": [CHECKOUT, CHECKOUT | {"service_name": "mail", "reason": "failing"}],
    "down_count": 2, "unknown_names": [TYPO], "unknown_count": 1,
}  # fmt: skip
SUMMARY = {"by": "host", "name": "h", "text": "5 of 7 failing instances are on h"}
ANSWERS = {
    OUTAGES: DOWN,
    "GET /outages?limit=5": DOWN,
    "GET /failures": {"total": 7, "summary": SUMMARY},
    "GET /services?limit=1000": {"services": SERVICES},
    "GET /services?limit=100&after=&permitted=true": {"services": SERVICES},
    "GET /breakers?limit=1000": {"breakers": [{"service": "search", "state": "open"}]},
    "GET /services/shop?status=all": {"instances": INSTANCES},
    "GET /services/checkout": {"instances": []},
    "GET /services/checkout?status=all": {"instances": []},
    "GET /services/checkout/callers": {
        "state": "down",
        "outage": CHECKOUT,
        "callers": [SHOP | {"traffic": TRAFFIC}, SHOP | {"name": "[red]\x1b"}],
        "hidden_callers": 1,
        "traffic": TRAFFIC | {"p99_ms": 32_600},
        "fetch_everything": [SHOP | {"name": "spring"}],
        "calls": [{"service_name": "mail", "state": "down"}],
        "notes": [NOTES[0], "DNS comes through resolvers."],
    },
    "GET /services/chekout/callers": {"callers": [], "nearest": "checkout"},
    "POST /services/checkout/dismiss": {"state": "dismissed"},
    "POST /instances/c-1/drain": {"status": "draining"},
    "DELETE /deregister/c-1": {"service_id": "c-1"},
    "GET /instances/c-1?consistent=true": {"service_name": "checkout"},
    "GET /why?q=checkout&consistent=true": NOTHING_FOUND | {"matched": "service"},
    "GET /breakers?service=checkout&limit=1000": {"breakers": []},
}


@pytest.fixture
def server() -> Iterator[CannedServer]:
    with canned_server({k: (200, json.dumps(v)) for k, v in ANSWERS.items()}) as canned:
        cluster = {
            "node_id": "a", "role": "leader", "term": 1, "index": 1, "leader": "a",
            "members": [{"node_id": "a", "http": canned.url, "connected": True}],
            "disk_free_bytes": 2**40, "time_ms": int(time.time() * 1000),
        }  # fmt: skip
        canned.answers["GET /cluster"] = (200, json.dumps(cluster))
        yield canned


def test_outages_come_first_and_add_no_rows_for_scripts(server: CannedServer) -> None:
    shown = run(server.url, "services")
    said = json.loads(run(server.url, "services", "--output", "json").stdout)
    del server.answers[OUTAGES]
    too_old = run(server.url, "services")

    first, cause, callers, *_ = shown.output.splitlines()
    assert first.startswith(f"checkout is down since {AT}")
    assert cause == "  cause: h:80: lease expired: no heartbeat"
    assert callers == "  callers: shop, and 2 that your token may not discover"
    assert "shpo is asked for, but unknown; the nearest name is shop" in shown.stderr
    assert (shown.stdout, shown.exit_code) == (too_old.stdout, too_old.exit_code)
    assert "it is unknown whether a service is down" in too_old.stderr
    assert (said["services"], said["outages"]["down_count"]) == (SERVICES, 2)


@pytest.mark.parametrize("line", ["services checkout", "breakers --service checkout"])
def test_a_down_service_is_not_called_unknown(server: CannedServer, line: str) -> None:
    shown = run(server.url, *line.split()).output

    assert shown.startswith("checkout is down since")
    assert "unknown" not in shown


@pytest.mark.parametrize(
    ("options", "rows", "down"),
    [
        ("--filter CH", "search", "checkout"),
        ("--filter s*", "search shop", ""),
        ("--troubled", "mail search", "checkout mail"),
        ("shop --troubled", "b c", ""),
        ("shop --all --filter new", "a", ""),
        ("shop --all --filter [::1]:*", "a", ""),
        ("shop --all --filter team=x", "c", ""),
    ],
)
def test_filters(server: CannedServer, options: str, rows: str, down: str) -> None:
    shown = run(server.url, "services", *options.split())

    assert [row.split()[0] for row in shown.stdout.splitlines()[1:]] == rows.split()
    outages = [line for line in shown.stderr.splitlines() if " down" in line]
    assert [line.split()[0] for line in outages] == down.split()


def test_the_doctor_names_each_down_service_once(server: CannedServer) -> None:
    shown = run(server.url, "doctor")
    said = json.loads(run(server.url, "doctor", "--output", "json").stdout)

    assert [line for line in shown.output.splitlines() if line[0] == "-"][:2] == [
        "- 2 services are down",
        "- callers ask for 1 unknown name",
    ]
    assert f"are down\n    {SUMMARY['text']}; try `registry why h`" in shown.output
    assert shown.output.startswith("the cluster is well, but 2 services are down:")
    assert (shown.output.count("mail"), shown.exit_code) == (1, 0)
    assert [note["code"] for note in said["services"]["notes"]] == ["none_healthy"]
    assert (said["findings"], said["failure_summary"]) == ([], SUMMARY)


def test_status_names_down_services(server: CannedServer) -> None:
    shown = run(server.url, "status")

    assert shown.stderr.startswith("2 services are down: checkout, mail;")
    assert shown.exit_code == 0


def test_why_begins_with_the_outage() -> None:
    down = {"code": "down", "text": "web is down"}
    answer = why_answer(matched="service", outages=[down])

    assert answer_lines(answer)[0] == "web is down"


def test_callers_says_what_is_known_and_what_is_not(server: CannedServer) -> None:
    shown = run(server.url, "callers", "checkout")
    too_old = run(server.url, "callers", "shop")

    words = " ".join(shown.output.split())
    assert shown.stdout.splitlines()[-1].startswith("mail ")
    assert f"shop itself - watch {AT} 12 0.02% 8.2" in words
    assert "p95 8.2 ms, p99 33 s" in words
    assert "look-ups and reported calls" in shown.stderr
    for part in (r"[red]\x1b", "mail down", "discover: 1", "spring", "resolvers"):
        assert part in words
    assert too_old.exit_code == 1
    assert "too old" in too_old.stderr


def test_given_up_calls_show_without_changing_piped_output(server, monkeypatch) -> None:
    piped = run(server.url, "callers", "checkout")
    monkeypatch.setattr("registry.commands.look.callers.is_terminal", lambda: True)

    assert "given up" not in piped.stdout.lower()
    assert "50% of the calls were given up" in piped.stderr
    assert "errors, 50% given up" in run(server.url, "callers", "checkout").stdout


def test_only_a_terminal_gets_the_commonest_error(server, monkeypatch) -> None:
    assert "503" not in run(server.url, "callers", "checkout").stdout
    monkeypatch.setattr("registry.commands.look.callers.is_terminal", lambda: True)

    shown = run(server.url, "callers", "checkout").stdout

    assert "most often: status 503" in shown
    assert re.search(r"^shop .* 0.02% +50% +status 503", shown, re.MULTILINE)


def test_a_refused_dismissal_does_not_stop_the_others(server: CannedServer) -> None:
    server.answers["POST /services/chekout/dismiss"] = (409, '{"code": "not_down"}')

    done = run(server.url, "dismiss", "chekout", "checkout")

    assert done.stdout.startswith("checkout dismissed")
    assert "did you mean checkout?" in done.stderr
    assert done.exit_code == 1


@pytest.mark.parametrize("verb", ["drain", "deregister"])
def test_affected_callers_are_named(server: CannedServer, verb: str) -> None:
    done = run(server.url, verb, "c-1", "--output", "json")

    assert "callers of checkout now get no instance: shop, " in done.stderr
    assert json.loads(done.stdout)["callers"]["checkout"][0] == "shop"


def test_completion_knows_down_services(server: CannedServer) -> None:
    context, name = click.Context(click.Command("x")), click.Argument(["name"])
    context.params["url"] = server.url

    assert service_names(context, name, "") == ["checkout", "mail", "search", "shop"]
    assert down_names(context, name, "") == ["checkout", "mail", "shpo"]
    del server.answers[OUTAGES]
    assert service_names(context, name, "") == ["mail", "search", "shop"]


def test_completion_knows_states_and_expectations(server: CannedServer) -> None:
    context, name = click.Context(click.Command("x")), click.Argument(["name"])
    context.params["url"] = server.url
    states = {"services": [LOST], "counts": {}}
    server.answers["GET /states?limit=1000"] = (200, json.dumps(states))
    declared = {"expectations": [{"service_name": "cron"}]}
    server.answers["GET /expectations"] = (200, json.dumps(declared))

    assert dismissable_names(context, name, "s") == ["shop", "shpo"]
    assert expected_names(context, name, "") == [
        "checkout",
        "cron",
        "mail",
        "search",
        "shop",
    ]


def test_a_degraded_service_does_not_change_an_exit_code(server: CannedServer) -> None:
    states = json.dumps({"services": [LOST], "counts": {"degraded": 1}})
    for limit in (10, 5_000):
        server.answers[f"GET /states?limit={limit}"] = (200, states)
    server.answers[OUTAGES] = (200, '{"down": []}')
    doctor, status = run(server.url, "doctor"), run(server.url, "status")
    said = json.loads(run(server.url, "doctor", "--output", "json").stdout)

    assert doctor.stdout.startswith("the cluster is well, but 1 service is degraded:")
    assert status.stderr.startswith("1 service is degraded: shop;")
    assert (doctor.exit_code, status.exit_code, said["well"]) == (0, 0, True)
    assert said["states"]["services"][0]["health"] == "degraded"


def test_a_token_that_may_not_list_sees_its_outages(server: CannedServer) -> None:
    server.answers["GET /services?limit=1000"] = (403, '{"code": "not_permitted"}')
    shown = run(server.url, "services")
    del server.answers[OUTAGES]
    too_old = run(server.url, "services")

    assert shown.stderr.startswith("checkout is down")
    assert shown.stderr.endswith(too_old.stderr)
    assert (shown.stdout, shown.exit_code) == ("", 1)
