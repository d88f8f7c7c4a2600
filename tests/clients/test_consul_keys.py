"""Keys, sessions and transactions get the same answers as from Consul's own server."""

import sys
from collections.abc import Iterator
from pathlib import Path

import orjson
import pytest

from bench.launchers.programs import Program
from bench.launchers.waiting import wait_until
from registry.state.keys.limits import MAX_KEY_BYTES, MAX_OPERATIONS, MAX_VALUE_BYTES
from tests.clients.consul_twins import (
    NO_SESSION,
    Sent,
    Twins,
    on_key,
    operation,
    running_twins,
    txn,
)
from tests.clients.key_histories import ALL_KEYS, History
from tests.clients.running import SOURCES, installed
from tests.support.examples import ALL_EXAMPLES

pytestmark = [pytest.mark.clients, pytest.mark.gate]

SEEDS = 60 if ALL_EXAMPLES else 2
STEPS = 100


def create(**body: object) -> Sent:
    return Sent("PUT", "session/create", {}, body)


def padded(size_bytes: int) -> Sent:
    body = orjson.dumps([operation("set", "b", Value="QUJD" * 130_000)])
    return Sent("PUT", "txn", {}, body.ljust(size_bytes))


GET_A = operation("get", "a")
# Both tables begin with the keys `a` and `a/b`.
SAME = (
    on_key("GET", ""),
    on_key("PUT", "", b"1"),
    on_key("DELETE", ""),
    on_key("GET", "a", stale="", consistent=""),
    on_key("GET", "a", cached="", consistent=""),
    on_key(
        "GET", "a", cached="", max_stale="5s", unknown="1", dc="", index="", wait=""
    ),
    on_key("GET", "a", index=2**64 - 1, wait="1ms"),
    on_key("GET", "", keys="", seperator="/"),
    on_key("PUT", "a", b"2", acquire=""),
    on_key("PUT", "a", b"2", release=""),
    on_key("PUT", "a", b"2", release="short"),
    on_key("PUT", "a", b"2", flags="007", recurse="", raw="", pretty=""),
    Sent("PUT", "kv/a?flags=1&flags=2"),
    on_key("PUT", "large", b"x" * MAX_VALUE_BYTES),
    on_key("GET", "large", raw=""),
    on_key("DELETE", "large", acquire=NO_SESSION),
    on_key("PUT", "k" * MAX_KEY_BYTES, b"1"),
    padded(MAX_VALUE_BYTES),
    on_key("DELETE", "b"),
    txn(),
    Sent("PUT", "txn", {}, b"null"),
    txn(*[GET_A] * 64),
    txn(GET_A, stale="", consistent=""),
    txn(operation("set", ""), operation("set", "c"), operation("get", "")),
    txn(operation("set", "c"), operation("put", "c")),
    txn(operation("set", "c", Value=[0, 255])),
    txn(operation("set", "c", Value="QU\r\nJD\n")),
    txn(operation("set", "c", Value=None, Session=None, Namespace="")),
    txn({"kv": {"verb": "set", "KEY": "d", "value": "eA=="}, "Node": None}),
    txn(operation("set", "new\nline"), operation("set", "\x01\u200e")),
    txn(operation("check-not-exists", "new\nline"), operation("get", "\x02\u200e\t")),
    txn(operation("delete", "a//b"), operation("delete-tree", "a/.")),
    txn(operation("get", "a//b")),
    txn(operation("delete-tree", "")),
    on_key("GET", "", keys=""),
    *(Sent("PUT", "session/create", {}, body) for body in (None, b"null", b"{}")),
    create(Name="two\nlines", Unknown=1, ID=NO_SESSION, LockDelay=5),
    create(Checks=[], LockDelay="5ns"),
    create(NodeChecks=[], LockDelay=1_000),
    create(NodeChecks=["serfHealth"], LockDelay=None, TTL="10.5m"),
    Sent("GET", "session/list"),
    Sent("GET", "session/info/"),
    Sent("GET", "session/node/"),
    Sent("PUT", "session/renew/"),
    Sent("PUT", "session/destroy/"),
)

