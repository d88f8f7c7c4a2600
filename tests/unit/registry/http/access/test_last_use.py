"""The last use of tokens in the log, and the summary for the doctor."""

import pytest

from registry.errors import Overloaded, UnknownToken
from registry.http.access import last_use
from registry.http.request import ConnectionPeer
from registry.state.catalog.tokens.entries import TokenEntry
from registry.state.catalog.tokens.expiry import DAY_MS, HOUR_MS
from tests.support.api.differential import both
from tests.support.api.http_bytes import get
from tests.support.api.surface import context_of
from tests.support.api.tokens import TOKENS, gate_of, made_in_cluster, set_in_cluster
from tests.support.api.use_cases import UseCases


class Replica:
    def __init__(self):
        self.cases, self.gate = UseCases(), gate_of("shop", "ops")
        self.clock, self.consensus = self.cases.fake_clock, self.cases.consensus
        self.gate.wall_s = lambda: self.clock.wall_ms() / 1000
        self.context = context_of(self.cases, gate=self.gate)
        self.reporter = last_use.UseReporter(self.context, self.gate, self.consensus)
        self.used_ms = self.context.catalog.tokens.used_ms

    async def use(self, *ids, after_s=0):
        self.clock.advance(after_s)
        self.gate.used.update((one,) for one in ids)
        await self.reporter.report()
        return self.clock.wall_ms()


async def test_a_first_use_is_written_at_once_and_a_wrong_token_never():
    replica, caller = Replica(), ConnectionPeer("10.0.0.1")
    with pytest.raises(UnknownToken):
        replica.gate.admit(caller, "wrong")
    await replica.use()
    assert not replica.consensus.proposed

    for secret in (TOKENS["shop"][0], await made_in_cluster(replica.context, "new")):
        (entry_id,) = replica.gate.admit(caller, secret).entry_ids
        assert await replica.use(after_s=2) == replica.used_ms[entry_id]


async def test_busy_tokens_share_few_entries_and_are_right_to_the_hour():
    replica, ids = Replica(), list(map(str, range(60)))
    for count in range(60):
        await replica.use(*ids[: count + 1], after_s=60)
    replica.consensus.proposed.clear()
    for _ in range(60):
        now_ms = await replica.use(*ids, after_s=60)
        assert now_ms - min(replica.used_ms.values()) < HOUR_MS

    assert len(replica.consensus.proposed) <= 12


async def test_batches_and_pending_uses_are_bounded(monkeypatch):
    monkeypatch.setattr(last_use, "MAX_PENDING", 1_500)
    replica = Replica()
    await replica.use(*map(str, range(2_000)))

    assert (len(replica.consensus.proposed), len(replica.used_ms)) == (2, 1_500)
    assert not replica.gate.used


async def test_uses_keep_their_times_through_an_outage_and_replace_no_later_ones():
    replica = Replica()
    replica.consensus.refuses = lambda: Overloaded("busy")
    first_ms = await replica.use("first", "elsewhere")
    later_ms = await replica.use("later", after_s=7_200)
    assert not replica.used_ms
    replica.used_ms["elsewhere"], replica.consensus.refuses = later_ms, None
    await replica.use(after_s=7_200)

    assert replica.used_ms == {
        "first": first_ms,
        "later": later_ms,
        "elsewhere": later_ms,
    }


async def test_nothing_is_written_before_the_upgrade_is_finalized():
    replica = Replica()
    replica.cases.machine.agreed(12)
    await replica.use("one")
    assert not replica.consensus.proposed

    replica.cases.machine.agreed(13)
    assert await replica.use() == replica.used_ms["one"]


async def test_a_time_from_a_clock_that_was_ahead_is_corrected():
    replica = Replica()
    replica.used_ms["one"] = replica.clock.wall_ms() + DAY_MS

    assert await replica.use("one") == replica.used_ms["one"]


async def test_a_cached_answer_is_a_use_in_every_round():
    async with both() as sides:
        side, gate = sides.fast, sides.fast.context.gate
        gate.tokens = gate_of("shop").tokens
        read = get("/services/web", f"Authorization: Bearer {TOKENS['shop'][0]}")
        await side.exchange([read, read])
        gate.admit = None  # Only the cache can answer now.
        for _ in range(2):
            gate.used.clear()
            side.context.lookups.take()
            await side.exchange([read])
            assert gate.used == {(gate.tokens.entries[0].id,)}


async def test_only_administrators_get_names_and_the_files_tokens_never_expire():
    replica = Replica()
    context, meter = replica.context, replica.context.token_meter
    assert meter.usage(with_names=True) is None
    soon_ms = replica.clock.wall_ms() + DAY_MS
    for entry in (
        replica.gate.tokens.entries[0],
        TokenEntry("job", subject=("job",), issuer="ci"),
    ):
        await set_in_cluster(context, entry.name, entry, expires_ms=soon_ms)
        await replica.use(entry.id)
    await meter.check()

    assert meter.counters() == {"registry_tokens": 2, "registry_tokens_expiring": 1}
    assert [one.name for one in meter.usage(with_names=True).first_expiring] == ["job"]
    usage = meter.usage(with_names=False)
    assert (usage.expiring, usage.first_expiring) == (1, [])
    assert (usage.allowed_by_file, usage.missing_issuers) == (False, ["ci"])
