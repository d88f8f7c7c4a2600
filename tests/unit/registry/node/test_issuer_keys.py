"""When the keys of issuers are fetched, and what holds while they cannot be."""

import asyncio

import pytest

from registry.errors import RegistryError
from registry.http.access import token_file
from registry.http.access.gate import Gate
from registry.node import issuer_keys
from registry.node.issuer_fetch import Published
from registry.node.issuer_keys import KEYS_MISSING, KEYS_STALE, IssuerKeys
from tests.support.api.issuer import CLUSTER, SHOP, URL, Signer, admit
from tests.support.simulation.virtual import virtually


@pytest.fixture(autouse=True)
def _no_threads(monkeypatch):
    async def call(function, *arguments):
        return function(*arguments)

    monkeypatch.setattr(asyncio, "to_thread", call)


class Replica:
    """``signers`` is None while the issuer is away."""

    def __init__(self, folder, signers, text=SHOP):
        self.signers, self.fetches = signers, 0
        self.gate = Gate(token_file.read(text))
        self.keys = IssuerKeys(self.gate, folder, self._fetch)
        self._task = asyncio.create_task(self.keys.run())

    async def _fetch(self, _issuer):
        self.fetches += 1
        await asyncio.sleep(0.1)
        if self.signers is None:
            raise ValueError("away")
        return Published(URL, [signer.jwk for signer in self.signers])

    def status(self, token):
        try:
            admit(self.gate, token)
        except RegistryError as error:
            return error.status
        return 200


@virtually
async def test_new_key_works_at_once_and_a_withdrawn_one_stops(tmp_path):
    replica, second = Replica(tmp_path, [CLUSTER]), Signer("second")
    old, new = CLUSTER.token(), second.token()
    await replica.keys.wait_for_first()
    replica.signers = [CLUSTER, second]
    assert (replica.status(old), replica.status(new)) == (200, 503)
    await asyncio.sleep(0.2)
    assert (replica.status(old), replica.status(new)) == (200, 200)

    replica.signers = [second]
    await asyncio.sleep(issuer_keys.RENEW_EVERY_S + 2)
    assert replica.status(old) != 200
    await asyncio.sleep(0.2)
    assert (replica.status(old), replica.status(new)) == (401, 200)


@virtually
async def test_unknown_key_ids_cannot_cause_many_fetches(tmp_path):
    replica = Replica(tmp_path, [CLUSTER])
    await replica.keys.wait_for_first()
    for number in range(20):
        assert replica.status(Signer(str(number)).token()) == 503
        await asyncio.sleep(5)
    assert replica.fetches == 1 + 10


@virtually
async def test_stored_keys_serve_only_their_own_source(tmp_path):
    await Replica(tmp_path, [CLUSTER]).keys.wait_for_first()
    same = Replica(tmp_path, None)
    other = Replica(tmp_path, None, f'{SHOP}[[issuer]]\nurl = "{URL}"')
    await asyncio.sleep(1)

    assert [each.status(CLUSTER.token()) for each in (same, other)] == [200, 503]
    assert same.keys.troubles() == {KEYS_STALE: "issuer kubernetes: away"}


@pytest.mark.parametrize("stored", ["{", '{"version": 2, "issuers": []}'])
@virtually
async def test_replica_starts_without_keys_and_gets_them_later(tmp_path, stored):
    (tmp_path / issuer_keys.FILE_NAME).write_text(stored)
    replica = Replica(tmp_path, None)
    await replica.keys.wait_for_first()
    assert replica.status(CLUSTER.token()) == 503
    assert [*replica.keys.troubles()] == [KEYS_MISSING]

    replica.signers = [CLUSTER]
    await asyncio.sleep(issuer_keys.LAST_RETRY_S)
    assert (replica.status(CLUSTER.token()), replica.keys.troubles()) == (200, {})


@virtually
async def test_keys_work_although_they_cannot_be_stored(tmp_path):
    replica = Replica(tmp_path / "gone", [CLUSTER])
    await replica.keys.wait_for_first()
    assert replica.status(CLUSTER.token()) == 200
    assert [*replica.keys.troubles()] == [KEYS_STALE]


@virtually
async def test_nothing_is_fetched_until_an_entry_needs_it(tmp_path):
    replica = Replica(tmp_path, [CLUSTER], "[[issuer]]")
    assert replica.status(CLUSTER.token()) == 401
    await asyncio.sleep(10)
    assert replica.fetches == 0

    replica.gate.renew(token_file.read(SHOP))
    await asyncio.sleep(2)
    assert replica.status(CLUSTER.token()) == 200
