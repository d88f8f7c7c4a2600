"""At each shared limit, what has grown the most is refused, and the rest goes on."""

import hashlib
from contextlib import asynccontextmanager
from dataclasses import replace
from itertools import count

import pytest

from registry.http.access import token_file
from registry.http.access.gate import Gate
from registry.limits.quotas import quotas
from registry.state.catalog.limits import Limits
from tests.support.api.consul import running_consul
from tests.support.api.tokens import bearer

pytestmark = pytest.mark.slow

LIMIT = 40
USERS = ("leaky", "second", "sound")
EVERYTHING = 'write_keys = ["shared/*", "old"]\nbackup = true\n' + "".join(
    f'{right} = ["*"]\n' for right in ("register", "policy", "lock")
)


class Site:
    """Each user may write everything. Its names begin with its own."""

    def __init__(self, api, has_tokens):
        self.api, self._has_tokens, self._numbers = api, has_tokens, count(1)

    async def send(self, user, method, path, body=None):
        address = {"X-Forwarded-For": f"10.9.0.{USERS.index(user)}"}
        headers = bearer(user) if self._has_tokens else address
        answer = await self.api.request(method, path, body=body, headers=headers)
        self.api.context.quotas.follow_growth()
        return answer

    def restart(self):
        """Forget the marks and charges, as a replica does."""
        for quota in self.api.context.quotas._quotas.values():
            quota.__init__(quota.measure, self.api.context.clock)

    async def start(self, user, name, number, **more):
        body = {"name": name, "host": "10.0.0.1", "port": number}
        body |= {"service_id": f"{user}{number}"} | more
        return await self.send(user, "POST", "/register", body)

    async def add(self, user, kind):
        number = next(self._numbers)
        name = f"{user}-{number}"
        if kind == "drains":
            await self.start(user, user, number)
            return await self.send(user, "POST", f"/instances/{user}{number}/drain")
        if kind in ("registrations", "services"):
            service = user if kind == "registrations" else name
            return await self.start(user, service, number)
        return await self.send(
            user,
            *{
                "keys": ("PUT", f"/v1/kv/shared/{user}/{number}", "x"),
                "sessions": ("PUT", "/v1/session/create", {"Name": name, "TTL": "1h"}),
                "machines": (
                    "PUT",
                    "/v1/catalog/register",
                    {"Node": name, "Address": "10.0.0.9"},
                ),
                "locks": ("PUT", f"/locks/{name}/holder"),
                "policies": ("PUT", f"/services/{name}/policy", {"timeout_ms": 900}),
                "expectations": (
                    "PUT",
                    f"/services/{name}/expectation",
                    {"instances": 0},
                ),
            }[kind],
        )

    def use_of(self, limit):
        return next(one for one in self.api.context.quotas.uses() if one.limit == limit)

    async def leak(self, user, kind):
        """Return how many were accepted, and the refusal."""
        for accepted in range(1_000):
            answer = await self.add(user, kind)
            if answer.status != 200:
                assert answer.status == 507, answer.body
                return accepted, answer.body.decode()
        raise AssertionError("nothing was refused")


@asynccontextmanager
async def site_with(kind="", *, limit=LIMIT, has_tokens=True, quota_bytes=0, **options):
    entries = "".join(
        f'[[token]]\nname = "{user}"\n{EVERYTHING}'
        f'sha256 = "{hashlib.sha256(user.encode()).hexdigest()}"\n'
        for user in USERS
    )
    gate = Gate(token_file.read(entries)) if has_tokens else None
    limits = Limits(**{kind: limit}) if hasattr(Limits, kind) else Limits()
    async with running_consul(gate=gate, limits=limits, **options) as api:
        store = api.context.keys.store
        if kind in ("keys", "sessions"):
            store.limits = replace(store.limits, reserve_keys=0, **{kind: limit})
        if kind == "locks":
            api.context.locks.max_locks = LIMIT
        if quota_bytes:
            api.context.quotas.quota_bytes = quota_bytes
        yield Site(api, has_tokens)


@pytest.fixture(autouse=True)
def fresh_census(monkeypatch):
    monkeypatch.setattr(quotas, "CENSUS_EACH_S", 0)