# We differ on purpose. Each row has the request, Consul's status, ours, and the words
# that both answers have. A refusal of ours must leave all keys as they are.
# The comparison itself allows three more: our indexes have other values, we list
# sessions by age, and a transaction that only reads lacks the fields of a query.
DIFFERENT: dict[str, tuple[tuple[Sent, int, int, str], ...]] = {
    "a clearer text": (
        (on_key("PUT", "a", cas=1, acquire="x"), 400, 400, "Conflicting flags: "),
        (on_key("PUT", "a", acquire="x", release="x"), 400, 400, "Conflicting flags: "),
        (on_key("DELETE", "a", cas=1, recurse=""), 400, 400, "Conflicting flags: "),
        (on_key("GET", "a", index="x"), 400, 400, "Invalid index"),
        (on_key("GET", "a", wait="5"), 400, 400, "Invalid wait time"),
        (on_key("GET", "a", max_stale="5"), 400, 400, "Invalid max_stale"),
        (on_key("GET", "a", ns="other"), 400, 400, "amespaces"),
        (on_key("PUT", "a", acquire="short"), 500, 500, "session"),
        (on_key("POST", "a"), 405, 405, "method POST not allowed"),
        (Sent("GET", "txn"), 405, 405, "method GET not allowed"),
        (Sent("POST", "session/create"), 405, 405, "method POST not allowed"),
        (Sent("GET", "session/create"), 405, 405, "method GET not allowed"),
        (
            Sent("GET", f"session/renew/{NO_SESSION}"),
            405,
            405,
            "method GET not allowed",
        ),
        (Sent("PUT", "session/list"), 405, 405, "method PUT not allowed"),
        (Sent("GET", "session/other"), 404, 404, ""),
        (on_key("PUT", "a", b"x" * (MAX_VALUE_BYTES + 1)), 413, 413, "too large"),
        (padded(MAX_VALUE_BYTES + 1), 413, 413, "too large"),
        (txn(*[GET_A] * (MAX_OPERATIONS + 1)), 413, 413, "too many operations"),
        (Sent("PUT", "txn"), 400, 400, "Failed to parse body"),
        (Sent("PUT", "txn", {}, GET_A), 400, 400, "Failed to parse body"),
        (Sent("PUT", "txn", {}, b"[{"), 400, 400, ""),
        (txn(operation("set", "a", Value="eA")), 400, 400, "base64"),
        (txn(operation("set", "a", Value=0)), 400, 400, "Value"),
        (txn(operation("set", "a", Flags=2**64 - 1.0)), 400, 400, "Flags"),
        (txn(operation("set", "a", Index=-1)), 400, 400, "Index"),
        (txn(operation("delete-tree", 0)), 400, 400, "Key"),
        (txn({"KV": {"Verb": "delete-tree", "Prefix": "b"}}), 400, 400, "field"),
        (Sent("PUT", "session/create", {}, b"{"), 400, 400, ""),
        (create(LockDelay="x"), 400, 400, "duration"),
        (create(TTL=10), 400, 400, "TTL"),
        (create(TTL="10"), 500, 500, "Session TTL "),
        (create(TTL="25h"), 500, 500, "Invalid Session TTL '90000000000000'"),
        (create(Behavior="x"), 500, 500, "Invalid Behavior setting"),
    ),
    "a retry cannot help, so it is no 500": (
        (on_key("PUT", "a", cas=""), 500, 400, ""),
        (on_key("DELETE", "a", cas="-1"), 500, 400, ""),
        (on_key("PUT", "a", flags=2**64), 500, 400, ""),
        (on_key("PUT", "a", dc="other"), 500, 400, "No path to datacenter"),
        (Sent("PUT", "session/renew/short"), 500, 404, ""),
        (Sent("PUT", "session/destroy/short"), 500, 200, ""),
        (Sent("GET", "session/info/short"), 500, 200, ""),
    ),
    "a read gets at once what Consul redirects it to": (
        (Sent("GET", "kv/a//b"), 301, 200, ""),
        (Sent("GET", "kv", {"keys": ""}), 301, 200, ""),
    ),
    "a write must name its key plainly": (
        (Sent("PUT", "kv/a//b", {}, b"2"), 301, 400, ""),
        (Sent("PUT", "kv/%2Fa", {}, b"2"), 301, 400, ""),
        (Sent("PUT", "kv/c/../a", {}, b"2"), 301, 400, ""),
        (Sent("DELETE", "kv//", {"recurse": ""}), 301, 400, ""),
        (Sent("DELETE", "kv/a//", {"recurse": ""}), 301, 400, ""),
        (Sent("DELETE", "kv/a/%2E%2E/", {"recurse": ""}), 301, 400, ""),
        (Sent("DELETE", "kv", {"recurse": ""}), 301, 400, ""),
    ),
    "no write succeeds that a client could not read back": (
        (txn(operation("set", "c//d")), 200, 400, ""),
        (txn(operation("set", "/c")), 200, 400, ""),
        (Sent("PUT", "kv/%FF"), 200, 400, ""),
    ),
    "keys are bounded, and all that a transaction has": (
        (on_key("PUT", "é" * (MAX_KEY_BYTES // 2) + "k"), 200, 400, ""),
        (txn({"Node": {"Verb": "get", "Node": {"Node": "here"}}}), 200, 400, ""),
        (txn({}), 200, 400, ""),
        (txn(operation("get", "a", Namespace="other")), 200, 400, ""),
    ),
    "as in later versions of Consul": (
        (txn(*[GET_A] * MAX_OPERATIONS), 413, 200, ""),
        (txn(operation("get-or-empty", "none")), 409, 200, ""),
        (txn(operation("get", "a", Partition="default")), 400, 200, ""),
    ),
    "there are no agents, and Consul's shortest TTL is a setting": (
        (create(Node="any"), 500, 200, ""),
        (create(TTL="1s"), 500, 200, ""),
    ),
    "it does no harm": (
        (on_key("HEAD", "a"), 405, 200, ""),
        (txn(operation("get-tree", "")), 409, 200, ""),
        (on_key("OPTIONS", "a"), 200, 405, ""),
        (on_key("PUT", "new\nline"), 400, 200, ""),
        (Sent("PUT", "kv/100%"), 400, 200, ""),
        (on_key("PUT", "c", stale="", consistent="", index="x"), 400, 200, ""),
        (txn(operation("set", "c", Flags="1")), 400, 200, ""),
    ),
}


@pytest.fixture(scope="module")
def servers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Twins]:
    with running_twins(tmp_path_factory.mktemp("keys")) as twins:
        yield twins


@pytest.fixture
def twins(servers: Twins) -> Twins:
    for line in (servers.consul, servers.ours):
        line.close()  # It may have been idle for long.
    servers.clear()
    return servers


def fill(twins: Twins) -> None:
    for key in ("a", "a/b"):
        twins.same(on_key("PUT", key, b"1"))


@pytest.mark.parametrize("seed", range(SEEDS))
def test_a_random_history_gets_the_same_answers(twins: Twins, seed: int) -> None:
    History(twins, seed).play(STEPS)


def test_rare_requests_get_the_same_answers(twins: Twins) -> None:
    fill(twins)
    for sent in SAME:
        twins.same(sent)
        twins.same(ALL_KEYS)


def test_the_answers_differ_only_on_purpose(twins: Twins) -> None:
    fill(twins)
    for reason, rows in DIFFERENT.items():
        for sent, *statuses, words in rows:
            before = twins.ours.ask(ALL_KEYS)
            answers = twins.ask(sent)
            row = f"{reason}: {str(sent)[:200]}"
            assert [got.status for got in answers] == statuses, row
            assert all(words.encode() in got.raw for got in answers), row
            assert answers[1].status == 200 or twins.ours.ask(ALL_KEYS) == before, row


@pytest.mark.parametrize(
    ("path", "clean"),
    [
        ("kv/a//b", "kv/a/b"),
        ("kv//a", "kv/a"),
        ("kv/%2Fa%2F%2Fb", "kv/a/b"),
        ("kv/c/../a/./b", "kv/a/b"),
        ("kv/a//?recurse", "kv/a/?recurse"),
        ("kv/a/.?recurse", "kv/a?recurse"),
        ("kv//?keys", "kv/?keys"),
        ("kv?recurse", "kv/?recurse"),
    ],
)
def test_a_read_finds_what_consul_redirects_it_to(
    twins: Twins, path: str, clean: str
) -> None:
    fill(twins)
    sent = Sent("GET", path)
    redirect, ours = twins.ask(sent)

    assert f'href="/v1/{clean}"'.encode() in redirect.raw
    twins.compare(sent, twins.consul.ask(Sent("GET", clean)), ours)


def test_a_key_can_be_locked_again_after_the_lock_delay(twins: Twins) -> None:
    first, second = (twins.same(create(LockDelay="100ms")).body["ID"] for _ in "12")
    twins.same(on_key("PUT", "delayed", acquire=first))
    twins.same(Sent("PUT", f"session/destroy/{first}"))
    again = on_key("PUT", "delayed", acquire=second)

    wait_until(lambda: all(got.body for got in twins.ask(again)), "both locks")

    assert twins.same(on_key("GET", "delayed")).body[0]["LockIndex"] == 2


@pytest.mark.parametrize(
    ("runner", "source"),
    [(sys.executable, "python/keys.py"), ("node", "node/keys.js")],
    ids=["python", "node"],
)
def test_a_library_uses_keys_and_sessions(
    twins: Twins, tmp_path: Path, runner: str, source: str
) -> None:
    settings = {
        "PYTHONPATH": str(installed("python")),
        "REQUESTS_CA_BUNDLE": str(twins.ca_file),
        "NODE_PATH": str(installed("node") / "node_modules"),
        "NODE_EXTRA_CA_CERTS": str(twins.ca_file),
    }
    for line in (twins.consul, twins.ours) if ALL_EXAMPLES else (twins.ours,):
        settings |= {"CONSUL_HTTP_ADDR": line.url, "CONSUL_HTTP_TOKEN": line.token}
        program = Program((runner, SOURCES / source), settings, tmp_path / "output")
        try:
            program.assert_succeeds()
        finally:
            program.kill()
