"""Who has changed a policy, and taking that back: over HTTP and as commands."""

import asyncio
import json
from unittest import mock

import pytest
from click.testing import CliRunner, Result
from structlog.testing import capture_logs

from registry.commands.asking import replicas
from registry.commands.root import root
from registry.http.access import token_file
from registry.http.access.grants import Permission
from registry.state.catalog.commands import SetPolicy
from registry.state.catalog.policies.policy import Policy, Route, Subset
from tests.support.api.harness import running
from tests.support.api.outages import Bed, bed
from tests.support.api.policies_app import split
from tests.support.api.tokens import ENTRIES, TOKENS, by

POLICY = "/services/checkout/policy"
CANARY = "/services/checkout/canary"
HISTORY, UNDO = f"{POLICY}/history", f"{POLICY}/undo"


def attempts(number: int) -> dict[str, object]:
    return {"retry": {"attempts": number}}


async def start_both(at: Bed) -> None:
    await at.start("checkout", "10.0.0.1", version="v1")
    await at.start("checkout", "10.0.0.2", version="v2")


async def piped(at: Bed, line: str, stdin: object = None) -> Result:
    env = {"SERVICE_REGISTRY_URL": at.api.url, "EDITOR": "true", "VISUAL": ""}
    with capture_logs():  # The server would log into the command's stdout.
        return await asyncio.to_thread(
            CliRunner().invoke, root, f"policy {line}", env=env, input=json.dumps(stdin)
        )


async def shown(at: Bed, line: str) -> list[str]:
    with mock.patch("registry.commands.change.policy.is_terminal", return_value=True):
        return (await piped(at, line)).stdout.splitlines()


async def present(at: Bed) -> int:
    return (await at.get(POLICY))["retry"]["attempts"]


async def test_the_history_says_who_has_changed_what() -> None:
    async with bed("ops") as at:
        await at.send("PUT", POLICY, attempts(3))
        await at.send("DELETE", POLICY)
        removed, set_, first = (await at.get(HISTORY))["changes"]
        lines = (await at.get("/services/checkout/history"))["history"]

    assert (removed["by"], removed["policy"]) == ("ops", None)
    assert (set_["by"], set_["is_automatic"]) == ("ops", False)
    assert set_["summary"] == ["The field retry.attempts is 3; before, it was 2."]
    assert set_["policy"]["retry"]["attempts"] == 3
    assert (first["position"], first["at"], first["policy"]) == (0, None, None)
    assert [(line["cause"], line["cause_kind"]) for line in lines] == [
        ('policy removed by "ops": retry.attempts from 3 to 2', "policy"),
        ('policy set by "ops": retry.attempts from 2 to 3', "policy"),
    ]


def give_guest(at: Bed, rights: dict[Permission, list[str]]) -> None:
    guest = token_file.entry("guest", rights, admin=False) % TOKENS["guest"][1]
    ops = ENTRIES["ops"] % TOKENS["ops"][1]
    at.api.context.gate.tokens = token_file.read(ops + guest)


@pytest.mark.parametrize(
    ("rights", "author"),
    [
        ({Permission.DISCOVER: ["checkout"]}, "another client"),
        ({Permission.DISCOVER: ["checkout", "ops"]}, "ops"),
        ({Permission.DISCOVER: ["checkout"], Permission.POLICY: ["checkout"]}, "ops"),
    ],
)
async def test_a_mere_reader_does_not_learn_the_names_of_tokens(
    rights: dict[Permission, list[str]], author: str
) -> None:
    paths = (
        "/services/checkout/history",
        "/history?service=checkout",
        "/why?q=checkout",
    )
    async with bed("ops") as at:
        give_guest(at, rights)
        await at.send("PUT", POLICY, {"failover": ["secret"]})

        assert (await at.get(HISTORY, **by("guest")))["changes"][0]["by"] == author
        for path in paths:
            (line,) = (await at.get(path, **by("guest")))["history"]
            assert line["cause"] == f'policy set by "{author}": failover changed'