KINDS = (
    "registrations", "services", "keys", "sessions", "locks", "policies",
    "expectations", "drains",
)  # fmt: skip


@pytest.mark.parametrize("kind", KINDS)
async def test_one_user_gets_the_whole_limit_and_others_a_reserve(kind):
    async with site_with(kind) as site:
        accepted, refusal = await site.leak("leaky", kind)
        assert accepted == LIMIT
        assert "leaky" in refusal
        assert "100%" in refusal
        assert "leaky" in site.use_of(kind).filler

        assert 0 < (await site.leak("second", kind))[0] <= LIMIT / 10
        assert (await site.add("leaky", kind)).status == 507


async def test_a_write_is_judged_by_its_name_whoever_sends_it():
    async with site_with("registrations") as site:
        await site.leak("leaky", "registrations")

        assert (await site.start("sound", "leaky", 9_000)).status == 507
        assert (await site.start("leaky", "another", 9_000)).status == 200


@pytest.mark.parametrize("kind", ["keys", "registrations", "sessions", "locks"])
async def test_what_grows_is_refused_and_named_and_not_what_is_largest(kind):
    async with site_with(kind) as site:
        for _ in range(24):
            await site.add("sound", kind)

        assert (await site.leak("leaky", kind))[0] == 16
        assert (await site.add("sound", kind)).status == 200
        use = site.use_of(kind)
        assert "leaky" in use.filler
        assert use.filler_share == 0.39
        assert use.growth_share == 0.8


async def roll_out(site, old, new, *, all_at_once=False):
    """Replace the instances of the service "sound"; return the statuses."""
    stops = [("DELETE", f"/deregister/sound{number}") for number in old]
    statuses = set()
    for number in new:
        while stops:
            statuses.add((await site.send("sound", *stops.pop())).status)
            if not all_at_once:
                break
        statuses.add((await site.start("sound", "sound", number)).status)
    return statuses


@pytest.mark.parametrize("all_at_once", [False, True])
async def test_a_rollout_is_no_growth(all_at_once):
    async with site_with("registrations") as site:
        for number in range(100, 124):
            await site.start("sound", "sound", number)
        await site.leak("leaky", "registrations")

        done = await roll_out(
            site, range(100, 124), range(200, 224), all_at_once=all_at_once
        )

        assert done == {200}
        assert site.use_of("registrations").filler == "leaky"
        assert (await site.add("leaky", "registrations")).status == 507
        assert (await site.add("sound", "registrations")).status == 200


async def test_after_a_restart_only_new_growth_is_blamed():
    async with site_with("registrations", limit=200) as site:
        for number in range(1_000, 1_120):
            await site.start("sound", "sound", number)
        await site.leak("leaky", "registrations")
        await roll_out(site, range(1_000, 1_120), range(2_000, 2_120))
        site.restart()

        use = site.use_of("registrations")
        assert (use.filler, use.looks_like_leak) == ("sound", False)
        assert await roll_out(site, range(2_000, 2_020), range(3_000, 3_020)) == {200}
        assert (await site.leak("leaky", "registrations"))[0] < 5
        use = site.use_of("registrations")
        assert (use.filler, use.looks_like_leak) == ("leaky", True)
        assert (await site.add("sound", "registrations")).status == 200


async def test_replacing_keys_does_not_take_over_the_charge_of_a_slow_leak(monkeypatch):
    async with site_with("keys", limit=400) as site:

        async def write(user, method, name):
            return (await site.send(user, method, f"/v1/kv/{name}", "x")).status

        for number in range(400):
            await write("sound", "PUT", f"shared/vault/{number}")
        site.restart()
        site.use_of("keys")
        monkeypatch.setattr(quotas, "CENSUS_EACH_S", 1e9)
        leaked, replaced = [], set()
        for number in range(20):
            leaked.append(await write("leaky", "PUT", f"shared/{chr(97 + number)}"))
            for old in range(10 * number, 10 * number + 10):
                await write("sound", "DELETE", f"shared/vault/{old}")
                replaced.add(await write("sound", "PUT", f"shared/vault/{old + 400}"))

        assert replaced == {200}
        assert leaked.count(200) < 12


