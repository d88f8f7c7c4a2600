"""Refusals of removed and expired tokens are counted and shown; strangers' are not."""

import time

import pytest

from bench.launchers.issuer import CLUSTER, SHOP, Signer, trusting
from registry.diagnosis.refused_tokens import RECENT_S
from registry.http.access import token_file
from registry.state.catalog.commands import NoteTokenUse
from registry.state.catalog.tokens.entries import TokenEntry
from tests.support.api.harness import running
from tests.support.api.key_tokens import entry, gate_with
from tests.support.api.tokens import bearer, made_in_cluster, set_in_cluster

pytestmark = pytest.mark.slow

FILE = entry("ops", admin=True) + entry("team", discover=["shop"])


async def refused(api, *tokens):
    for token in tokens:
        assert (await api.get("/services/shop", bearer(token))).status == 401
    found = (await api.get("/refusals/tokens", bearer("ops"))).json["tokens"]
    return {(one["name"], one["reason"]) for one in found}


async def test_known_tokens_are_named_to_those_who_may_see_them_until_they_stop():
    gate = gate_with(FILE + entry("filed", discover=["*"]))
    async with running(gate=gate) as api:
        context = api.context
        expired = await made_in_cluster(context, "shop", expires_ms=1)
        removed = await made_in_cluster(context, "secret-plan")
        await set_in_cluster(context, "secret-plan")
        gate.renew(token_file.read(FILE))

        assert not await refused(api, "wrong", "", token_file.mint(for_cluster=True)[0])
        assert await refused(api, expired, removed, "filed") == {
            ("shop", "expired"),
            ("secret-plan", "removed"),
            ("filed", "removed"),
        }
        assert (await api.get("/refusals/tokens", bearer("team"))).json == {
            "tokens": [{"name": "shop", "reason": "expired", "clients": []}],
            "hidden": 2,
        }
        metrics = (await api.get("/metrics", bearer("ops"))).body
        assert b'registry_token_refusals_total{reason="removed"} 2.0' in metrics
        later_s = context.clock.now_s() + RECENT_S
        assert not context.refusals.tokens.recent(later_s, lambda _: True).tokens


async def test_a_token_that_left_the_file_before_the_start_is_known_by_its_use():
    (old,) = token_file.read(entry("old")).entries
    async with running(gate=gate_with(FILE)) as api:
        await api.context.propose(NoteTokenUse(ids=(old.id,), at_ms=1))

        assert await refused(api, "old") == {("", "removed")}


async def test_an_account_counts_only_with_its_signature_and_an_entry():
    past = {"exp": time.time() - 3600}
    async with running(gate=trusting(SHOP + FILE)) as api:
        former = TokenEntry("pay", service_account=("pay/*",))
        await set_in_cluster(api.context, "pay", former)
        await set_in_cluster(api.context, "pay")
        forged = Signer().token(**past), Signer().token("pay/web", **past)
        strangers = CLUSTER.token("else/web"), CLUSTER.token("else/web", **past)

        assert not await refused(api, *forged, *strangers)
        assert await refused(api, CLUSTER.token(**past), CLUSTER.token("pay/web")) == {
            ("shop/web", "expired"),
            ("pay", "removed"),
        }
