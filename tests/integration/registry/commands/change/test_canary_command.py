"""`registry canary` against a server."""

import asyncio
import json
import os
import re
import signal
import subprocess
import sys
from dataclasses import replace

import pytest

from bench.fakes.clock import FakeClock
from bench.launchers.http import ask
from bench.launchers.replica import environment
from bench.launchers.waiting import MAX_WAIT_S, wait_until
from registry.commands.change.canary.asking import CanaryClient
from registry.commands.change.canary.rollout import Schedule
from registry.commands.change.canary.steps import Steps
from registry.commands.failures import Unavailable
from registry.state.catalog.commands import NoteVersions, ServiceCounts, VersionCounts
from tests.support.api.in_thread import in_thread
from tests.support.command_line import run, unused_url
from tests.support.fakes.web_server import web_server
from tests.support.processes.signals import NUMBERS, heard

# Each step is old enough at once.
SCHEDULE = Schedule("v2", (5.0, 25.0), every_s=1e-9, timeout_s=1.0)
POLICY = "/services/shop/policy"


class Shop:
    """A service with two instances of v1 and one of v2, at a server in a thread."""

    def __init__(self, harness, do):
        self._harness, self._do, self.url = harness, do, harness.url
        for number, version in enumerate(("v1", "v1", "v2"), 1):
            self.add(number, version)

    def add(self, number, version, **fields):
        self._do(self._harness.add("shop", number, version=version, **fields))

    def agree(self, schema):
        self._harness.cases.machine.agreed(schema)

    def lose(self, version):
        for one in ask(self.url, "/services/shop")["instances"]:
            if one["version"] == version:
                ask(self.url, f"/deregister/{one['service_id']}", method="DELETE")

    def run(self, line):
        return run(self.url, "canary", *line.split())

    def called(self, errors=0):
        """Count 200 calls of each version; ``errors`` are those of v2."""

        async def note():
            release = self._harness.context.catalog.policies.release("shop")
            counts = [
                VersionCounts(version, 200, failed, {13: 200.0}, 200.0)
                for version, failed in (("v1", 0), ("v2", errors))
            ]
            step_ms = release.step_ms if release else 0
            item = ServiceCounts("shop", 2_000, step_ms, tuple(counts))
            now_ms = self._harness.cases.clock.wall_ms()
            noted = NoteVersions(versions=(item,), instances=(), at_ms=now_ms)
            await self._harness.cases.propose(noted)
            # A step is old enough once its age in milliseconds is above 0.
            while self._harness.cases.clock.wall_ms() <= max(now_ms, step_ms):
                await asyncio.sleep(0)

        self._do(note())

    def put(self, path, body):
        assert ask(self.url, path, method="PUT", body=body).status == 200

    def tune(self):
        """Change the policy, but not the release."""
        policy = ask(self.url, POLICY).json
        attempts = 5 - policy["retry"]["attempts"] % 2
        self.put(POLICY, {"routes": policy["routes"], "retry": {"attempts": attempts}})

    @property
    def release(self):
        canary = ask(self.url, "/services/shop/traffic")["canary"]
        return canary and (canary["phase"], canary["pct"])

    def steps(self, meanwhile, service=None, schedule=SCHEDULE, *, as_json=False):
        """Release v2 in virtual time; call ``meanwhile`` in each wait."""
        clock = FakeClock()

        def sleep(seconds):
            clock.advance(seconds)
            meanwhile()

        service = service or CanaryClient([self.url], "shop")
        return Steps(
            service, schedule, as_json=as_json, now_s=clock.now_s, sleep=sleep
        ).run()


@pytest.fixture
def shop(request):
    with in_thread(**getattr(request, "param", {})) as (harness, do):
        yield Shop(harness, do)


def rows(done):
    return [line.split() for line in done.stdout.splitlines()]


