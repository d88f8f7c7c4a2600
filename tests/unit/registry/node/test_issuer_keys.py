"""When the keys of issuers are fetched, and what holds while they cannot be."""

import asyncio
from typing import Literal

import msgspec
import pytest
from structlog.testing import capture_logs

from bench.launchers.issuer import CLUSTER, SHOP, URL, Signer, admit
from registry.errors import RegistryError
from registry.http.access import token_file
from registry.http.access.gate import Gate
from registry.http.access.grants import Permission
from registry.node import issuer_keys
from registry.node.issuer_fetch import Published
from registry.node.issuer_keys import KEYS_MISSING, KEYS_STALE, IssuerKeys
from tests.support.api.tokens import set_in_cluster
from tests.support.api.use_cases import UseCases
from tests.support.simulation.virtual import virtually


@pytest.fixture(autouse=True)
def _no_threads(monkeypatch):
    async def call(function, *arguments):
        return function(*arguments)

    monkeypatch.setattr(asyncio, "to_thread", call)


class Replica:
    """``signers`` is None while the issuer is away."""

    def __init__(self, folder, signers, text=SHOP, *, has_caught_up=True):
        self.has_caught_up = has_caught_up
        self.folder, self.signers, self.fetches = folder, signers, 0
        self.gate = Gate(token_file.read(text))
        self.keys = IssuerKeys(
            self.gate, folder, self.fetch, lambda: self.has_caught_up
        )
        self._task = asyncio.create_task(self.keys.run())

    def restarted(self, signers, text):
        self._task.cancel()
        return Replica(self.folder, signers, text)

    async def fetch(self, _issuer):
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
async def test_stored_keys_serve_only_their_own_issuer(tmp_path):
    await Replica(tmp_path, [CLUSTER]).keys.wait_for_first()
    same = Replica(tmp_path, None)
    other = Replica(tmp_path, None, _at("keys", name="other"))
    await asyncio.sleep(1)

    assert [each.status(CLUSTER.token()) for each in (same, other)] == [200, 503]
    assert same.keys.problems() == {KEYS_STALE: "issuer kubernetes: away"}


@pytest.mark.parametrize("stored", ["{", '{"version": 2, "issuers": []}'])
@virtually
async def test_replica_starts_without_keys_and_gets_them_later(tmp_path, stored):
    (tmp_path / issuer_keys.FILE_NAME).write_text(stored)
    replica = Replica(tmp_path, None)
    await replica.keys.wait_for_first()
    assert replica.status(CLUSTER.token()) == 503
    assert [*replica.keys.problems()] == [KEYS_MISSING]

    replica.signers = [CLUSTER]
    await asyncio.sleep(issuer_keys.LAST_RETRY_S)
    assert (replica.status(CLUSTER.token()), replica.keys.problems()) == (200, {})


@virtually
async def test_keys_work_although_they_cannot_be_stored(tmp_path):
    replica = Replica(tmp_path / "gone", [CLUSTER])
    await replica.keys.wait_for_first()
    assert replica.status(CLUSTER.token()) == 200
    assert [*replica.keys.problems()] == [KEYS_STALE]


@virtually
async def test_nothing_is_fetched_until_an_entry_needs_it(tmp_path):
    replica = Replica(tmp_path, [CLUSTER], "[[issuer]]")
    assert replica.status(CLUSTER.token()) == 401
    await asyncio.sleep(10)
    assert replica.fetches == 0

    replica.gate.renew(token_file.read(SHOP))
    await asyncio.sleep(2)
    assert replica.status(CLUSTER.token()) == 200


def _at(address, name="kubernetes", url=URL):
    issuer = f'name = "{name}"\nurl = "{url}"\nkeys_url = "https://{address}"'
    return f'{SHOP}issuer = "{name}"\n[[issuer]]\n{issuer}'


