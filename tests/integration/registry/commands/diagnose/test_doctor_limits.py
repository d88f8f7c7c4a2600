"""What `GET /limits`, the metrics and the doctor say of a limit that fills up."""

import json
from typing import Any

import pytest

from registry.wire.limits import LimitUse
from tests.support.api.crowds import read, run, serving
from tests.support.api.harness import Harness
from tests.support.api.key_store import gate_with, limit, put
from tests.support.api.tokens import by

pytestmark = pytest.mark.slow


async def findings(api: Harness) -> list[Any]:
    found = json.loads((await run(api, "doctor", "--output", "json")).stdout)
    return [one for one in found["findings"] if "the limit on" in one["text"]]


async def fill(api: Harness, folder: str) -> None:
    limit(api, keys=20)
    for number in range(20):
        await put(api, f"{folder}/{number}")
        api.context.quotas.follow_growth()


async def test_the_doctor_prints_only_a_quoted_preview_for_keys() -> None:
    async with serving() as api:
        await fill(api, "-it's")

        (found,) = await findings(api)

    assert (found["code"], found["severity"]) == ("keys_full", "problem")
    assert "what grows most is refused: 20 of 20 keys" in found["text"]
    assert (
        """growth goes to the keys "-it's/*": they now take about 100%"""
        in found["text"]
    )
    assert """`registry purge keys --dry-run -- '-it'"'"'s/*'`""" in found["advice"]


async def test_without_seen_growth_the_doctor_names_the_largest_part_and_no_purge():
    async with serving() as api:
        await put(api, *(f"vault/{n}" for n in range(20)))
        limit(api, keys=20)

        (found,) = await findings(api)

    assert "The largest part goes to the keys 'vault/*'" in found["text"]
    assert "purge" not in found["advice"]


async def test_the_advice_depends_on_what_fills_the_limit() -> None:
    advice = {
        LimitUse("memory", 2**61, 2**61, "services", "shop", 0.05): "all of that is",
        LimitUse("key_bytes", 8, 10, "keys", "vault/*", 0.6, 0.1): "all of that is",
        LimitUse("sessions", 8, 10, "sessions", "a-*", 0.1, 0.9): "purge sessions",
        LimitUse("drains", 8, 10, "services", "a-*", 1): "purge drains 'a-*'",
        LimitUse("services", 9, 10, "services", "*", 1): "No prefix",
        LimitUse("novel", 9, 10, "address", "10.0.0.1", 1): "restart that client",
    }
    async with serving() as api:
        api.context.quotas.add_source(lambda: [*advice, LimitUse("policies", 7, 10)])

        found = await findings(api)

    assert [one["severity"] for one in found] == ["problem", *["note"] * 5]
    for words in advice.values():
        assert sum(words in one["advice"] for one in found) == [*advice.values()].count(
            words
        )


async def test_hidden_characters_of_a_filler_are_shown_as_escapes() -> None:
    async with serving() as api:
        await fill(api, "a\u202e\x1b")

        metrics = (await api.get("/metrics")).body.decode()
        said = (await run(api, "doctor")).output

    assert r'filler="a\\u202e\\x1b/*"' in metrics
    assert not {"\u202e", "\x1b"} & {*metrics, *said}


async def test_a_filler_is_shown_only_to_those_who_may_see_it() -> None:
    fillers = {
        ("services", "job-*"): "job-*", ("services", "job*"): "",
        ("keys", "tmp/a/b/c"): "tmp/a/b/c", ("keys", "top/"): "",
        ("sessions", "job-*"): "job-*",
        ("sessions", "worker"): "worker", ("locks", "nightly"): "",
        ("locks", "leader:job-1"): "leader:job-1", ("address", "10.0.0.1"): "",
    }  # fmt: skip
    uses = [LimitUse(f"x{n}", 9, 10, *one, 1) for n, one in enumerate(fillers)]
    rights = 'discover = ["job-*"]\nread_keys = ["tmp/*"]'
    async with serving(gate=gate_with(rights)) as api:
        api.context.quotas.add_source(lambda: uses)

        shown = (await read(api, "/limits", by("guest")))["limits"]
        metrics = (await api.get("/metrics", by("ops"))).body.decode()

    assert [one["filler"] for one in shown[-len(uses) :]] == list(fillers.values())
    for labels in (
        '"job-*",kind="services"', '"tmp/a/*",kind="keys"', '"",kind="keys"',
        '"",kind="sessions"', '"job-*",kind="sessions"',
    ):  # fmt: skip
        assert f"registry_limit_filler_ratio{{filler={labels}," in metrics