def test_a_share_is_set_shown_and_ended_and_the_rest_of_the_policy_stays(shop):
    shop.put(POLICY, {"retry": {"attempts": 4}})
    begun = shop.run("shop v2 10%")
    assert begun.stdout == "shop v2 gets 10 % of the calls\n"
    assert "no caller has reported a call" in begun.stderr
    assert "`registry proxy`" in begun.stderr

    shop.called(errors=50)
    shown = shop.run("shop")
    assert rows(shown) == [
        ["version", "instances", "share", "calls", "errors", "p95", "verdict"],
        ["v1", "2", "90%", "200", "0.0%", "10.7ms", "good"],
        ["v2", "1", "10%", "200", "25.0%", "10.7ms", "worse"],
    ]
    assert "v2: 25" in shown.stderr
    assert "to roll back: registry canary shop v2 --abort" in shown.stderr
    assert json.loads(shop.run("shop --output json").stdout)["canary"]["pct"] == 10

    assert shop.run("shop --abort").stdout == "shop v2 is rolled back\n"
    assert shop.run("shop --promote").exit_code == 1
    assert shop.run("shop v2 --promote").stdout == "shop v2 is promoted\n"
    assert [row[2] for row in rows(shop.run("shop"))[1:]] == ["0%", "100%"]
    assert ask(shop.url, POLICY)["retry"]["attempts"] == 4


def test_a_rollback_is_no_success_while_the_canary_has_to_take_the_calls(shop):
    shop.run("shop v2 10")
    shop.lose("v1")

    done = shop.run("shop --abort")

    assert (done.exit_code, done.stdout) == (1, "")
    assert "v2 is retired, but still gets 100 % of the calls" in done.stderr
    shop.add(4, "v1")
    assert shop.run("shop --abort").exit_code == 0


def test_steps_do_not_call_a_canary_rolled_back_that_still_gets_calls(shop, capsys):
    def fail():
        shop.called(errors=50)
        shop.lose("v1")

    assert shop.steps(fail) == 1
    said = capsys.readouterr().err
    assert "still gets 100 % of the calls" in said
    assert "it was retired, as it does worse" in said


def test_a_rollback_names_a_route_that_still_leads_to_the_version(shop):
    route = {"match": {"header.x-canary": "1"}, "subset": {"version": "v2"}}
    shop.put(POLICY, {"routes": [route]})
    assert "routes with a match" not in shop.run("shop v2 10").stderr

    assert "still send calls to v2" in shop.run("shop --abort").stderr


def test_a_rollback_says_where_calls_go_and_a_refusal_says_the_way_back(shop):
    shop.run("shop v2 10")
    assert "calls go to v1 (100 %)" in shop.run("shop --abort").stderr
    assert "registry canary shop v2 --promote" in shop.run("shop --promote").stderr

    shop.run("shop v2 --promote")
    shop.add(4, "v3")
    shop.run("shop v3 --abort")
    refused = shop.run("shop v2 --abort")
    assert refused.exit_code == 1
    assert refused.stderr.splitlines()[1:] == [
        "  to give the retired v1 all calls: registry canary shop v1 --promote"
    ]


@pytest.mark.parametrize(
    ("line", "code", "words"),
    [
        ("shp", 1, "did you mean shop?"),
        ("shp v2 10", 1, "did you mean shop?"),
        ("shp v2 --steps 5", 1, "did you mean shop?"),
        ("shop V2 10", 1, "did you mean v2?"),
        ("shop V2 --steps 5", 1, "did you mean v2?"),
        ("shop V2 --abort", 1, "did you mean v2?"),
        ("shop --promote", 1, "has no canary"),
        ("shop v2 0", 2, "registry canary shop v2 --abort"),
        ("shop v2 100%", 2, "registry canary shop v2 --promote"),
        ("shop v2 nan", 2, "from 0.1 to 99.9"),
        ("shop 10", 2, "VERSION needs a PCT"),
        ("shop 25", 2, "registry canary shop VERSION 25"),
        ("shop v7", 2, "registry canary shop v7 10"),
        ("shop v2 --steps 5 --every 5x", 2, "not a time such as 90, 30s or 5m"),
        ("shop rollback", 2, "registry canary shop --abort"),
        ("shop --promote --abort", 2, "only one of"),
        ("shop --steps 5", 2, "needs a VERSION"),
        ("shop v2 10 --every 5m", 2, "are for --steps"),
        ("shop v2 --steps 5,25,25", 2, "must rise"),
        ("shop v2 --steps 100", 2, "must be shares"),
        ("shop v2 --steps 5,,25", 2, "must be shares"),
        ("shop v2 --steps 5 --timeout 1m", 2, "shorter than --every"),
    ],
)
def test_a_mistake_is_refused_with_advice(shop, line, code, words):
    done = shop.run(line)
    assert (done.exit_code, shop.release) == (code, None)
    assert words in done.stderr


