"""At each shared limit, the heaviest user is refused, and the others go on."""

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
        return await self.api.request(method, path, body=body, headers=headers)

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

    async def leak(self, user, kind):
        """Return how many were accepted, and the refusal."""
        for accepted in range(1_000):
            answer = await self.add(user, kind)
            if answer.status != 200:
                assert answer.status == 507, answer.body
                return accepted, answer.body.decode()
        raise AssertionError("nothing was refused")


@asynccontextmanager
async def site_with(kind="", *, has_tokens=True, quota_bytes=0, **options):
    entries = "".join(
        f'[[token]]\nname = "{user}"\n{EVERYTHING}'
        f'sha256 = "{hashlib.sha256(user.encode()).hexdigest()}"\n'
        for user in USERS
    )
    gate = Gate(token_file.read(entries)) if has_tokens else None
    limits = Limits(**{kind: LIMIT}) if hasattr(Limits, kind) else Limits()
    async with running_consul(gate=gate, limits=limits, **options) as api:
        store = api.context.keys.store
        if kind in ("keys", "sessions"):
            store.limits = replace(store.limits, reserve_keys=0, **{kind: LIMIT})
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
        (use,) = [one for one in site.api.context.quotas.uses() if one.limit == kind]
        assert "leaky" in use.filler

        assert 0 < (await site.leak("second", kind))[0] <= LIMIT / 10
        assert (await site.add("leaky", kind)).status == 507


async def test_without_tokens_an_address_is_a_user():
    async with site_with("registrations", has_tokens=False) as site:
        await site.leak("leaky", "registrations")

        assert (await site.start("leaky", "another", 9_000)).status == 507
        assert (await site.start("sound", "another", 9_000)).status == 200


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
async def test_a_full_memory_refuses_only_the_growth_of_its_heaviest_user(leaked):
    async with site_with(quota_bytes=300_000) as site:
        await site.start("leaky", "shop", 9_000, metadata={"a": "b"})
        await site.send("leaky", "PUT", "/v1/kv/old", "12")
        _, refusal = await site.leak("leaky", leaked)
        assert "memory" in refusal
        assert f"The {leaked} 'leaky" in refusal.replace("shared/", "")

        for kind in ("registrations", "keys", "sessions", "locks", "policies"):
            assert (await site.add("leaky", kind)).status == 507, kind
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


async def test_a_leak_without_a_common_prefix_cannot_use_up_the_reserve():
    async with site_with(quota_bytes=600_000) as site:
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
