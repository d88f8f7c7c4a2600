"""What Terraform's provider writes to the catalog comes back as it was sent."""

import itertools

import pytest

from registry.errors import NoLeader
from registry.http.access import token_file
from registry.http.access.gate import Gate
from registry.http.access.grants import Permission
from registry.support.wording.redaction import HIDDEN
from tests.integration.registry.protocols.consul.reading.reader import reader
from tests.support.api.tokens import bearer

NODE = {"Node": "n", "Address": "10.0.0.1"}
CHECKS = "health/checks/shop"
DEFINITION = {
    "HTTP": "https://shop.example.com/up?full=1",
    "Header": {"Accept": ["a", "b"]},
    "Method": "PUT",
    "TLSSkipVerify": True,
    "Interval": "1m30s",
    "Timeout": "500ms",
    "DeregisterCriticalServiceAfter": "30s",
}


def entry(*definitions, name="shop", port=80):
    checks = [
        {"CheckID": f"{name}{n}", "ServiceID": name, "Definition": definition}
        for n, definition in enumerate(definitions)
    ]
    service = {"Service": name, "Port": port, "Meta": {"external-source": "terraform"}}
    return NODE | {"Service": service, "Checks": checks}


async def definitions(consul):
    return [check["Definition"] for check in await consul.json(CHECKS)]


async def test_service_without_checks_shows_none_until_it_is_unlisted():
    async with reader() as consul:
        await consul.put("catalog/register", entry())
        assert await consul.json(CHECKS) == []
        (for_fabio,) = await consul.json("health/state/any")
        assert (for_fabio["ServiceID"], for_fabio["Status"]) == ("shop", "passing")

        held = await consul.watching(CHECKS)
        await consul.put("catalog/register", NODE | {"Check": {"Name": "disk"}})
        assert [check["Status"] for check in (await held).json] == ["critical"]


async def test_definition_comes_back_and_has_no_effect():
    async with reader() as consul:
        catalog = consul.api.cases.machine.catalog
        await consul.put("catalog/register", entry(DEFINITION))
        assert await definitions(consul) == [DEFINITION]
        stored = catalog.registration("shop")
        assert (stored.is_probed, stored.checks[0].remove_after_seconds) == (False, 0)

        # The last one is what Go's client writes back if it has read no definition.
        for same in (DEFINITION, None, {"Interval": "0s", "HTTP": ""}):
            await consul.put("catalog/register", entry(same))
            assert catalog.registration("shop") is stored

        held = await consul.watching(CHECKS)
        await consul.put("catalog/register", entry({"TCP": "a:1", "Interval": "60m"}))
        (check,) = (await held).json
        assert check["Definition"] == {"TCP": "a:1", "Interval": "1h0m0s"}


async def test_secrets_of_a_definition_are_never_stored():
    def definition(login, secret):
        names = ("Authorization", "Cookie", "X-Api-Key", "X-Vault-Token")
        return {
            "HTTP": f"https://{login}@shop/up?token={secret}&full=1",
            "Header": {name: [secret] for name in names},
            "Body": secret,
        }

    hidden = definition(HIDDEN, HIDDEN)
    async with reader() as consul:
        for sent in (definition("me:hunter2", "hunter2"), hidden):
            await consul.put("catalog/register", entry(sent))
            assert await definitions(consul) == [hidden]
            stored = consul.api.cases.machine.catalog.registration("shop")
            assert "hunter2" not in repr(stored)


async def test_unfit_definition_keeps_no_service_from_registering():
    unfit = [7, {"Interval": "x"}, {"Header": {"A": 1}}, {"TCP": "a" * 5000}]
    async with reader() as consul:
        for sent in (unfit, [{"TCP": "a" * 4000}] * 5):
            await consul.put("catalog/register", entry(*sent))
            assert await definitions(consul) == [{}] * len(sent)


async def test_notes_keep_their_lines_but_no_other_control_characters():
    async with reader() as consul:
        for notes, is_kept in (
            ("a\r\n\tb\n", True),
            ("a\x1b", False),
            ("a" * 513, False),
        ):
            sent = entry(None)
            sent["Checks"][0]["Notes"] = notes
            await consul.put("catalog/register", sent)
            (check,) = await consul.json(CHECKS)
            assert (check["Notes"] == notes) == is_kept


async def test_only_the_providers_reads_wait_for_writes_and_they_need_no_leader():
    paths, go = ("catalog/service/shop", "catalog/node/n", CHECKS), "Go-http-client/1.1"
    reads = [
        ("curl", "dc=dc1", 0),
        (go, "", 0),
        (go, "dc=dc1&stale", 0),
        (go, "dc=dc1", 1),
    ]
    async with reader() as consul:
        consensus = consul.api.consensus
        await consul.put("catalog/register", entry(DEFINITION))
        for refusal, path in itertools.product((None, None, NoLeader), paths):
            consensus.refuses = refusal
            for agent, options, barriers in reads:
                consul.headers, before = {"User-Agent": agent}, consensus.barriers
                assert await consul.json(f"{path}?{options}")
                assert consensus.barriers == before + barriers

        consensus.silent_leader(5.0)
        before = consensus.barriers
        assert await consul.json(f"{CHECKS}?dc=dc1")
        assert consensus.barriers == before


async def test_address_comes_back_as_it_was_spelled():
    async with reader() as consul:
        for address in ("My-LB.example.com", "my-lb.example.com", "fd00:0::A"):
            service = {"Service": "shop", "Address": address}
            await consul.put("catalog/register", NODE | {"Address": address})
            sent = NODE | {"Service": service, "SkipNodeUpdate": True}
            await consul.put("catalog/register", sent)
            (found,) = await consul.json("catalog/service/shop")
            node = (await consul.json("catalog/node/n"))["Node"]
            assert found["ServiceAddress"] == node["Address"] == address


@pytest.mark.slow
async def test_cached_definition_reaches_only_clients_that_may_register_it():
    owners = {"shop", "Shop", "node"}
    allowed = {"*": owners, "cart": set(), "sh*": {"shop"}, "Shop": {"Shop"}}
    shown = {
        "health/checks/SHOP": owners - {"node"},
        "agent/checks": owners - {"node"},
        "health/node/n": owners,
        "health/service/shop": set(),
        "health/state/any": set(),
    }
    tokens, file = {}, ""
    for number, pattern in enumerate(allowed):
        tokens[pattern], digest = token_file.mint()
        rights = {Permission.REGISTER: [pattern], Permission.DISCOVER: ["*"]}
        file += token_file.entry(f"t{number}", rights, admin=False) % digest
    async with reader(gate=Gate(token_file.read(file))) as consul:
        consul.headers = bearer(tokens["*"])
        for port, name in enumerate(("shop", "Shop"), 1):
            sent = entry({"TCP": f"of-{name}"}, name=name, port=port)
            sent["Check"] = {"Name": "disk", "Definition": {"TCP": "of-node"}}
            await consul.put("catalog/register", sent)
        # The fast path answers the later rounds from its cache.
        for _, path, pattern in itertools.product(range(3), shown, allowed):
            consul.headers = {"X-Consul-Token": tokens[pattern]}
            text = str(await consul.json(path))
            found = {owner for owner in owners if f"of-{owner}" in text}
            assert found == shown[path] & allowed[pattern], (path, pattern)