@pytest.mark.parametrize("shop", [{"schema": 11}], indirect=True)
@pytest.mark.parametrize("line", ["shop", "shop v2 10", "shop v2 --steps 5"])
def test_replicas_that_know_no_canaries_say_so(shop, line):
    assert "`registry upgrade finalize`" in shop.run(line).stderr
    with web_server(lambda *_: (404, '{"code": "not_found"}')) as url:
        assert "too old" in run(url, "canary", *line.split()).stderr


def answer(calls=0, **fields):
    traffic = {"calls_per_second": 1, "error_ratio": 0, "p95_ms": 12}
    versions = [
        {"version": "v1", "listed": 1, "share_pct": 100, "calls": calls},
        {"version": "v2", "listed": 1, "traffic": traffic},
    ]
    instance = {"address": "a:1", "version": "v2", "calls": 8, "errors": 2}
    instance["given_up"] = 4
    usual = {"service_name": "shop", "policy_etag": "e", "versions": versions}
    usual["instances"] = [instance | {"traffic": traffic}]
    return 200, json.dumps(usual | fields)


def test_instances_have_rows_of_their_own():
    with web_server(lambda *_: answer()) as url:
        done = run(url, "canary", "shop", "--instances")
    assert rows(done)[1:] == [["a:1", "v2", "8", "25.0%", "12ms"]]
    assert "a:1: 50.0% of its calls given up" in done.stderr


def test_a_version_that_takes_calls_after_a_promotion_is_named():
    versions = [
        {"version": version, "listed": 1, "share_pct": pct}
        for version, pct in (("v1", 0), ("v2", 50), ("v3", 50))
    ]
    canary = {"version": "v2", "phase": "promoted", "pct": 50}
    with web_server(lambda *_: answer(versions=versions, canary=canary)) as url:
        _, warning = run(url, "canary", "shop").stderr.splitlines()
    assert warning.startswith("v3 came later, and gets 50 % of the calls")
    assert warning.endswith("registry canary shop v3 10")


def test_rows_that_are_left_out_are_counted():
    with web_server(
        lambda *_: answer(versions_left_out=2, instances_left_out=3)
    ) as url:
        assert "2 more versions" in run(url, "canary", "shop").stderr
        assert "3 instances" in run(url, "canary", "shop", "--instances").stderr


@pytest.mark.parametrize(
    ("phase", "line", "effect"),
    [
        ("running", "", "get each version at its share of the instances"),
        ("running", "v2 5", "get each version at its share of the instances"),
        ("rolled_back", "--abort", "reach v2 until you stop those instances"),
        ("promoted", "v2 --steps 5", "reach v2 until you stop those instances"),
    ],
)
def test_callers_that_ignore_policies_are_named(phase, line, effect):
    fields = {
        "canary": {"version": "v2", "phase": phase, "pct": 5},
        "callers_without_policies": [
            {"name": "cart\x1b", "protocol": "dns"},
            {"name": "web", "protocol": "eureka", "fetches_everything": True},
        ],
        "callers_without_policies_count": 3,
    }
    with web_server(lambda *_: answer(**fields)) as url:
        done = run(url, "canary", "shop", *line.split())
    named = "cart\\x1b (DNS), web (Eureka, if it calls this service) and 1 more"
    assert f"{effect}: {named}" in done.stderr