async def test_many_users_that_grow_evenly_end_at_the_reserve():
    async with site_with("keys", limit=400, has_tokens=False) as site:
        store = site.api.context.keys.store
        store.limits = replace(store.limits, reserve_keys=800)
        for number in range(700):
            team = number % 20
            await site.api.request(
                "PUT",
                f"/v1/kv/{chr(97 + team)}/{number}",
                body="x",
                headers={"X-Forwarded-For": f"10.9.1.{team}"},
            )

        assert 400 < len(store.pairs) <= 440


async def test_the_named_prefix_also_covers_the_older_names_of_a_leak():
    async with site_with("services") as site:
        for number in range(80, 120):
            await site.start("leaky", f"job-{number}", number)

        assert site.use_of("services").filler == "job-*"


async def test_a_store_that_is_only_large_has_no_leak():
    async with site_with("registrations", limit=80) as site:
        for number in range(100, 156):
            await site.start("sound", "sound", number)
        for number, letter in enumerate("abcdefghijklmnop", 1):
            await site.start("second", f"{letter}pi", number)
        await roll_out(site, range(100, 156), range(200, 256))

        assert not site.use_of("registrations").looks_like_leak


async def test_a_second_leak_leaves_a_part_of_the_reserve():
    async with site_with(quota_bytes=500_000) as site:
        await site.leak("leaky", "registrations")
        accepted, refusal = await site.leak("second", "services")

        assert accepted
        assert "leaky" not in refusal
        assert (await site.add("sound", "registrations")).status == 200


async def test_there_is_no_reserve_before_the_upgrade_is_finalized():
    async with site_with("registrations", schema=13) as site:
        await site.leak("leaky", "registrations")

        assert (await site.add("sound", "registrations")).status == 507


@pytest.mark.parametrize(
    "leaked", ["services", "machines", "policies", "keys", "sessions", "locks"]
)
async def test_a_full_memory_refuses_only_what_has_grown(leaked):
    async with site_with(quota_bytes=300_000) as site:
        await site.start("leaky", "shop", 9_000, metadata={"a": "b"})
        await site.send("leaky", "PUT", "/v1/kv/old", "12")
        _, refusal = await site.leak("leaky", leaked)
        assert "memory" in refusal
        assert f"The {leaked} 'leaky" in refusal.replace("shared/", "")

        assert (await site.add("leaky", leaked)).status == 507
        for kind in ("registrations", "keys", "sessions", "locks", "policies"):
            assert (await site.add("sound", kind)).status == 200, kind
        going_on = [
            await site.send("leaky", "POST", "/heartbeat/leaky9000"),
            await site.send("leaky", "PUT", "/v1/kv/old", "34"),
            await site.start("leaky", "shop", 9_000),
            await site.send("leaky", "DELETE", "/deregister/leaky9000"),
            await site.start("leaky", "shop", 9_000),
            await site.start("leaky", "shop", 9_000, service_id="restarted"),
            await site.send("leaky", "DELETE", "/v1/kv/old"),
        ]
        assert [answer.status for answer in going_on] == [200] * len(going_on)


@pytest.mark.parametrize("has_tokens", [True, False])
async def test_a_leak_without_a_common_prefix_cannot_use_up_the_reserve(has_tokens):
    async with site_with(quota_bytes=600_000, has_tokens=has_tokens) as site:
        for number in count(1):
            digest = hashlib.sha256(b"%d" % number).hexdigest()
            name = digest.translate(str.maketrans("0123456789", "ghijklmnop"))
            if (await site.start("leaky", name, number)).status == 507:
                break

        assert (await site.leak("sound", "registrations"))[0] > 1


async def test_a_state_far_beyond_the_quota_leaves_light_users_a_bounded_reserve():
    async with site_with(quota_bytes=900_000) as site:
        await site.leak("leaky", "registrations")
        site.api.context.quotas.quota_bytes = 600_000

        assert (await site.add("leaky", "registrations")).status == 507
        assert (await site.start("leaky", "leaky", 1, service_id="again")).status == 200
        assert 3 < (await site.leak("sound", "registrations"))[0] < 20
