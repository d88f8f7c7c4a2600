"""The store of tokens: against a naive model, in snapshots, and after a restore."""

from dataclasses import replace
from random import Random

import msgspec
import pytest

from registry.state.catalog.commands import MarkTokens, NoteTokenUse, SetToken
from registry.state.catalog.limits import LIMITS
from registry.state.catalog.outcomes import Code
from registry.state.catalog.snapshots.snapshot import MAX_CHUNK_BYTES, without_tokens
from registry.state.catalog.tokens.entries import StoredToken, TokenEntry
from registry.state.catalog.tokens.store import COUNTED_SINCE_MS, RESTORED, SAVED_MS
from tests.support import random_tokens
from tests.support.catalog_driver import CatalogDriver
from tests.support.examples import examples

SMALL = replace(LIMITS, tokens=4, token_bytes=600)
USE = NoteTokenUse(ids=("of-file",), at_ms=5)


def client(entry):
    account = entry.name, entry.issuer, entry.service_account, entry.subject
    return entry.sha256 or entry.certificate or account


def clients(tokens):
    return [client(one.entry) for one in tokens]


def with_keys(tokens):
    entries = (one.entry for one in tokens)
    return [client(e) for e in entries if e.admin or e.read_keys or e.write_keys]


def tombstones(former, before, after):
    ended = [*former, *(one for one in before if one not in after)]
    return [one for one in ended[-SMALL.tokens :] if one not in after]


class NaiveTokens:
    def __init__(self):
        self.tokens, self.removed, self.lost_keys, self.uses = [], [], [], []
        self.positions, self.marks = {}, {}

    def apply(self, position, command):
        """Return the codes that are right for this command."""
        match command:
            case SetToken():
                return self._set(position, command)
            case NoteTokenUse():
                self.marks = {COUNTED_SINCE_MS: command.at_ms} | self.marks
                for used in command.ids:
                    others = [use for use in self.uses if use[0] != used]
                    self.uses = [*others, (used, command.at_ms)][-3 * SMALL.tokens :]
            case MarkTokens(is_set=True):
                self.marks = {command.mark: position} | self.marks
            case MarkTokens():
                self.marks.pop(command.mark, None)
        return {Code.OK}

    def _set(self, position, command):
        name, new, before = command.name, command.tokens, self.tokens
        if command.expected != self.positions.get(name, 0):
            return {Code.TOKEN_CHANGED}
        after = [*(one for one in before if one.entry.name != name), *new]
        size = sum(len(msgspec.msgpack.encode(one)) for one in after)
        broken = {
            Code.INTERNAL_REFUSAL: any(one.entry.name != name for one in new),
            Code.TOKEN_TAKEN: len(set(clients(after))) < len(after),
            Code.TOKEN_REMOVED: any(one.entry.sha256 in self.removed for one in new),
            Code.TOO_MANY_TOKENS: len(after) > SMALL.tokens or size > SMALL.token_bytes,
        }
        if any(broken.values()):
            return {code for code in broken if broken[code]}
        self.removed = tombstones(self.removed, clients(before), clients(after))
        self.lost_keys = tombstones(self.lost_keys, with_keys(before), with_keys(after))
        self.tokens, self.positions[name] = after, position if new else 0
        return {Code.OK}


def reload(log):
    chunks = list(log.machine.snapshot())
    list(log.machine.restore(iter(chunks)))
    assert list(log.machine.snapshot()) == chunks
    return chunks


def add(log, name, **fields):
    tokens = (StoredToken(TokenEntry(name, name.zfill(64), **fields), 1),)
    log.apply(SetToken(name=name, expected=0, tokens=tokens, at_ms=1))


@pytest.mark.slow
def test_the_store_agrees_with_a_naive_model_across_snapshots():
    codes = set()
    for seed in range(examples(40)):
        random, log, naive = Random(seed), CatalogDriver(SMALL), NaiveTokens()
        for _ in range(300):
            command = random_tokens.draw(random, log.catalog.tokens)
            codes.add(code := log.apply(command).code)
            assert code in naive.apply(log.index << 8, command), (seed, command)
            if random.random() < 0.05:
                reload(log)
            store = log.catalog.tokens
            held = [one for holder in store.holders.values() for one in holder.tokens]
            assert held == list(store.by_identity.values()) == naive.tokens
            assert list(map(client, store.removed.values())) == naive.removed
            assert list(map(client, store.lost_keys.values())) == naive.lost_keys
            assert list(store.used_ms.items()) == naive.uses
            assert store.marks == naive.marks
    assert len(codes) == 6


def test_large_tokens_fit_into_chunks():
    log = CatalogDriver()
    for number in range(40):
        add(log, str(number), read_keys=("k" * 500,) * 100)

    sizes = list(map(len, reload(log)))
    assert max(sizes) <= MAX_CHUNK_BYTES < sum(sizes)


@pytest.mark.parametrize("schema", [5, 12, 13])
def test_a_snapshot_that_has_no_tokens_is_not_edited(schema):
    log = CatalogDriver(schema=schema)
    log.register("a")

    assert list(without_tokens(log.machine.snapshot())) == reload(log)


def restore(log, saved_ms):
    log.machine.begin_cluster_at(log.index, saved_ms)
    return log.catalog.tokens.marks


def test_a_restore_keeps_the_uses_but_begins_to_count_again():
    log = CatalogDriver()
    log.apply(USE)

    assert restore(log, 7) == {}
    assert log.catalog.tokens.used_ms == {"of-file": 5}


def test_the_time_of_a_backup_stays_until_its_review():
    log = CatalogDriver()
    add(log, "shop")

    assert [restore(log, saved_ms)[SAVED_MS] for saved_ms in (7, 8)] == [7, 7]
    log.apply(MarkTokens(mark=RESTORED, is_set=False, at_ms=1))
    assert restore(log, 9) == {RESTORED: log.index << 8, SAVED_MS: 9}