def test_the_replica_that_knows_most_calls_is_kept():
    calls = {"a": 500, "b": 500}
    with (
        web_server(lambda *_: answer(calls["a"])) as a,
        web_server(lambda *_: answer(calls["b"])) as b,
    ):
        service = CanaryClient([unused_url(), a, b], "shop")
        assert service.read().calls == 500
        calls.update(a=3, b=600)  # A restart.
        assert service.read().calls == 600
        calls.update(a=700, b=610)
        assert service.read().calls == 610
        calls.update(a=3, b=590)  # Old calls are forgotten.
        assert service.read().calls == 590


@pytest.fixture
def before_write(monkeypatch):
    """Run one of these between each read and write of the command."""
    changes, write = [], CanaryClient._write

    def late(*arguments):
        if changes:
            changes.pop(0)()
        return write(*arguments)

    monkeypatch.setattr(CanaryClient, "_write", late)
    return changes


@pytest.mark.parametrize(
    ("pct", "code", "end"), [(None, 0, 10), (10, 0, 10), (40, 1, 40)]
)
def test_a_change_gives_way_only_to_another_release(shop, before_write, pct, code, end):
    def other():
        shop.put("/services/shop/canary", {"version": "v2", "pct": pct})

    before_write.append(other if pct else shop.tune)
    assert shop.run("shop v2 10").exit_code == code
    assert shop.release == ("running", end)


def test_steps_end_in_a_promotion_although_the_policy_changes(
    shop, before_write, capsys
):
    before_write += [shop.tune, lambda: None] * 3
    assert shop.steps(shop.called) == 0
    lines = capsys.readouterr().out.splitlines()
    passed = [line.split(":")[1][4:] for line in lines if line.endswith("passed")]
    assert passed == ["step 1 of 2, 5 %", "step 2 of 2, 25 %"]
    assert lines[-1] == "shop v2 is promoted"

    again = shop.run("shop v2 --steps 5,25,100")
    assert (again.exit_code, shop.release) == (0, ("promoted", 100))
    assert "earlier" in again.stdout


class LosesAnswers(CanaryClient):
    def _write(self, *arguments):
        super()._write(*arguments)
        raise Unavailable("no replica could answer")


@pytest.mark.parametrize(
    ("errors", "code", "end"), [(0, 0, ("promoted", 100)), (20, 1, ("rolled_back", 0))]
)
def test_lost_answers_change_no_result(shop, capsys, errors, code, end):
    service = LosesAnswers([shop.url], "shop")
    assert shop.steps(lambda: shop.called(errors), service) == code
    assert shop.release == end
    assert "somebody" not in "".join(capsys.readouterr())


def test_a_share_that_a_person_has_set_stays(shop, capsys):
    body = {"version": "v2", "pct": 40}
    assert shop.steps(lambda: shop.put("/services/shop/canary", body)) == 1
    assert shop.release == ("running", 40)
    said = capsys.readouterr().err
    assert "somebody has set its share to 40 %; calls go to v1 (60 %)" in said


def test_without_calls_it_rolls_back_and_says_why_in_json(shop):
    done = shop.run("shop v2 --steps 5 --every 0.1 --timeout 0.1 --output json")
    problem = json.loads(done.stderr)
    assert (done.exit_code, done.stdout, problem["code"]) == (1, "", "rolled_back")
    assert "no caller has reported a call" in problem["detail"]
    assert "`registry proxy`" in problem["detail"]
    assert problem["traffic"]["canary"]["phase"] == "rolled_back"


@pytest.mark.parametrize("number", NUMBERS)
def test_a_signal_rolls_back_and_a_second_one_does_not_stop_that(
    shop, before_write, capsys, number
):
    def interrupt():
        shop.called()
        signal.raise_signal(number)

    before_write += [lambda: None, shop.tune, interrupt]
    with heard():
        assert shop.steps(interrupt) == 1
    assert shop.release == ("rolled_back", 0)
    assert f"rolled back: the command got {number.name}" in capsys.readouterr().err


