"""The command `consul kv`, and the move of keys from a real Consul."""

import random
import subprocess
from base64 import b64encode
from collections.abc import Iterator, Mapping
from contextlib import ExitStack
from dataclasses import dataclass

import orjson
import pytest

from bench.launchers.http import ask
from registry.state.keys.limits import MAX_KEY_BYTES, MAX_VALUE_BYTES
from tests.clients.configuration import permissions_of, settings_of, start_with_tokens
from tests.clients.consul_server import start_consul
from tests.clients.running import installed
from tests.clients.site import Site
from tests.integration.registry.commands.own_replica import run

pytestmark = pytest.mark.clients

SECTION = "`consul kv`"
# An import writes one key after the other.
WITHIN_S = 300.0
ODD_NAMES = (
    "a b",
    "a+b",
    "a%2Fb",
    "100%",
    "a?b#c",
    "ä/日本/😀",
    "a\\b",
    "a\nb",
    ".a",
    "a;b",
)


@dataclass
class Command:
    settings: Mapping[str, str]

    def run(
        self, *words: str, given: bytes = b""
    ) -> subprocess.CompletedProcess[bytes]:
        return subprocess.run(
            [installed("conda") / "bin" / "consul", "kv", *words],
            env=self.settings,
            input=given,
            capture_output=True,
            timeout=WITHIN_S,
            check=False,
        )

    def __call__(self, *words: str, given: bytes = b"") -> bytes:
        done = self.run(*words, given=given)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def refused(self, *words: str, given: bytes = b"") -> str:
        done = self.run(*words, given=given)
        assert done.returncode == 1, done.stdout
        return done.stderr.decode()


def command_for(site: Site, rights: str) -> Command:
    (token,) = start_with_tokens(site, rights)
    words = settings_of(site, SECTION, "bash").split()[1:]
    settings = dict(word.split("=") for word in words)
    return Command(settings | {"CONSUL_HTTP_TOKEN": token})


@pytest.fixture
def consul_url(site: Site) -> Iterator[str]:
    program = installed("conda") / "bin" / "consul"
    with ExitStack() as stack:
        yield start_consul(program, site.folder, site.ports, -1, stack)


def entry(key: str, value: bytes = b"", flags: int = 0) -> dict[str, object]:
    return {"key": key, "flags": flags, "value": b64encode(value).decode()}


def set_in_consul(url: str, entries: list[dict[str, object]]) -> None:
    """A transaction takes keys as they are, unlike a path."""
    for at in range(0, len(entries), 64):
        body = [{"KV": {"Verb": "set", **each}} for each in entries[at : at + 64]]
        assert ask(url, "/v1/txn", method="PUT", body=body).status == 200


def test_put_get_and_delete(site: Site) -> None:
    kv = command_for(site, permissions_of(SECTION))

    kv("put", "-flags=42", "config/shop/colour", "red")
    kv("put", "config/shop/db/host", "-", given=b"db1")
    kv("put", "config/web/")
    assert kv("get", "config/shop/colour") == b"red\n"
    assert kv("get", "-keys", "config/") == b"config/shop/\nconfig/web/\n"
    assert (
        kv("get", "-stale", "-recurse", "config/shop/d") == b"config/shop/db/host:db1\n"
    )

    lines = kv("get", "-detailed", "config/shop/colour").decode().splitlines()
    details = dict(line.split() for line in lines)
    assert (details["Flags"], details["Session"]) == ("42", "-")
    cas = ("-cas", f"-modify-index={details['ModifyIndex']}", "config/shop/colour")
    kv("put", *cas, "blue")
    assert "CAS failed" in kv.refused("put", *cas, "green")
    assert "CAS failed" in kv.refused("delete", *cas)

    kv("delete", "config/shop/colour")
    assert "No key exists" in kv.refused("get", "config/shop/colour")
    kv("delete", "-recurse", "config/shop/")
    assert orjson.loads(kv("export")) == [entry("config/web/")]

    assert "Permission denied" in kv.refused("put", "other", "1")
    assert "Permission denied" in kv.refused("delete", "-recurse", "config")
    too_large = bytes(MAX_VALUE_BYTES + 1)
    assert "too large" in kv.refused("put", "config/large", "-", given=too_large)


def test_an_import_has_the_keys_values_and_flags_of_consul(
    site: Site, consul_url: str
) -> None:
    kv = command_for(site, 'write_keys = ["*"]')
    consul, chance = Command({"CONSUL_HTTP_ADDR": consul_url}), random.Random(1)
    entries = [
        *[
            entry(f"app-{n % 50}/{n}", chance.randbytes(n % 300), n)
            for n in range(3000)
        ],
        *[entry(f"app-{n}/") for n in range(60)],
        *[entry(f"odd/{name}", name.encode()) for name in ODD_NAMES],
        entry("flags", flags=2**64 - 1),
        entry("k" * MAX_KEY_BYTES),
    ]
    set_in_consul(consul_url, entries)
    consul("put", "large", "-", given=chance.randbytes(MAX_VALUE_BYTES))
    session = ask(consul_url, "/v1/session/create", method="PUT")["ID"]
    consul("put", "-acquire", f"-session={session}", "locked", "mine")
    exported = consul("export")
    assert len(orjson.loads(exported)) == len(entries) + 2

    kv("import", "-", given=exported)

    assert kv("export") == exported
    (locked,) = orjson.loads(site.ask("GET", "/v1/kv/locked").body)
    assert "Session" not in locked
    assert locked["LockIndex"] == 0


@pytest.mark.parametrize(
    ("key", "reason"),
    [("/slash", "must not begin with"), ("k" * (MAX_KEY_BYTES + 1), "1024 bytes")],
    ids=["leading slash", "too long"],
)
def test_an_import_stops_at_a_key_that_cannot_be_stored(
    site: Site, consul_url: str, key: str, reason: str
) -> None:
    kv = command_for(site, 'write_keys = ["*"]')
    set_in_consul(consul_url, [entry("#first"), entry(key), entry("last")])
    exported = Command({"CONSUL_HTTP_ADDR": consul_url})("export")

    assert reason in kv.refused("import", "-", given=exported)

    assert orjson.loads(kv("export")) == [entry("#first")]


@pytest.mark.before_release
def test_registry_keys_exchanges_exports_with_consul(
    site: Site, consul_url: str
) -> None:
    ours = command_for(site, 'write_keys = ["*"]').settings
    url, token = ours["CONSUL_HTTP_ADDR"], ours["CONSUL_HTTP_TOKEN"]
    consul = Command({"CONSUL_HTTP_ADDR": consul_url})
    # Consul cannot import a name with a line break.
    odd = [entry(f"odd/{one}", one.encode()) for one in ODD_NAMES if "\n" not in one]
    set_in_consul(consul_url, [*odd, entry("folder/", flags=2**64 - 1)])
    consul("put", "large", "-", given=random.Random(1).randbytes(MAX_VALUE_BYTES))
    (file := site.folder / "keys.json").write_bytes(consul("export"))
    consul("delete", "-recurse", "")

    run(url, "keys", "import", str(file), SERVICE_REGISTRY_TOKEN=token)
    exported = run(url, "keys", "export", SERVICE_REGISTRY_TOKEN=token)
    consul("import", "-", given=exported.stdout_bytes)

    assert consul("export") == file.read_bytes()
