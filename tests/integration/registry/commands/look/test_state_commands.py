"""What the commands say about the states of services, against a replica."""

import asyncio
import json
from collections.abc import Iterator
from unittest import mock

import pytest
from structlog.testing import capture_logs

from registry.commands.asking.all_replicas import Place
from registry.commands.asking.replicas import authorization_for
from registry.commands.diagnose.why import MAX_DESCRIBED, merged_lines
from registry.commands.look import service_list
from registry.commands.look.states import Headlines, descriptions
from registry.wire.explanations import Why
from registry.wire.reading import read
from registry.wire.states import ServiceHealth
from tests.integration.registry.commands.invoking import doctor, piped, shown
from tests.support import command_line
from tests.support.api.outages import Bed, bed
from tests.support.api.tokens import TOKENS
from tests.support.fakes.canned_server import canned_server
from tests.support.why_answers import why_answer

CONTACT = {"owner": "team-pay", "runbook": "https://wiki.example/checkout"}


@pytest.fixture(autouse=True)
def _no_log() -> Iterator[None]:
    """The replica logs to the same stdout as the commands."""
    with capture_logs():
        yield


async def unhealthy(at: Bed, name: str, host: str) -> None:
    service_id = await at.start(name, host)
    await at.send("POST", f"/heartbeat/{service_id}", {"status": "unhealthy"})


async def with_problems(at: Bed) -> None:
    """`checkout` keeps crashing, `shop` has lost an instance, `api` is healthy."""
    await at.start("api", "10.0.0.4")
    await at.start("shop", "10.0.0.2")
    await at.crash("shop", "10.0.0.3")
    for _ in range(3):
        await at.crash("checkout", metadata=CONTACT)
    await at.start("checkout", metadata=CONTACT)
    await at.look_up("checkout", "web")


# -- expect


async def test_an_expectation_is_set_shown_listed_and_removed() -> None:
    async with bed() as at:
        await at.start("shop", metadata={"registry-expect": 1})

        done = await piped(at, "expect shop 3")
        listed = await piped(at, "expect")
        one = await piped(at, "expect shop --output json")
        removed = await piped(at, "expect shop --remove")
        again = await piped(at, "expect shop --remove")

    assert (done.stdout, done.exit_code) == ("shop should list 3 instances\n", 0)
    assert done.stderr.startswith("shop is degraded: 1 listed of 3 expected")
    assert listed.stdout.split() == ["service", "expected", "shop", "3"]
    said = {"service_name": "shop", "instances": 3, "expected_by": "operator"}
    assert json.loads(one.stdout) == said
    assert "should list 1 instance by its metadata" in removed.stderr
    assert again.stdout == "shop: no operator had set an expectation\n"


async def test_an_expectation_for_an_unknown_name_gets_a_hint() -> None:
    async with bed() as at:
        await at.start("shop")
        done = await piped(at, "expect shpo 0")

    assert (done.stdout, done.exit_code) == ("shpo may be empty\n", 0)
    assert "did you mean shop?" in done.stderr
    assert "`registry expect shpo --remove`" in done.stderr


@pytest.mark.parametrize(
    "words", ["x -1", "x 1.5", "x three", "x 1000001", "x 3 --remove", "--remove"]
)
def test_a_wrong_expectation_is_wrong_usage(words: str) -> None:
    done = command_line.run(command_line.unused_url(), "expect", *words.split())

    assert (done.exit_code, "NUMBER" in done.stderr) == (2, True)


@pytest.mark.parametrize(
    ("answers", "advice"),
    [
        ({}, "too old to know expectations"),
        ({"code": "upgrade_pending"}, "only after `registry upgrade finalize`"),
        ({"code": "not_permitted", "detail": "it needs register"}, "it needs register"),
    ],
)
def test_a_refused_expectation_says_why(answers: dict[str, str], advice: str) -> None:
    canned = {"PUT /services/x/expectation": (409, json.dumps(answers))}
    with canned_server(canned if answers else {}) as server:
        done = command_line.run(server.url, "expect", "x", "1")

    assert (done.exit_code, advice in done.stderr) == (1, True)


# -- services