def test_a_rollback_that_fails_says_what_is_in_force(shop, capsys):
    class WithoutLeader(CanaryClient):
        def roll_back(self, version):
            raise Unavailable("no leader")

    service = WithoutLeader([shop.url], "shop")
    assert shop.steps(lambda: shop.called(errors=50), service) == 3
    progress, said = capsys.readouterr()
    assert progress.count("cannot roll back yet") in (2, 3)
    assert "shop v2 is NOT rolled back, and may get 5 % of the calls" in said
    assert said.endswith("registry canary shop v2 --abort\n")


def test_closed_output_rolls_back_with_exit_code_1(shop):
    reading, writing = os.pipe()
    os.close(reading)
    with open(writing, "wb") as closed:
        done = subprocess.run(
            [sys.executable, "-m", "registry", "canary", "shop", "v2", "--steps", "5"],
            env=environment({"SERVICE_REGISTRY_URL": shop.url}),
            stdout=closed,
            stderr=closed,
            timeout=MAX_WAIT_S,
            check=False,
        )
    assert (done.returncode, shop.release) == (1, ("rolled_back", 0))


@pytest.fixture
def policy(shop, tmp_path):
    """Run `registry policy shop`; FILE has the given fields."""

    def command(line, **fields):
        (file := tmp_path / "policy.json").write_text(json.dumps(fields))
        return run(shop.url, "policy", "shop", *line.replace("FILE", str(file)).split())

    return command


@pytest.mark.slow
@pytest.mark.parametrize(
    ("step", "line", "what"),
    [
        ("--abort", "set FILE", "a rollback"),
        ("--abort", "set FILE --dry-run", "a rollback"),
        ("--abort", "undo", "a rollback"),
        ("--promote", "reset", "a promotion"),
        ("10", "edit", "a running release"),
    ],
)
def test_a_change_that_ends_a_release_says_so(
    shop, policy, monkeypatch, step, line, what
):
    monkeypatch.setattr("click.edit", lambda *_, **__: "{}")
    shop.run("shop v2 5")
    shop.run(f"shop v2 {step}")
    assert policy(line).stderr.count(f"This change ends {what}") == 1


def test_a_release_is_kept_although_its_split_changes(shop, policy, monkeypatch):
    shop.run("shop v2 5")
    read = CanaryClient.read

    def overtaken(service):
        traffic = read(service)
        ask(shop.url, "/services/shop/canary/abort", method="POST", body={})
        return traffic

    monkeypatch.setattr(CanaryClient, "read", overtaken)
    route = {"match": {"user": "ann"}, "subset": {"version": "v1"}}
    done = policy("set FILE --keep-release", routes=[route], retry={"attempts": 4})

    assert (done.exit_code, shop.release) == (0, ("rolled_back", 0))
    assert "This change ends" not in done.stderr
    now = ask(shop.url, POLICY)
    assert (now["routes"][0], now["retry"]["attempts"]) == (route, 4)


def test_only_another_default_route_conflicts_with_a_release(shop, policy):
    line, other = "set FILE --keep-release", [{"subset": {"version": "v1"}}]
    assert policy(line, routes=other).exit_code == 0
    shop.run("shop v2 5")

    assert "conflicts with the split" in policy(line, routes=other).stderr
    assert "not valid" in policy(line, routes=7).stderr
    assert policy(line, routes=[{"subset": {}}]).exit_code == 0
    assert policy(line, **ask(shop.url, POLICY).json).exit_code == 0
    assert shop.release == ("running", 5)


def test_too_few_instances_for_a_share_are_named(shop, capsys):
    assert "overloaded" not in shop.run("shop v2 50").stderr
    assert "needs 2 instances to take 60 % (1 listed)" in shop.run("shop v2 60").stderr
    assert "needs 2 instances to take 100 %" in shop.run("shop --promote").stderr
    shop.run("shop --abort")

    assert shop.steps(shop.called) == 0
    said = capsys.readouterr().err
    assert "shop v2 needs: 1 for 5 %, 1 for 25 %, 2 for 100 %" in said
    assert said.count("may be overloaded") == 1


