"""The gate with tokens in the cluster: a naive model, and a silent leader."""

import asyncio
import time
from random import Random

import pytest
from msgspec.structs import replace

from bench.launchers.issuer import CLUSTER, URL
from registry.errors import RegistryError
from registry.http.access import token_file
from registry.http.access.accounts import Issuer
from registry.http.access.grants import STRANGER, Permission
from registry.http.access.logins import KeySet, usable_keys
from registry.http.request import ConnectionPeer
from registry.protocols.consul.frontend import ConsulFrontend
from registry.state.catalog.commands import MarkTokens
from registry.state.catalog.rules import SchemaOf
from registry.state.catalog.tokens.entries import TokenEntry
from registry.state.catalog.tokens.store import UNMARKED_ANNOUNCED
from tests.support.api.harness import running
from tests.support.api.key_store import gate_with
from tests.support.api.tokens import TOKENS, bearer, by, made_in_cluster, set_in_cluster
from tests.support.api.use_cases import UseCases
from tests.support.simulation.virtual import virtually

KINDS = ("made", "imported", "certificate", "account")


class Client:
    """One holder, and what the model knows of it."""

    def __init__(self, name, kind):
        self.kind, self.caller = kind, ConnectionPeer("192.0.2.1")
        self.secret, sha256 = token_file.mint(for_cluster=kind == "made")
        self.entry = TokenEntry(name, sha256)
        if kind == "certificate":
            self.secret, self.caller = (
                "",
                ConnectionPeer("192.0.2.1", names=(name.upper(),)),
            )
            self.entry = TokenEntry(name, certificate=name)
        elif kind == "account":
            self.secret = CLUSTER.token(f"{name}/web", padding=None)
            self.entry = TokenEntry(name, service_account=(f"{name}/*",))
        self.until_s, self.had_keys, self.is_burnt = 0, False, False

    def expected(self, now_s):
        if now_s >= self.until_s:
            return 401, 401 if self.had_keys or self.kind == "made" else "no keys"
        without = 403 if self.had_keys else "no keys"
        return self.entry.discover, self.entry.read_keys or without

    def found(self, gate):
        def of(right, admit, *more):
            try:
                grant = admit(self.caller, self.secret, *more)
            except RegistryError as error:
                return error.status
            return "no keys" if grant is STRANGER else grant.patterns(right)

        keys = of(Permission.READ_KEYS, gate.admit_optional, Permission.READ_KEYS)
        return of(Permission.DISCOVER, gate.admit), keys


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
@virtually
async def test_the_gate_follows_random_changes_of_every_kind_of_entry(seed):
    random, cases, gate, now_s = Random(seed), UseCases(), gate_with(""), time.time()
    gate.wall_s = lambda: now_s
    gate.logins.key_sets[Issuer().source] = KeySet(URL, usable_keys([CLUSTER.jwk]))
    gate.follow(cases.context)
    clients = [Client(f"c{n}", KINDS[n % 4]) for n in range(16)]
    for step in range(150):
        client, draw = random.choice(clients), random.random()
        name = client.entry.name
        if draw < 0.6 and not client.is_burnt:
            keys = (f"k{step}",) if random.random() < 0.3 else ()
            client.entry = replace(client.entry, discover=(f"s{step}",), read_keys=keys)
            client.until_s = now_s + random.choice((0.5, 3.5, 1000))
            client.had_keys |= bool(keys)
            until_ms = int(client.until_s * 1000)
            await set_in_cluster(cases.context, name, client.entry, expires_ms=until_ms)
        elif draw < 0.7 and client.until_s:
            client.until_s, client.is_burnt = 0, bool(client.entry.sha256)
            await set_in_cluster(cases.context, name)
        elif draw < 0.8:
            list(cases.machine.restore(iter(list(cases.machine.snapshot()))))
        else:
            now_s += 1
            await asyncio.sleep(0.5)
        for one in random.sample(clients, 6):
            assert one.found(gate) == one.expected(now_s), (step, one.entry)


def secured():
    return running(gate=gate_with('discover = "*"'), protocols=[ConsulFrontend])


