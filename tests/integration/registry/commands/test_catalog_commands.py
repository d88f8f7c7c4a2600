"""Commands on the catalog, and `status`, against servers with canned answers."""

import json
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from bench.launchers.replica import environment
from registry.commands.asking import replicas
from tests.support.command_line import run, unused_url
from tests.support.fakes.canned_server import canned_server
from tests.support.fakes.web_server import HANG_UP, web_server
from tests.support.processes.terminal import in_terminal
from tests.support.why_answers import NOTHING_FOUND

WEB = {
    "service_name": "web",
    "instances": [
        {"service_id": "id-1", "host": "h", "port": 80, "status": "healthy",
         "last_heartbeat": "2026-01-22T23:54:00Z"},
    ],
}  # fmt: skip
BAD = os.fsdecode(b"\xff")
NO_LEADER = (503, '{"detail": "there is no leader", "code": "no_leader"}')


@contextmanager
def ordinary_user() -> Iterator[None]:
    """Be an ordinary user for a while: root may open every file."""
    if os.geteuid() != 0:
        yield
        return
    os.setresuid(12_345, 12_345, 0)
    try:
        yield
    finally:
        os.setresuid(0, 0, 0)


def test_services_lists_and_shows_one() -> None:
    listed = {"services": [{"service_name": "web", "instances": 1, "healthy": 1}]}
    answers = {
        "GET /services?limit=1000": (200, json.dumps(listed)),
        "GET /services/web": (200, json.dumps(WEB)),
        "GET /services/web?status=all": (200, json.dumps(WEB)),
    }
    with canned_server(answers) as server:
        all_services = run(server.url, "services")
        one = run(server.url, "services", "web")
        as_json = run(server.url, "services", "web", "--output", "json")

    assert "web" in all_services.output
    assert "id-1" in one.output
    assert "h:80" in one.output
    assert "get calls" not in one.output
    assert json.loads(as_json.output) == WEB
    assert {r.exit_code for r in (all_services, one, as_json)} == {0}


def test_register_says_how_to_give_the_address() -> None:
    done = run(unused_url(), "register", "--name", "a", "--host", "h", "--port", "1")

    assert done.exit_code == 2
    assert "registry register shop 10.0.0.7 9000" in done.output


def test_an_empty_catalog_is_named() -> None:
    with canned_server(
        {"GET /services?limit=1000": (200, '{"services": []}')}
    ) as server:
        assert "nothing is registered" in run(server.url, "services").stderr


def test_unknown_service_differs_from_one_without_healthy_instances() -> None:
    nothing = (200, '{"instances": []}')
    answers = {
        "GET /services/a%2Fb": nothing,
        "GET /services/a%2Fb?status=all": nothing,
        "GET /services/web": nothing,
        "GET /services/web?status=all": (200, json.dumps(WEB)),
    }
    with canned_server(answers) as server:
        unknown = run(server.url, "services", "a/b")
        unknown_of_all = run(server.url, "services", "a/b", "--all")
        unhealthy = run(server.url, "services", "web")

    hint = "nothing is registered under this name; `registry services` lists all"
    assert unknown.output == f"a/b: unknown; {hint}\n"
    assert unknown_of_all.output == unknown.output
    assert unhealthy.output == (
        "web: 0 of 1 get calls. --all shows the others, and `registry why web` gives"
        " the reason.\n"
    )
    assert {r.exit_code for r in (unknown, unknown_of_all, unhealthy)} == {0}


def test_an_unknown_service_comes_with_similar_names() -> None:
    why = NOTHING_FOUND | {"nearest": ["web", "web-2"]}
    nothing = (200, '{"instances": []}')
    answers = {
        "GET /services/Web": nothing,
        "GET /services/Web?status=all": nothing,
        "GET /why?q=Web&stale=1": (200, json.dumps(why)),
    }
    with canned_server(answers) as server:
        result = run(server.url, "services", "Web")

    assert result.output == "Web: unknown; did you mean web, web-2?\n"