@pytest.mark.parametrize("line", ["", "--promote", "v2 --steps 5"])
def test_the_table_and_a_promotion_say_what_was_not_judged(line):
    own = json.loads(answer()[1])["versions"][1] | {
        "calls": 90,
        "given_up": 40,
        "client_errors": 3,
        "period_seconds": 70,
        "compared": ["failures"],
        "not_compared": ["speed was not judged"],
    }
    canary = {"version": "v2", "phase": "promoted", "pct": 100}
    with web_server(lambda *_: answer(versions=[own], canary=canary)) as url:
        said = run(url, "canary", "shop", *line.split()).stderr
        printed = run(url, "canary", "shop", *line.split(), "--output", "json").stdout
    assert said.count("speed was not judged") == 1
    assert not line or json.loads(printed)["not_compared"] == own["not_compared"]
    assert line or "1m10s: 90 calls, 0 failed, 40 given up, 3 with 4xx" in said


@pytest.mark.slow
def test_the_script_of_the_guide_adds_the_instances_of_each_step(
    shop, tmp_path, pytestconfig
):
    guide = (pytestconfig.rootpath / "docs/guides/canary.md").read_text()
    script = f"""
        registry() {{ '{sys.executable}' -m registry "$@" --every 0.1; }}
        kubectl() {{ touch '{tmp_path}'/$5; }}
        {re.search("set -o pipefail[^`]+", guide)[0]}"""
    shop.lose("v2")
    for number in range(3, 9):
        shop.add(number, "v1")
    scaled = {}

    def has_ended():
        for count in {int(file.name) for file in tmp_path.iterdir()} - scaled.keys():
            before, scaled[count] = max(scaled, default=0), shop.release
            for number in range(before, count):
                shop.add(100 + number, "v2")
        if shop.release:
            shop.called()
        return process.poll() is not None

    env = environment({"SERVICE_REGISTRY_URL": shop.url})
    with subprocess.Popen(["bash", "-c", script], env=env, process_group=0) as process:
        try:
            wait_until(has_ended, "the end of the release")
        finally:
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)
    assert (process.returncode, shop.release) == (0, ("promoted", 100))
    assert {n: at and at[1] for n, at in scaled.items()} == {
        1: None,
        2: 5,
        4: 25,
        8: 50,
    }


def test_json_tells_a_pipeline_once_how_many_instances_to_start(shop, capsys):
    schedule = replace(SCHEDULE, wait_s=0.3)
    assert shop.steps(shop.called, schedule=schedule, as_json=True) == 1
    printed = capsys.readouterr()
    assert printed.out == '{"instances_needed": 2, "pct": 100.0}\n'
    assert shop.release == ("rolled_back", 0)


def test_the_preview_of_an_undo_to_an_earlier_step_ends_no_release(shop):
    shop.run("shop v2 5")
    earlier = ask(shop.url, POLICY).json
    shop.run("shop v2 25")
    present = ask(shop.url, POLICY)["position"]

    for position, count in ((earlier["position"], 0), (present, 1), (None, 1)):
        body = earlier | {"position": position}
        preview = ask(shop.url, f"{POLICY}/preview", method="POST", body=body)
        assert len(preview["warnings"]) == count


def test_steps_say_what_they_have_unlisted_and_spared(shop, capsys):
    shop.add(4, "v2", tags=["admin"])
    service = CanaryClient([shop.url], "shop", unlists=True)
    assert shop.steps(lambda: shop.called(errors=50), service) == 1
    assert (
        "v2 has 1 unlisted instance, and 1 still listed, as no other version serves"
        " the tag admin"
    ) in capsys.readouterr().err