async def test_a_failover_service_needs_its_right_in_a_preview_and_an_undo() -> None:
    failover = {"failover": ["secret"]}
    async with bed("ops") as at:
        give_guest(
            at, {Permission.DISCOVER: ["checkout"], Permission.POLICY: ["checkout"]}
        )
        former = (await at.send("PUT", POLICY, failover)).json["position"]
        await at.send("DELETE", POLICY)

        undone = await at.send("POST", UNDO, {"to": former}, **by("guest"))
        previewed = await at.send("POST", f"{POLICY}/preview", failover, **by("guest"))

    assert undone.status == previewed.status == 403


async def test_an_undo_overwrites_no_change_that_it_has_not_seen() -> None:
    async with bed() as at:
        seen = await at.send("PUT", POLICY, attempts(3))
        await at.send("PUT", POLICY, attempts(4))

        refused = [
            await at.send("POST", UNDO, {"to": 0, "position": seen.json["position"]}),
            await at.send(
                "POST", UNDO, {"to": 0}, **{"If-Match": seen.headers["ETag"]}
            ),
            await at.send("POST", UNDO, {"to": 7}),
        ]

        assert {one.code for one in refused} == {"policy_changed"}
        assert await present(at) == 4


async def test_undo_says_what_it_changed_and_a_second_one_asks_which_way() -> None:
    async with bed() as at:
        await start_both(at)
        for number in (3, 4, 5):
            await at.send("PUT", POLICY, attempts(number))

        first = await piped(at, "checkout undo")
        second = await piped(at, "checkout undo")
        assert await present(at) == 4
        await piped(at, "checkout undo 3")
        assert await present(at) == 3
        too_far = await piped(at, "checkout undo 6")
        listed = await shown(at, "checkout history")

    assert first.stdout.startswith("checkout: back to the policy of ")
    assert first.stdout.endswith("The field retry.attempts is 4; before, it was 5.\n")
    assert second.exit_code == too_far.exit_code == 1
    assert "to take that undo back: registry policy checkout undo 1" in second.stderr
    assert "to go further back: registry policy checkout undo 3" in second.stderr
    assert "at most 5" in too_far.stderr
    assert listed[0].startswith(" 1  ")
    assert listed[0].endswith(" ago, by 127.0.0.1")


async def test_a_reset_can_be_undone() -> None:
    async with bed() as at:
        await at.send("PUT", POLICY, attempts(3))
        await piped(at, "checkout reset")
        await piped(at, "checkout undo")

        assert await present(at) == 3


@pytest.mark.parametrize(("verb", "left"), [("undo", 3), ("reset", 2)])
async def test_a_command_whose_answer_is_lost_acts_once(verb: str, left: int) -> None:
    real, lost = replicas.request, []

    def lose_the_first_answer(url, method, *more, **options):
        answer = real(url, method, *more, **options)
        if method != "GET" and not lost:
            lost.append(answer)
            raise ConnectionResetError
        return answer

    async with bed() as at:
        await start_both(at)
        for number in (3, 4):
            await at.send("PUT", POLICY, attempts(number))
        with mock.patch.object(replicas, "request", lose_the_first_answer):
            done = await piped(at, f"checkout {verb} --url {at.api.url},{at.api.url}/")

        assert (done.exit_code, done.stderr, len(lost)) == (0, "", 1)
        assert await present(at) == left
        assert len((await at.get(HISTORY))["changes"]) == 4


async def test_undo_takes_back_a_step_of_a_release_and_not_what_the_leader_did() -> (
    None
):
    adapted = Policy(routes=(Route(subset=Subset("v2")),))
    async with bed() as at:
        await start_both(at)
        await at.send("PUT", CANARY, {"version": "v2", "pct": 10})
        await at.send("POST", f"{CANARY}/promote")
        await at.api.context.propose(
            SetPolicy(name="checkout", policy=adapted, at_ms=0, is_automatic=True)
        )

        done = await piped(at, "checkout undo")
        canary = (await at.get("/services/checkout/traffic"))["canary"]

    assert (canary["phase"], canary["pct"]) == ("running", 10)
    assert "Real shares of the calls: v1 90 %, v2 10 %" in done.stderr
    assert "v2 is a canary with 10 % of the calls" in done.stderr