@pytest.mark.parametrize(
    "command", ["services", "deregister", "drain", "why", "dismiss"]
)
def test_an_empty_argument_is_no_name(command: str) -> None:
    result = run(unused_url(), command, "")

    assert result.exit_code == 2
    assert "is empty; is a shell variable unset?" in result.output


def test_list_says_how_many_instances_it_leaves_out() -> None:
    both = {"instances": [*WEB["instances"], {"service_id": "id-2"}]}
    answers = {
        "GET /services/web": (200, json.dumps(WEB)),
        "GET /services/web?status=all": (200, json.dumps(both)),
    }
    with canned_server(answers) as server:
        result = run(server.url, "services", "web")

    assert "id-1" in result.output
    assert "web: 1 of 2 get calls" in result.stderr


def test_policy_without_a_subcommand_shows_it() -> None:
    policy = {"service_name": "web", "default": True, "failover": ["web-dr"]}
    with canned_server(
        {"GET /services/web/policy": (200, json.dumps(policy))}
    ) as server:
        result = run(server.url, "policy", "web")
        named = run("", "policy", "web", "--url", server.url)

    assert result.exit_code == 0
    assert "web-dr" in result.output
    assert named.output == result.output


def test_policy_of_an_unknown_service_is_set_with_a_note(tmp_path: Path) -> None:
    """Policies may come first, but the name may also be a mistake."""
    file = tmp_path / "policy.json"
    file.write_text("{}")
    known = {
        "PUT /services/web/policy": (200, '{"service_name": "web"}'),
        "GET /services/web?status=all": (200, json.dumps(WEB)),
    }
    unknown = {
        "PUT /services/wbe/policy": (200, '{"service_name": "wbe"}'),
        "GET /services/wbe?status=all": (200, '{"instances": []}'),
    }
    with canned_server(known | unknown) as server:
        right = run(server.url, "policy", "web", "set", str(file))
        typo = run(server.url, "policy", "wbe", "set", str(file))

    assert (right.exit_code, typo.exit_code) == (0, 0)
    assert right.stderr == ""
    assert "nothing is registered under this name" in typo.stderr


def test_services_reads_all_pages() -> None:
    names = [f"s{i:04}" for i in range(1500)]

    def page(part: list[str], **following: str) -> tuple[int, str]:
        services = [{"service_name": name, "healthy": 0} for name in part]
        return 200, json.dumps({"services": services} | following)

    answers = {
        "GET /services?limit=1000": page(names[:1000], next="s0999"),
        "GET /services?limit=1000&after=s0999": page(names[1000:]),
    }
    with canned_server(answers) as server:
        result = run(server.url, "services", "--output", "json")

    listed = json.loads(result.output)["services"]
    assert [service["service_name"] for service in listed] == names


def test_register_tries_the_next_replica_under_the_same_id() -> None:
    done = (200, '{"service_id": "answered", "status": "registered"}')
    with (
        canned_server({"POST /register": HANG_UP}) as first,
        canned_server({"POST /register": NO_LEADER}) as second,
        canned_server({"POST /register": done}) as third,
    ):
        urls = ",".join((unused_url(), first.url, second.url, third.url))
        result = run(
            urls, "register", "web", "h", "80", "--tag", "x", "--metadata", "k=v",
            "--ttl", "30",
        )  # fmt: skip
        bodies = [json.loads(s.asked[0][1]) for s in (first, second, third)]

    assert result.exit_code == 0
    assert result.output == "answered\n"
    assert bodies[0] == bodies[1] == bodies[2]
    assert bodies[0].pop("service_id")
    assert bodies[0] == {
        "name": "web", "host": "h", "port": 80, "tags": ["x"], "metadata": {"k": "v"},
        "ttl_seconds": 30,
    }  # fmt: skip


def test_without_any_answer_each_reason_is_shown() -> None:
    with (
        canned_server({"GET /cluster": NO_LEADER}) as first,
        canned_server({"GET /cluster": HANG_UP}) as second,
    ):
        result = run(f"{unused_url()},{first.url},{second.url}", "status")

    assert result.exit_code == 3
    assert "nothing listens there" in result.output
    assert "there is no leader (no_leader)" in result.output
    assert "does not speak HTTP" in result.output or "closed" in result.output
    assert "Traceback" not in result.output