async def test_a_terminal_gets_the_states_and_a_pipe_its_columns() -> None:
    async with bed() as at:
        await with_problems(at)
        lines = (await shown(at, "services")).splitlines()
        pipe = await piped(at, "services")
        said = json.loads((await piped(at, "services --output json")).stdout)
        one = json.loads((await piped(at, "services checkout --output json")).stdout)
        shop = await shown(at, "services shop")

    heads = [line.split()[:3] for line in lines if line[:1].strip()]
    assert heads == [
        ["checkout", "is", "down"],
        ["shop", "is", "degraded"],
        ["service", "state", "instances"],
        ["api", "healthy", "1"],
    ]
    assert {"  callers: web", "  owner: team-pay"} <= set(lines)
    rows = "service instances healthy api 1 1 checkout 1 1 shop 1 1"
    assert (pipe.stdout.split(), pipe.exit_code) == (rows.split(), 0)
    assert "keeps crashing" in pipe.stderr
    assert "1 service is degraded: shop" in pipe.stderr
    assert [one["health"] for one in said["states"]["services"]] == ["down", "degraded"]
    assert (one["health"], one["state"]) == ("down", "down")
    assert shop.startswith("shop is degraded since")


async def test_many_services_do_not_hide_a_problem(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(service_list, "MAX_HEALTHY_ROWS", 2)
    async with bed() as at:
        await unhealthy(at, "mail", "10.0.0.2")
        for port in range(1, 18):
            await at.crash(f"gone-{port}", port=port)
        for port in range(1, 4):
            await at.start(f"well-{port}", "10.0.0.3", port=port)
        text, every = await shown(at, "services"), await shown(at, "services --all")

    assert text.startswith("18 services went down within one minute")
    assert (text.count(" is down since"), "mail is down" in text) == (2, True)
    assert text.endswith("18 down, 3 healthy; --all also lists the healthy ones\n")
    assert ("well-1" in text, "well-1" in every) == (False, True)


async def test_services_that_went_down_together_are_named_with_their_host() -> None:
    async with bed("ops", "guest") as at:
        await at.crash("cafe", "10.0.0.2")
        for port in range(1, 6):
            await at.crash(f"rack-{port}", "10.0.0.8", port=port)
        since = (await at.get("/states"))["together"]["since"]
        text = " ".join((await shown(at, "services", TOKENS["ops"][0])).split())
        narrow = await shown(at, "services", TOKENS["guest"][0])

    assert text.startswith(f"6 services went down within one minute of {since}, ")
    assert "(cafe, rack-1, rack-2 and 3 more): 5 of them were last on the host" in text
    assert "rack" not in narrow


async def test_a_group_hides_no_other_owner() -> None:
    async with bed() as at:
        await at.crash("pay", metadata=CONTACT)
        for port in range(1, 6):
            await at.crash(f"job-{port}", port=port)
        text = await shown(at, "services")

    (group,) = (line for line in text.splitlines() if "same reason" in line)
    assert (group.count("job-"), "pay" in group) == (4, False)
    assert "owner: team-pay" in text


def lost(name: str, minute: int, owner: str = "") -> ServiceHealth:
    problem = {"code": "lost", "text": "its last instance was lost", "cause": "expired"}
    state = {"service_name": name, "health": "down", "problems": [problem]}
    since = f"2026-07-01T10:{minute:02}:00Z"
    return read(state | {"since": since, "owner": owner}, ServiceHealth)


def test_equal_causes_at_other_times_are_no_group() -> None:
    states = [*(lost(name, 30) for name in "abcde"), lost("old", 2)]

    found = [(one.state.service_name, one.alike) for one in descriptions(states, 9)]

    assert found == [("a", list("bcde")), ("old", [])]


def test_the_owners_of_one_incident_do_not_push_out_another() -> None:
    states = [*(lost(name, 30, owner=name) for name in "abcde"), lost("old", 2)]

    names = [one.state.service_name for one in descriptions(states, 3)]

    assert names == ["a", "b", "old"]


async def test_an_older_replica_shows_a_narrow_token_its_states(monkeypatch) -> None:
    ignored = mock.Mock(read=lambda _: None)
    monkeypatch.setattr("registry.protocols.native.messages.options.PERMITTED", ignored)
    async with bed("ops", "guest") as at:
        await at.crash("secret", "10.0.0.2")
        calm = await shown(at, "services", TOKENS["guest"][0])
        await at.crash("cafe")
        text = await shown(at, "services", TOKENS["guest"][0])
        refused = await piped(at, "services", TOKENS["guest"][0])

    assert text.startswith("cafe is down")
    assert "secret" not in text
    assert "Error: the lines above show all problems of the services that" in text
    assert "may discover have no problem. Only the full list is refused" in calm
    assert "not_permitted" in calm
    assert "--permitted" not in refused.stderr


# -- why


async def why(at: Bed, query: str, *, is_terminal: bool = True) -> str:
    """The harness does not know its own address, so name it."""
    members = ({"a": Place(at.api.url)}, authorization_for([at.api.url]))
    with mock.patch(
        "registry.commands.diagnose.why.member_places", return_value=members
    ):
        if is_terminal:
            return await shown(at, f"why {query}")
        return (await piped(at, f"why {query}")).output


async def test_why_says_each_fact_of_a_state_once() -> None:
    async with bed() as at:
        await with_problems(at)
        text = await why(at, "checkout")

    assert text.startswith("checkout is down since")
    for fact in ("is down", "keeps crashing", "exit code 3", "web", *CONTACT.values()):
        assert text.count(fact) == 1, fact


async def test_why_in_a_pipe_begins_with_the_state_on_stderr() -> None:
    async with bed() as at:
        await with_problems(at)
        await at.send("DELETE", f"/deregister/{await at.start('job')}")
        members = ({"a": Place(at.api.url)}, authorization_for([at.api.url]))
        with mock.patch(
            "registry.commands.diagnose.why.member_places", return_value=members
        ):
            shop, job, api = [
                await piped(at, f"why {n}") for n in ("shop", "job", "api")
            ]

    assert shop.output.startswith("shop is degraded")
    assert shop.stdout.startswith("shop: 1 of 1 healthy\n- 10.0.0.2:80 is healthy")
    assert job.output.startswith("job is idle")
    assert job.stdout.startswith("job: 0 of 0 healthy")
    assert api.stderr == ""


def test_why_says_a_warning_of_many_requests_and_replicas_once() -> None:
    def answer(*seconds: int) -> Why:
        text = "POST /register from 10.0.0.1 at 2026-07-01T10:00:0{}Z: odd ttl"
        return why_answer(
            findings=[{"code": "warned", "text": text.format(s)} for s in seconds]
        )

    with mock.patch("registry.commands.diagnose.why.is_terminal", return_value=True):
        lines = merged_lines({"a": answer(1, 4), "b": answer(2), "c": answer()}, {})

    assert lines == [
        "- POST /register from 10.0.0.1, last at 2026-07-01T10:00:04Z: odd ttl"
    ]


async def test_why_groups_equal_causes_in_a_terminal() -> None:
    async with bed() as at:
        for number in range(1, 9):
            await unhealthy(at, "shop", f"10.0.0.{number}")
        await at.send("POST", "/hosts/10.0.0.8/drain", {"reason": "kernel"})
        text, pipe = await why(at, "shop"), await why(at, "shop", is_terminal=False)

    group, drained = (line for line in text.splitlines() if line.startswith("- "))
    assert group.startswith("- each of 7 instances is unhealthy since")
    assert group.endswith("10.0.0.5:80 and 2 more)")
    assert drained.startswith("- 10.0.0.8:80 is drained since")
    assert pipe.count(":80 is unhealthy since") == 7


@pytest.mark.parametrize("is_terminal", [True, False])
@pytest.mark.parametrize("query", ["db", "10.0.0.1"])
async def test_why_names_the_maintenance(query: str, is_terminal: bool) -> None:
    async with bed() as at:
        service_id = await at.start("db")
        await at.start("cache", port=81)
        await at.send("PUT", "/machines/10.0.0.1/maintenance", {"reason": "new disk"})
        await at.send("DELETE", f"/deregister/{service_id}?crashed=killed")
        text = await why(at, query, is_terminal=is_terminal)

    cause = text.partition("db is idle: none listed\n")[2].splitlines()[0]
    assert "maintenance: new disk" in cause


@pytest.mark.parametrize("is_missed", [True, False])
async def test_a_maintenance_that_is_over_is_told_in_the_past(is_missed: bool) -> None:
    async with bed() as at:
        service_id = await at.start("db")
        await at.send("PUT", "/machines/10.0.0.1/maintenance", {"reason": "new disk"})
        await at.send("DELETE", f"/deregister/{service_id}?crashed=killed")
        await at.send("DELETE", "/machines/10.0.0.1/maintenance")
        if is_missed:
            await at.keep_asking("db")
        text = await why(at, "db")

    assert "drained while machine 10.0.0.1 was in maintenance: new disk" in text
    assert "is in maintenance" not in text


@pytest.mark.parametrize("is_terminal", [True, False])
async def test_a_check_without_a_report_has_not_failed(is_terminal: bool) -> None:
    checks = [{"id": name, "kind": "reported", "ttl_seconds": 60} for name in "ab"]
    async with bed() as at:
        await at.start("cron", checks=checks, initial_status="starting")
        text = await why(at, "cron", is_terminal=is_terminal)

    assert "waiting for check b: no report yet" in text
    assert "fail" not in text


# -- the doctor, and the others


async def test_the_doctor_reports_the_states() -> None:
    async with bed() as at:
        await with_problems(at)
        text = await doctor(at)
        headline = await asyncio.to_thread(Headlines(30).ask, [at.api.url])

    assert "1 service is down and 1 degraded:" in text.splitlines()[0]
    assert "keeps crashing" in text
    assert "callers: web" in text
    assert "- 1 service is degraded\n    shop is degraded" in text
    assert headline.text == "1 service is down: checkout; 1 service is degraded: shop"


@pytest.mark.parametrize("line", ["dismiss job", "expect job 0"])
async def test_the_doctor_leaves_out_what_an_operator_has_accepted(line: str) -> None:
    async with bed() as at:
        await at.start("api", "10.0.0.4")
        for port in (1, 2, 3):
            service_id = await at.start("job", port=port)
            await at.send("POST", f"/heartbeat/{service_id}", {"status": "unhealthy"})
        await piped(at, line)
        text, said = await doctor(at), json.loads(await doctor(at, "--output json"))

    assert "job" not in text
    assert (said["services"]["none_healthy"], said["failure_summary"]) == ([], None)


async def test_dismiss_says_what_it_has_ended() -> None:
    async with bed() as at:
        await with_problems(at)
        await piped(at, "expect shop 2")
        callers = await shown(at, "callers shop")
        done = await piped(at, "dismiss shop")
        said = await piped(at, "dismiss checkout --output json")

    assert callers.startswith("shop is degraded")
    assert done.output.splitlines() == [
        "shop dismissed; it is degraded: 1 listed of 2 expected",
        "  ended: 1 instance is lost, and not replaced",
        "  remains: fewer instances are listed than expected",
    ]
    ended = {"dismissed": ["checkout"], "ended": {"checkout": ["crashing"]}}
    assert json.loads(said.stdout) == ended


# -- limits, and odd texts


async def test_services_counts_the_states_beyond_its_limit(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(service_list, "MAX_STATES", 1)
    async with bed() as at:
        await with_problems(at)

        text = await shown(at, "services")

        assert "checkout is down" in text
        assert "1 more services are not healthy, and have no state here" in text
        assert "healthy" not in next(x for x in text.splitlines() if x[:4] == "shop")


async def test_why_describes_only_the_first_services_of_a_host() -> None:
    async with bed() as at:
        for number in range(MAX_DESCRIBED + 1):
            service_id = await at.start(f"job{number}", port=80 + number)
            await at.send("DELETE", f"/deregister/{service_id}?crashed=code+{number}")

        text = await why(at, "10.0.0.1")

        assert text.count(" is down since ") == MAX_DESCRIBED
        assert "\nalso job" in text


@pytest.mark.parametrize("odd", ["\x1b[2J\x07\u202e[/red]\r\n", True, 1.5, "x" * 1024])
async def test_odd_declarations_stay_text(odd: object) -> None:
    async with bed() as at:
        metadata = dict.fromkeys(("owner", "runbook", "registry-expect"), odd)
        await at.start("shop", "10.0.0.2", metadata=metadata)
        await at.crash("shop")

        for text in (await shown(at, "services"), await why(at, "shop")):
            assert all(word in text for word in ("owner:", "runbook:", "ignored:"))
            assert text.replace("\n", "").isprintable()
