"""`GET /keys` and `GET /sessions`: names and sizes within the rights, and no value."""

import random
from base64 import b64encode
from typing import Any
from urllib.parse import urlencode

import pytest

from registry.coordination.keys.folders import Folders
from registry.limits.budgets.pacer import Pacer
from registry.state.keys.machine import KeysMachine
from registry.state.keys.records import Pair
from tests.support.api.crowds import read, serving
from tests.support.api.harness import Harness
from tests.support.api.key_store import SECRET, gate_with, put, session
from tests.support.api.tokens import by


async def pages(api: Harness, path: str, **query: object) -> list[Any]:
    found = [await read(api, f"{path}?{urlencode(query)}")]
    while "next" in found[-1]:
        query["after"] = found[-1]["next"]
        found.append(await read(api, f"{path}?{urlencode(query)}"))
    return found


async def test_keys_are_listed_by_folder_with_sizes_and_holders() -> None:
    async with serving() as api:
        await put(api, "app/", "app/db/user", "app/db/x/y", "apple")
        holder = await session(api, "app/leader", Name="job", Node="n1")

        answer = await api.get("/keys?prefix=app/&sizes=true")

    assert answer.json == {
        "folders": [{"name": "app/db/", "key_count": 2, "size_bytes": 35}],
        "keys": [
            {"name": "app/", "size_bytes": 7},
            {
                "name": "app/leader",
                "size_bytes": 7,
                "holder": {"id": holder, "name": "job", "node": "n1"},
            },
        ],
        "whole": True,
    }


async def test_pages_have_each_key_and_folder_once() -> None:
    async with serving() as api:
        await put(api, "a", "a/1", "a/2", "a0 &+#", "b/c/d", "\U0010ffff")

        found = await pages(api, "/keys", limit=1)

    names = [one["name"] for page in found for one in page["folders"] + page["keys"]]
    assert names == ["a", "a/", "a0 &+#", "b/", "\U0010ffff"]


@pytest.mark.parametrize("seed", range(5))
async def test_a_listing_is_that_of_the_readable_keys_alone(seed: int) -> None:
    dice, machine = random.Random(seed), KeysMachine()

    def text(longest: int) -> str:
        return "".join(dice.choices("ab/", k=dice.randint(0, longest)))

    keys = sorted({text(5) for _ in range(150)} - {""})
    for key in keys:
        machine.store.put(Pair(key, b"v", 0, 0, "", 1, 1))
    for _ in range(100):
        patterns = [text(3) + dice.choice(("", "*")) for _ in range(dice.randint(0, 4))]
        stems, prefix = tuple(p[:-1] for p in patterns if p.endswith("*")), text(2)
        expected: dict[str, list[str]] = {}
        for key in keys:
            if key.startswith(prefix) and (key in patterns or key.startswith(stems)):
                head, slash, _ = key[len(prefix) :].partition("/")
                expected.setdefault(prefix + head + slash, []).append(key)
        tree = Folders(machine, patterns, Pacer().lane("test"))

        entries = list(tree.entries(prefix, ""))

        assert [getattr(one, "key", one) for one in entries] == list(expected)
        for place, (name, inside) in enumerate(expected.items()):
            assert list(tree.entries(prefix, name)) == entries[place + 1 :]
            if isinstance(entries[place], str):
                assert tree.count(name) == len(inside)
                assert await tree.size_bytes(name) == len("".join(inside)) + len(inside)


async def test_sessions_are_paged_oldest_first_and_name_some_keys() -> None:
    async with serving() as api:
        held = [f"lock/{number:02}" for number in range(12)]
        ids = [await session(api, *held, Name="job", Node="n1", Behavior="delete")]
        ids += [await session(api, TTL=ttl) for ttl in ("10s", "", "")]
        await api.request("PUT", f"/v1/session/renew/{ids[0]}")
        await api.request("PUT", f"/v1/session/destroy/{ids.pop(2)}")

        every = await pages(api, "/sessions", limit=2)
        endless = await pages(api, "/sessions", limit=1, endless="true")

    assert [[s["id"] for s in page["sessions"]] for page in every] == [ids[:2], ids[2:]]
    assert [page["sessions"][0]["id"] for page in endless] == [ids[0], ids[2]]
    first, second = every[0]["sessions"]
    assert (first["keys"], first["key_count"]) == (held[:10], 12)
    assert (first["name"], first["node"], first["deletes_keys"]) == ("job", "n1", True)
    assert (second["ttl"], second["endless"]) == ("10s", False)


async def test_the_totals_follow_a_snapshot() -> None:
    async with serving() as source, serving() as api:
        await session(api)
        await session(source, "a")
        await session(source)

        for _ in api.cases.machine.restore(iter(source.cases.machine.snapshot())):
            pass

        assert len((await read(api, "/sessions?endless"))["sessions"]) == 2
        assert api.context.key_meter.usage() == source.context.key_meter.usage()


@pytest.mark.parametrize(
    ("rights", "keys", "sessions", "has_totals"),
    [
        ('read_keys = ["app/mine*"]', 1, [["app/mine"]], True),
        ('discover = ["*"]', 0, [], True),
        ('discover = ["shop"]', 0, [], False),
    ],
)
async def test_a_token_sees_only_its_keys_and_never_a_value(
    rights: str, keys: int, sessions: list[list[str]], has_totals: bool
) -> None:
    async with serving(gate=gate_with(rights)) as api:
        await session(api, "app/mine", "app/hidden", "hidden/x")

        paths = ("/keys?sizes", "/keys?prefix=app/", "/sessions", "/cluster")
        top, _, listed, cluster = seen = [
            await read(api, p, by("guest")) for p in paths
        ]
        of_admin = [await read(api, path, by("ops")) for path in paths]

    folder = {"name": "app/", "key_count": 1, "size_bytes": 15}
    assert top == {"folders": [folder] * keys, "keys": [], "whole": False}
    assert [one["keys"] for one in listed["sessions"]] == sessions
    assert (cluster["key_store"] is not None) == has_totals
    assert "hidden" not in str(seen)
    for value in (SECRET, b64encode(SECRET)):
        assert value.decode() not in str(of_admin)