def test_before_the_upgrade_unlist_refuses_steps_but_not_a_rollback(shop):
    shop.agree(12)
    assert shop.run("shop v2 5 --unlist").exit_code == 2
    refused = shop.run("shop v2 --steps 5 --unlist")
    assert (refused.exit_code, shop.release) == (1, None)
    assert "upgrade finalize" in refused.stderr
    done = shop.run("shop v2 --abort --unlist")
    assert (done.exit_code, shop.release) == (1, ("rolled_back", 0))
    assert "is rolled back, but it is NOT unlisted" in done.stderr


@pytest.mark.parametrize(
    ("shop", "is_kept"), [({}, True), ({"schema": 12}, False)], indirect=["shop"]
)
def test_a_later_command_knows_how_many_old_instances_there_were(shop, is_kept):
    shop.run("shop v2 5")
    shop.lose("v1")
    shop.add(4, "v1")
    shop.run("shop v2 50")
    assert ("needs 2 instances" in shop.run("shop --promote").stderr) == is_kept


@pytest.mark.parametrize("keeps", [False, True])
def test_a_preview_knows_whether_the_unlisting_ends(shop, keeps):
    shop.add(4, "v2")
    shop.run("shop v2 --abort --unlist")
    body = ask(shop.url, POLICY).json if keeps else {}
    preview = ask(shop.url, f"{POLICY}/preview", method="POST", body=body)
    pcts = [one["share_pct"] for one in preview["routes"][0]["versions"]]
    assert pcts == ([100] if keeps else [50, 50])


def test_a_new_release_says_that_unlisted_instances_are_back(shop, capsys):
    warning = "v2 is listed again, with 1 earlier instance;"
    shop.run("shop v2 --abort --unlist")
    assert warning in shop.run("shop v2 5").stderr
    shop.run("shop v2 --abort --unlist")
    shop.steps(shop.called)
    assert capsys.readouterr().err.count(warning) == 1


def test_a_new_attempt_shows_no_figures_of_the_last(shop, capsys):
    shop.run("shop v2 5")
    shop.called(errors=50)
    shop.run("shop --abort")
    shop.lose("v2")
    shop.steps(lambda: None, schedule=replace(SCHEDULE, wait_s=0.1))
    assert "before step 1: waiting for 1 instance" in capsys.readouterr().out


def test_a_version_with_calls_is_not_said_to_have_none_after_a_release(shop):
    shop.run("shop v2 5")
    shop.called()
    shop.put(POLICY, {})
    assert "v1: none of its calls has been compared yet" in shop.run("shop").stderr


def test_steps_do_not_blame_a_doubt_on_too_few_calls(shop, capsys):
    shop.run("shop v2 5")
    shop.called(errors=5)
    shop.called(errors=5)
    shop.steps(lambda: None)
    assert "within 1s: undecided (2.5 % of 400 calls" in capsys.readouterr().err


def test_steps_say_where_to_look_for_lost_instances(shop, capsys):
    shop.steps(lambda: shop.lose("v2"))
    assert "a crash; `registry why shop` shows" in capsys.readouterr().err


@pytest.mark.parametrize("unlists", [False, True])
def test_steps_suggest_unlist_only_if_it_is_missing(shop, capsys, unlists):
    class WithDnsCaller(CanaryClient):
        def share(self, version, pct):
            traffic = super().share(version, pct)
            traffic.callers_without_policies_count = 1
            return traffic

    shop.steps(shop.called, WithDnsCaller([shop.url], "shop", unlists=unlists))
    assert ("only with --unlist" in capsys.readouterr().err) != unlists


@pytest.mark.parametrize(("timeout_s", "warns"), [(1.0, True), (3_600.0, False)])
def test_steps_warn_at_the_start_of_too_little_traffic(shop, capsys, timeout_s, warns):
    shop.called()

    assert shop.steps(shop.called, schedule=replace(SCHEDULE, timeout_s=timeout_s)) == 0
    assert ("a good version may be rolled back" in capsys.readouterr().err) == warns
