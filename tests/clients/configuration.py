"""Helpers for the tests of programs that keep state or configuration in keys."""

import time
from base64 import b64decode, b64encode
from collections.abc import Callable, Mapping, Sequence

import orjson

from bench.launchers.http import ask
from bench.launchers.waiting import LOOK_EVERY_S, MAX_WAIT_S, TRIES
from registry.http.access import token_file
from tests.clients.site import PROMISED_S, Site
from tests.support.pages import replaced, steps

PAGE = "docs/guides/keys-programs.md"
# Long enough for a program to act on an answer that it should not have got.
QUIET_S = 2.0

# The new values by key. None deletes a key, or the tree of a key that ends in a slash.
Changes = Mapping[str, str | None]
Look = Callable[[], object]


def permissions_of(section: str) -> str:
    """Return the rights that the page gives to a program's token."""
    return steps(section, PAGE, "toml")[0]


def start_with_tokens(site: Site, *rights: str) -> list[str]:
    """Start the replicas with TLS. Return a token for each line of rights."""
    tokens, entries = [], ""
    for number, line in enumerate((*rights, "backup = true")):
        token, digest = token_file.mint()
        tokens.append(token)
        entries += f'\n[[token]]\nname = "t{number}"\nsha256 = "{digest}"\n{line}\n'
    site.start(with_tls=True, entries=entries)
    return tokens[:-1]


def settings_of(site: Site, section: str, language: str, token: str = "") -> str:
    """Return a program's settings from the page, for the site's replica."""
    address = site.replica.url.removeprefix("https://")
    text = replaced(steps(section, PAGE, language)[0], {"localhost:8100": address})
    text = text.replace("ca.pem", site.ca_file)
    return replaced(text, {"TOKEN": token}) if token else text


def write(site: Site, changes: Changes) -> None:
    """Make the changes in one transaction."""

    def operation(key: str, value: str | None) -> dict[str, str]:
        if value is None:
            return {
                "Verb": "delete-tree" if key.endswith("/") else "delete",
                "Key": key,
            }
        return {"Verb": "set", "Key": key, "Value": b64encode(value.encode()).decode()}

    site.ask("PUT", "/v1/txn", [{"KV": operation(*each)} for each in changes.items()])


def stored(site: Site, prefix: str = "") -> dict[str, bytes]:
    """Return the values of a tree by their keys."""
    replica = site.replica
    reply = ask(replica.url, f"/v1/kv/{prefix}?recurse", headers=replica.headers)
    assert reply.status in (200, 404), reply.body
    pairs = orjson.loads(reply.body or b"[]")
    return {pair["Key"]: b64decode(pair["Value"] or "") for pair in pairs}


def expect(look: Look, expected: object, within_s: float = MAX_WAIT_S) -> float:
    """Wait until a program shows something; return how long that took."""
    began_s = time.monotonic()
    while (found := look()) != expected:
        assert time.monotonic() < began_s + within_s, f"{found}, not {expected}"
        time.sleep(LOOK_EVERY_S)
    return time.monotonic() - began_s


def expect_no_change(look: Look, expected: object) -> None:
    end_s = time.monotonic() + QUIET_S
    while time.monotonic() < end_s:
        assert (found := look()) == expected, f"{found}, not {expected}"
        time.sleep(LOOK_EVERY_S)


def slowest_change_s(
    site: Site, look: Look, cycle: Sequence[tuple[Changes, object]]
) -> float:
    """Make each change, wait until the program shows it, and return the longest wait.

    The last change undoes the others. So the cycle can be repeated if a busy machine
    has delayed one of them.
    """
    best_s = [MAX_WAIT_S] * len(cycle)
    for _ in range(TRIES):
        for place, (changes, expected) in enumerate(cycle):
            write(site, changes)
            best_s[place] = min(best_s[place], expect(look, expected))
        if max(best_s) <= PROMISED_S:
            break
    site.tell(f"a change of keys arrives within {max(best_s):.2f} s")
    return max(best_s)


def write_unrelated_keys(site: Site, folder: str) -> None:
    """Write and delete keys beside a folder, above it, and with its name in front."""
    name = folder.removesuffix("/")
    keys = ("other", "other/key", f"{name}-other", f"{name}-other/key")
    for value in ("1", "2", None):
        for key in keys:
            write(site, {key: value})


def expect_outages_change_nothing(site: Site, look: Look) -> None:
    """Restart the program's replica, kill the leader, and take the majority away."""
    expected, cluster, replica = look(), site.cluster, site.replica

    def restart_replica() -> None:
        replica.kill()
        expect_no_change(look, expected)
        replica.start()

    def lose_majority() -> None:
        for other in cluster.others(replica):
            other.end()

    for fail in (restart_replica, site.kill_leader, lose_majority, restart_replica):
        fail()
        expect_no_change(look, expected)
        if len(cluster.urls) > 1:
            cluster.wait_ready()
    cluster.start()
    expect_no_change(look, expected)