async def _changed(folder, first, second, signers, *, restarts):
    """Return a replica that had keys with ``first``, and has just read ``second``."""
    replica = Replica(folder, [CLUSTER], first)
    await replica.keys.wait_for_first()
    if restarts:
        return replica.restarted(signers, second)
    replica.signers = signers
    replica.gate.renew(token_file.read(second))
    return replica


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("answer", [None, []], ids=["away", "no keys"])
@pytest.mark.parametrize(
    ("first", "second"),
    [
        (_at("right"), _at("typo")),
        (SHOP, _at("typo")),
        (SHOP, _at("typo", url="")),
    ],
    ids=["another address", "the url is written out", "own cluster"],
)
@virtually
async def test_former_keys_stay_until_the_new_address_has_given_keys(
    tmp_path, first, second, answer, restarts
):
    replica = await _changed(tmp_path, first, second, answer, restarts=restarts)
    assert replica.status(CLUSTER.token()) == 200
    await asyncio.sleep(2)
    replica = replica.restarted(answer, second)
    await asyncio.sleep(2)
    assert replica.status(CLUSTER.token()) == 200
    assert "new source, https://typo, gives no" in replica.keys.problems()[KEYS_STALE]
    assert replica.keys.families() == {"registry_issuer_keys": {"kubernetes": 1}}

    new = Signer()
    replica.signers = [new]
    await asyncio.sleep(10)
    assert replica.keys.problems() == {}
    assert [replica.status(each.token()) for each in (CLUSTER, new)] == [401, 200]
    assert replica.restarted(None, first).status(CLUSTER.token()) != 200


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize(
    "second",
    [_at("new", name="other"), _at("new", url=URL + "/other"), SHOP, "# No entries."],
    ids=["another name", "another url", "own cluster", "no issuer"],
)
@virtually
async def test_keys_of_a_removed_issuer_end_at_once_and_for_good(
    tmp_path, second, restarts
):
    replica = await _changed(tmp_path, _at("old"), second, None, restarts=restarts)
    assert replica.status(CLUSTER.token()) != 200
    await asyncio.sleep(2)
    assert replica.restarted(None, _at("new")).status(CLUSTER.token()) == 503


@virtually
async def test_issuers_at_one_new_address_do_not_share_their_former_keys(tmp_path):
    both = f"{_at('typo')}\n{_at('typo', name='other')}".replace("{name}", "a", 1)
    replica = await _changed(tmp_path, _at("old"), both, None, restarts=False)
    await asyncio.sleep(2)
    assert admit(replica.gate, CLUSTER.token()).services[Permission.REGISTER] == ("a",)


@virtually
async def test_source_that_had_keys_can_withdraw_all_of_them(tmp_path):
    replica = await _changed(tmp_path, _at("old"), _at("new"), [CLUSTER], restarts=True)
    await asyncio.sleep(2)
    replica.signers = []
    await asyncio.sleep(issuer_keys.RENEW_EVERY_S + 2)
    assert replica.status(CLUSTER.token()) != 200


@virtually
async def test_file_is_compatible_with_version_0_3_0(tmp_path):
    class Released(msgspec.Struct):
        version: Literal[1]
        issuers: list[tuple[tuple[str, str, str], Published]]

    replica, file = Replica(tmp_path, [CLUSTER]), tmp_path / issuer_keys.FILE_NAME
    await replica.keys.wait_for_first()
    released = msgspec.json.decode(file.read_bytes(), type=Released)
    assert released.issuers == [(("", "", ""), Published(URL, [CLUSTER.jwk]))]

    file.write_bytes(msgspec.json.encode(released))
    replica = replica.restarted(None, SHOP)
    await asyncio.sleep(1)
    assert replica.restarted(None, _at("typo")).status(CLUSTER.token()) == 200


@pytest.mark.slow
@virtually
async def test_log_names_the_file_whichever_byte_is_damaged(tmp_path):
    replica, file = Replica(tmp_path, [CLUSTER]), tmp_path / issuer_keys.FILE_NAME
    await replica.keys.wait_for_first()
    content, tokens = file.read_bytes(), token_file.read(SHOP)
    for at, byte in enumerate(content):
        file.write_bytes(content[:at] + bytes([byte ^ 1]) + content[at + 1 :])
        with capture_logs() as lines:
            IssuerKeys(Gate(tokens), tmp_path, replica.fetch)
        said = [(line["event"], line.get("file")) for line in lines]
        assert said == [("Stored keys are ignored", str(file))], content[: at + 1]


@virtually
async def test_stored_keys_serve_the_clusters_accounts_after_a_restart(tmp_path):
    await Replica(tmp_path, [CLUSTER]).keys.wait_for_first()
    replica = Replica(tmp_path, None, "", has_caught_up=False)
    context = UseCases().context
    replica.gate.follow(context)
    await asyncio.sleep(5)
    assert replica.fetches == 0

    await set_in_cluster(context, "pods", *token_file.read(SHOP).entries)
    replica.has_caught_up = True
    await asyncio.sleep(5)

    assert replica.status(CLUSTER.token()) == 200
    assert [*replica.keys.problems()] == [KEYS_STALE]