def test_json_output_has_the_problem_document_on_stderr() -> None:
    problem = {"detail": "id x belongs to db", "code": "service_id_taken", "é": 1}
    missing = {"detail": "no such thing", "code": "not_found"}
    answers = {"POST /register": (409, json.dumps(problem))}
    as_json = ("--output", "json")
    with canned_server(answers) as server:
        refused = run(server.url, "register", "web", "h", "80", *as_json)
        absent = run(server.url, "deregister", "x", *as_json)
        mistaken = run(
            server.url, "register", "w", "h", "80", "--metadata", "x", *as_json
        )

    assert json.loads(refused.stderr) == problem
    assert json.loads(absent.stderr) == missing
    assert list(json.loads(mistaken.stderr)) == ["detail"]
    assert [r.stdout for r in (refused, absent, mistaken)] == [""] * 3
    assert [r.exit_code for r in (refused, absent, mistaken)] == [1, 1, 2]


def test_json_output_lists_each_replica_that_could_not_answer() -> None:
    silent = unused_url()
    with canned_server({"GET /cluster": NO_LEADER}) as server:
        result = run(f"{silent},{server.url}", "status", "--output", "json")

    tried = json.loads(result.stderr)["tried"]
    assert result.exit_code == 3
    assert [each["url"] for each in tried] == [silent, server.url]
    assert tried[0]["detail"] == "nothing listens there"
    assert tried[1]["problem"] == json.loads(NO_LEADER[1])


def test_a_refusal_is_one_line_with_its_code() -> None:
    taken = (409, '{"detail": "id x belongs to db", "code": "service_id_taken"}')
    with (
        canned_server({"POST /register": taken}) as first,
        canned_server({}) as second,
    ):
        result = run(f"{first.url},{second.url}", "register", "web", "h", "80")

    assert result.exit_code == 1
    assert result.output == "Error: id x belongs to db (service_id_taken)\n"
    assert second.asked == []


def test_after_a_lost_answer_deregister_looks_if_it_was_done() -> None:
    done = (200, '{"service_id": "x", "status": "deregistered"}')
    ended = {"GET /instances/x?consistent=true": (200, '{"status": "gone"}')}
    with (
        web_server(lambda *_: HANG_UP) as lost,
        canned_server(ended) as after,
        canned_server({}) as without,
        canned_server({"DELETE /deregister/x": done}) as having,
    ):
        plainly = run(having.url, "deregister", "x")
        repeated = run(f"{lost},{after.url}", "deregister", "x")
        unknown = [
            run(without.url, "deregister", "x"),
            run(f"{lost},{without.url}", "deregister", "x"),
        ]

    assert plainly.stdout == repeated.stdout == "x deregistered\n"
    assert [one.exit_code for one in unknown] == [1, 1]
    assert "no registration has the id x" in unknown[0].output


def test_an_old_list_is_not_shown_as_fresh() -> None:
    def listing(name: str) -> tuple[int, str]:
        services = [{"service_name": name, "healthy": 0}]
        return 200, json.dumps({"services": services, "down": []})

    old = {"X-Registry-Age-Ms": "61000"}
    with (
        web_server(lambda *_: listing("former"), old) as alone,
        web_server(lambda *_: listing("present")) as led,
    ):
        better = run(f"{alone},{led}", "services")
        only = run(f"{alone},{unused_url()}", "services")

    assert "present" in better.stdout
    assert "former" not in better.stdout
    assert better.stderr == ""
    assert "former" in only.stdout
    assert "as of 61 s ago: no leader has been heard since then" in only.stderr
    assert better.exit_code == only.exit_code == 0