async def test_before_the_upgrade_is_finalized_undo_says_why_it_cannot() -> None:
    async with running(schema=11) as api:
        at = Bed(api, {})
        await at.send("PUT", POLICY, attempts(3))

        done = await piped(at, "checkout undo")
        assert (await at.send("POST", UNDO, {"to": 0})).code == "upgrade_pending"

    assert done.exit_code == 1
    assert "after `registry upgrade finalize`" in done.stderr


async def test_a_mistyped_reset_says_that_nothing_changed() -> None:
    async with bed() as at:
        await start_both(at)
        in_pipe = await piped(at, "chekout reset")
        in_terminal = await shown(at, "chekout reset")

    assert (in_pipe.exit_code, in_pipe.stdout) == (0, "chekout: all defaults\n")
    assert in_terminal == ["nothing changed: chekout has no policy of its own"]
    assert in_terminal[0] in in_pipe.stderr


@pytest.mark.slow
@pytest.mark.parametrize(
    "verb", ["reset", "show", "set -", "set - --dry-run", "edit", "history", "undo"]
)
async def test_a_mistyped_name_gets_the_nearest_one(verb: str) -> None:
    async with bed() as at:
        await start_both(at)
        done = await piped(at, f"chekout {verb}", attempts(3))

    assert done.exit_code == (verb == "undo")
    assert "did you mean checkout?" in done.stderr


async def test_a_service_may_be_called_like_a_new_command() -> None:
    async with bed() as at:
        done = await piped(at, "reset history")

    assert done.stdout == "history: all defaults\n"


async def test_a_dry_run_and_a_change_show_the_real_shares() -> None:
    mistyped = {"routes": [split(V1=95, v2=5)]}
    async with bed() as at:
        await start_both(at)
        dry = await piped(at, "checkout set - --dry-run", mistyped)
        assert (await at.get(POLICY))["default"] is True
        real = await piped(at, "checkout set -", mistyped)

    assert dry.stdout.endswith("calls: v1 0 % (now 50 %), v2 100 % (now 50 %)\n")
    assert real.stdout == "checkout: policy set\n"
    assert "Real shares of the calls: v1 0 %, v2 100 %" in real.stderr
    assert "did you mean v1?" in dry.stderr
    assert "did you mean v1?" in real.stderr


async def test_a_terminal_shows_what_was_set_in_sentences() -> None:
    async with bed() as at:
        await start_both(at)
        await at.send("PUT", POLICY, attempts(3))
        await at.send("PUT", CANARY, {"version": "v2", "pct": 10})

        head, *said, hint = await shown(at, "checkout")
        in_pipe = await piped(at, "checkout")
        assert await shown(at, "checkout --all") == in_pipe.stdout.splitlines()

    assert head.startswith("checkout: its own policy, set ")
    assert said == [
        "Calls go 90 % to version v1, 10 % to version v2"
        " (in reserve: any other instance).",
        "  Real shares: v1 90 %, v2 10 %",
        "The field retry.attempts is 3; the default is 2.",
    ]
    assert hint.endswith("registry policy checkout --all")


async def test_why_says_that_a_version_at_0_pct_gets_no_calls_and_sees_no_fault() -> (
    None
):
    async with bed() as at:
        old = await at.start("checkout", "10.0.0.1", version="v1")
        await at.start("checkout", "10.0.0.2", version="v2")
        await at.send("PUT", POLICY, {"routes": [split(v1=100, v2=0)]})
        (finding,) = (await at.get("/why?q=checkout"))["findings"]
        assert (await at.state("checkout"))["problems"] == []

        await at.send("DELETE", f"/deregister/{old}")
        later = (await at.get("/why?q=checkout"))["findings"]

    assert (finding["code"], finding.get("advice") or "") == ("held_back", "")
    assert "version v2 a share of 0 %" in finding["text"]
    assert "held_back" not in {one["code"] for one in later}