async def statuses(api, secret):
    paths, headers = ("/services", "/v1/kv/a"), bearer(secret)
    return [(await api.request("GET", p, headers=headers)).status for p in paths]


async def test_the_file_outranks_the_clusters_entry_of_the_same_secret():
    async with secured() as api:
        entry = TokenEntry("ops", TOKENS["ops"][1], discover=("a",))
        await set_in_cluster(api.context, "ops", entry, expires_ms=1)

        assert (await api.request("GET", "/access", headers=by("ops"))).json["admin"]


@pytest.mark.parametrize(("right", "name"), [("backup", "first"), ("admin", "second")])
async def test_a_certificates_first_name_yields_only_to_the_files_admin(right, name):
    gate = gate_with(f'[[token]]\nname = "second"\ncertificate = "b"\n{right} = true')
    gate.follow(context := UseCases().context)
    await set_in_cluster(context, "first", TokenEntry("first", certificate="a"))

    assert gate.admit(ConnectionPeer("192.0.2.1", names=("a", "b")), None).name == name


async def test_without_a_leader_only_a_token_that_may_be_new_must_try_again(
    monkeypatch,
):
    monkeypatch.setattr("registry.http.context.PARTITIONED_WAIT_S", 0.0)
    async with secured() as api:
        known = await made_in_cluster(api.context, "a", discover=("*",))
        removed = await made_in_cluster(api.context, "b", discover=("*",))
        await set_in_cluster(api.context, "b")
        new, _ = token_file.mint(for_cluster=True)
        assert await statuses(api, new) == [401, 403]
        api.cases.consensus.see(contact_age_s=99.0)

        assert await statuses(api, known) == [200, 404]
        assert await statuses(api, removed) == [401, 403]
        assert await statuses(api, new) == [503, 500]
        spring = bearer(new) | {"User-Agent": "Java-http-client/17.0.15"}
        assert (await api.request("GET", "/v1/kv/a", headers=spring)).status == 429
        assert await statuses(api, "wrong") == [401, 404]
        await api.context.propose(MarkTokens(mark=UNMARKED_ANNOUNCED, at_ms=1))
        assert await statuses(api, "wrong") == [503, 500]


@pytest.mark.slow
async def test_a_client_of_keys_waits_for_a_replica_that_is_starting():
    async with secured() as api:
        secret = await made_in_cluster(api.context, "a", read_keys=("*",))
        await api.request("PUT", "/v1/kv/a", headers=by("ops"))
        consensus, results = api.cases.consensus, iter((False, True))

        async def catch_up(*, deadline_s):
            consensus.see(caught_up=next(results))
            return consensus.view().caught_up

        consensus.see(caught_up=False)
        consensus.catch_up = catch_up

        answer = await api.request("GET", "/v1/kv/a", headers=bearer(secret))
        assert answer.status == 200


async def test_a_restarted_replica_admits_no_token_that_its_log_may_remove():
    async with secured() as api:
        headers = bearer(await made_in_cluster(api.context, "a", admin=True))
        consensus, paths = api.cases.consensus, ("/services?stale", "/tokens?stale")
        consensus.see(caught_up=False, leader=None)

        for has_unapplied, status in ((True, 503), (False, 200)):
            consensus.has_unapplied = has_unapplied
            for path in paths:
                answer = await api.request("GET", path, headers=headers)
                assert answer.status == status


@pytest.mark.parametrize(
    ("may_rise", "has_unapplied", "status"),
    [(True, False, 503), (False, True, 503), (False, False, 401)],
)
async def test_an_old_snapshot_does_not_prove_that_nothing_was_imported(
    may_rise, has_unapplied, status
):
    gate = gate_with('discover = "*"')
    async with running(gate=gate, schema=SchemaOf.tokens - 1) as api:
        api.cases.consensus.see(caught_up=False, leader=None, may_schema_rise=may_rise)
        api.cases.consensus.has_unapplied = has_unapplied

        answer = await api.request("GET", "/services?stale", headers=bearer("imported"))
        assert answer.status == status