def test_status_ends_with_1_without_a_leader_or_while_behind() -> None:
    known = {"node_id": "a", "leader": "a", "caught_up": True, "members": []}
    answers = {
        "led": (known, 0),
        "leaderless": (known | {"leader": None}, 1),
        "behind": (known | {"caught_up": False}, 1),
        "cut off": (known | {"degraded": ["leader_silent"]}, 1),
    }
    for body, code in answers.values():
        with canned_server({"GET /cluster": (200, json.dumps(body))}) as server:
            assert run(server.url, "status").exit_code == code
            as_json = run(server.url, "status", "--output", "json")
        assert as_json.exit_code == code
        assert json.loads(as_json.stdout) == body
        assert ("code" in as_json.stderr) == bool(code)


def test_another_program_at_the_port_is_recognized() -> None:
    for command in ("status", "services"):
        with canned_server(
            {"GET /cluster": (200, "<html>"), "GET /services?limit=1000": (200, "[]")}
        ) as server:
            result = run(server.url, command)

        assert result.exit_code == 3
        assert "service registry" in result.output


def test_user_without_access_to_the_admin_socket_uses_the_network(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    data = tmp_path / "data"
    data.mkdir(mode=0)
    answers = {"GET /services?limit=1000": (200, '{"services": []}')}
    with canned_server(answers) as server:
        monkeypatch.setattr(replicas, "DEFAULT_URL", server.url)
        monkeypatch.setenv("SERVICE_REGISTRY_DATA_DIR", str(data))
        assert run(server.url, "services").exit_code == 0
        with ordinary_user():
            result = run(server.url, "services")

    assert result.stdout.split() == ["service", "instances", "healthy"]


def test_hana_status_without_access_to_metrics_fails() -> None:
    problem = '{"detail": "send a token", "code": "token_required"}'
    with canned_server({"GET /metrics": (401, problem)}) as server:
        members = [{"node_id": "a", "http": server.url}]
        server.answers["GET /cluster"] = (200, json.dumps({"members": members}))
        result = run(server.url, "hana", "status")

    assert result.exit_code == 3
    assert "every replica refused" in result.output


def test_hana_status_says_who_did_not_answer() -> None:
    metrics = (200, "registry_requests_total 1\nhana_up 1\n")
    with (
        canned_server({"GET /metrics": metrics}) as server,
        canned_server({"GET /metrics": (200, "<h1>Log in</h1>")}) as page,
    ):
        urls = {"a": server.url, "b": page.url, "c": unused_url()}
        members = [{"node_id": name, "http": url} for name, url in urls.items()]
        server.answers["GET /cluster"] = (200, json.dumps({"members": members}))
        result = run(server.url, "hana", "status")

    assert "registry: b did not answer: it is not a service registry" in result.stderr
    assert "registry: c did not answer: nothing listens there" in result.stderr


def test_drain_and_undrain_name_an_instance_or_a_host() -> None:
    done = (200, '{"status": "ok"}')
    answers = {
        "POST /instances/i%2F1/drain": done,
        "POST /instances/i%2F1/undrain": done,
        "POST /hosts/h/drain": (200, '{"host": "h", "drained": 1}'),
        "POST /hosts/h/undrain": (200, '{"host": "h", "undrained": 1}'),
    }
    earlier = "it is unknown if the services on h have healthy instances now"
    with canned_server(answers) as server:
        results = [
            run(server.url, "drain", "i/1", "--reason", "disk", "--for", "60"),
            run(server.url, "undrain", "i/1"),
            run(server.url, "drain", "--host", "h"),
            run(server.url, "undrain", "--host", "h"),
        ]
        wrong = [run(server.url, "drain"), run(server.url, "drain", "i", "--host", "h")]
        asked = [path for path, _ in server.asked if path.startswith("POST")]
        body = json.loads(server.asked[0][1])

    assert asked == list(answers)
    assert body == {"reason": "disk", "seconds": 60}
    assert [r.exit_code for r in results] == [0] * 4
    assert [r.exit_code for r in wrong] == [2, 2]
    assert results[0].stdout == "i/1 drained\n"
    assert earlier in results[2].stderr


@pytest.mark.parametrize(
    "arguments",
    [
        ("why", BAD),
        ("history", BAD),
        ("drain", BAD),
        ("drain", "--host", BAD),
        ("undrain", BAD),
        ("services", BAD),
        ("deregister", BAD),
        ("register", "web", "h", "80", "--tag", BAD),
    ],
)
def test_argument_that_is_not_utf8_is_wrong_usage(arguments: tuple[str, ...]) -> None:
    with canned_server({}) as server:
        result = run(server.url, *arguments)
        asked = server.asked

    assert result.exit_code == 2
    assert "must be UTF-8 text, not " in result.output
    assert asked == []


def test_history_shows_each_change_with_its_cause() -> None:
    line = {
        "at": "2026-01-22T23:54:00Z", "service_id": "i", "host": "h", "port": 80,
        "from": "healthy", "to": "", "cause": "deregistered", "index": 7,
    }  # fmt: skip
    answers = {
        "GET /services/web/history": (200, json.dumps({"history": [line]})),
        "GET /services/no/history": (200, '{"history": []}'),
    }
    with canned_server(answers) as server:
        shown = run(server.url, "history", "web")
        nothing = run(server.url, "history", "no")

    assert "deregistered" in shown.output
    assert "h:80" in shown.output
    assert "has no history" in nothing.output


@pytest.mark.slow
def test_a_terminal_leads_with_the_address_and_a_pipe_with_the_id() -> None:
    web = WEB["instances"][0] | {
        "service_id": "0b8f1b52-6c0d-4f6e-9d5c-0c5b0f1f2a11",
        "host": "order-service-backend-7.prod.eu-central-1.internal.example.net",
        "weight": 1,
    }
    answers = {
        "GET /services/web?status=all": (200, json.dumps({"instances": [web]})),
    }
    command = (sys.executable, "-m", "registry", "services", "web", "--all")
    with canned_server(answers) as server:
        environ = environment({"SERVICE_REGISTRY_URL": server.url, "TERM": "xterm"})
        with in_terminal(command, environ=environ, columns=80) as terminal:
            shown = terminal.read_until()
        with in_terminal((*command, "--wide"), environ=environ, columns=80) as terminal:
            wide = terminal.read_until()
        piped = run(server.url, *command[3:])

    assert shown.splitlines()[1:] == [
        f"{web['host']}:80  healthy",
        "--wide adds: weight, heartbeat, service_id",
    ]
    assert wide.startswith("address")
    assert web["service_id"] in wide.split()
    assert piped.stdout.splitlines()[1].startswith(web["service_id"])


@pytest.mark.parametrize("verb", ["drain", "deregister"])
def test_warnings_and_errors_fit_a_terminal_but_are_one_line_in_a_pipe(
    verb: str,
) -> None:
    """`drain` warns, and `deregister` fails."""
    wanted = "0b8f1b52-6c0d-4f6e-9d5c-0c5b0f1f2a11"
    said = f"the replica has something to say, at some length, about {wanted} here"
    drained = {"status": "draining", "warnings": [said]}
    refused = {"detail": said, "code": "conflict"}
    answers = {
        f"POST /instances/{wanted}/drain": (200, json.dumps(drained)),
        f"DELETE /deregister/{wanted}": (409, json.dumps(refused)),
    }
    command = (sys.executable, "-m", "registry", verb, wanted)
    with canned_server(answers) as server:
        environ = environment({"SERVICE_REGISTRY_URL": server.url, "TERM": "xterm"})
        with in_terminal(command, environ=environ, columns=80) as terminal:
            shown = terminal.read_until()
        piped = run(server.url, verb, wanted)

    assert f" about\n  {wanted} here" in shown
    assert max(map(len, shown.splitlines())) <= 80
    assert said in piped.stderr


def test_policy_takes_its_words_in_the_order_of_other_commands() -> None:
    answers = {
        "GET /services/web/policy": (200, '{"service_name": "web", "default": true}'),
        "GET /services/web?status=all": (200, '{"instances": []}'),
    }
    with canned_server(answers) as server:
        result = run(server.url, "policy", "show", "web")

    assert result.stdout.startswith("web: all defaults\n")
    assert "so far, nothing is registered under this name" in result.stderr
