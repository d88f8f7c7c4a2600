"""Replicas change from the shared key to certificates, and back, one by one."""

import asyncio
import shutil
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

import pytest

from bench.launchers.certificates import Authority
from cluster.transport.keys import generate_key, read_key_file
from cluster.transport.settings import Security, SharedKeys, Tls, TlsAndKey
from cluster.transport.verdicts import OTHER_AUTHORITY, OURS_REFUSED, THEIRS_REFUSED
from tests.integration.cluster.transport.replicas import (
    LIMITS,
    Run,
    meshed,
    replicas,
    until,
)

BY_BOTH = ("certificate", "key")


class Kit:
    """Certificates and a key for replicas ``a``, ``b`` and ``c``."""

    def __init__(self, folder: Path) -> None:
        authority = Authority(folder)
        self.key_file = folder / "raft.key"
        self.key_file.write_text(generate_key())
        self.key_file.chmod(0o600)
        self.tls: Mapping[str, Tls] = {
            one: authority.issue(one, dns=(one,)) for one in "abc"
        }

    def key(self) -> Security:
        """Return the settings of a replica without certificates."""
        return SharedKeys(read_key_file(self.key_file), self.key_file)

    def both(self, node_id: str, key_file: Path | None = None) -> TlsAndKey:
        """Return the settings of a replica that accepts both."""
        return TlsAndKey(self.tls[node_id], key_file or self.key_file)


@pytest.fixture
def kit(tmp_path: Path) -> Kit:
    return Kit(tmp_path)


def test_one_port_takes_the_key_and_certificates(run: Run, kit: Kit) -> None:
    async def scenario() -> None:
        securities = {"a": kit.both("a"), "b": kit.key(), "c": kit.tls["c"]}
        async with replicas("abc", securities) as (a, b, c):
            await until(lambda: {"a"} == b.connected == c.connected)
            assert b.links.secured_by() == {"a": "key"}
            assert c.links.secured_by() == {"a": "certificate"}
            assert a.links.accepts() == BY_BOTH

    run(scenario())


def test_a_peer_is_told_that_its_security_is_not_accepted(run: Run, kit: Kit) -> None:
    async def scenario() -> None:
        async with replicas("ab", {"a": kit.key(), "b": kit.tls["b"]}) as (a, b):
            await until(
                lambda: "peer_alert: the other side says other_security" in a.rejected
            )
            await until(lambda: any("has no certificate" in t for _, t in b.problems))
            assert (
                "other_security: it came with a certificate, and we have none"
                in a.rejected
            )
            assert "other_security: it came with no certificate" in b.rejected

    run(scenario())


def test_deleted_key_opens_no_new_connection_and_breaks_none(
    run: Run, kit: Kit, tmp_path: Path
) -> None:
    """It is deleted too early: ``b`` has no certificate yet."""

    async def scenario() -> None:
        copy = tmp_path / "copy.key"
        copy.write_bytes(kit.key_file.read_bytes())
        copy.chmod(0o600)
        securities = {"a": kit.both("a", copy), "b": kit.key()}
        async with replicas("ab", securities) as (a, b):
            await until(lambda: a.connected == {"b"} and b.connected == {"a"})
            copy.unlink()
            assert a.links.accepts() == ("certificate",)
            await asyncio.sleep(3 * LIMITS.replace_every_s)
            assert (a.connected, b.connected) == ({"b"}, {"a"})

            b.links.drop("a")
            await until(lambda: a.refused("other_security") > 1)
            assert not b.connected

    run(scenario())


@pytest.mark.slow
def test_three_replicas_change_to_certificates_and_back(run: Run, kit: Kit) -> None:
    """In any order, beside replicas that only have one of the two."""

    async def scenario() -> None:
        for changed in ("", "a", "ab", "abc"):
            securities = {n: kit.both(n) if n in changed else kit.key() for n in "abc"}
            async with replicas("abc", securities) as made:
                await meshed(made)
        for finished in ("c", "bc"):
            securities = {
                n: kit.tls[n] if n in finished else kit.both(n) for n in "abc"
            }
            async with replicas("abc", securities) as made:
                await meshed(made)
                by = [set(one.links.secured_by().values()) for one in made]
                assert by == [{"certificate"}] * 3

    run(scenario())


@pytest.mark.parametrize("missing", ["key", "certificates"])
def test_a_replica_with_missing_files_joins_the_others(
    run: Run, kit: Kit, tmp_path: Path, missing: str
) -> None:
    """As pods have them after `kubectl rollout undo` and a new `apply`."""

    async def scenario() -> None:
        absent = tmp_path / "absent"
        half = (
            kit.both("a", absent)
            if missing == "key"
            else TlsAndKey(Tls(absent, absent, absent), kit.key_file)
        )
        securities = {"a": half, "b": kit.both("b"), "c": kit.both("c")}
        async with replicas("abc", securities) as made:
            await meshed(made)

    run(scenario())


def test_connections_by_key_are_replaced_one_by_one_when_certificates_appear(
    run: Run, kit: Kit, tmp_path: Path
) -> None:
    async def scenario() -> None:
        late = Tls(tmp_path / "late.crt", tmp_path / "late.key", tmp_path / "late.ca")
        securities: dict[str, Security | TlsAndKey] = {
            "a": TlsAndKey(late, kit.key_file),
            "b": kit.both("b"),
            "c": kit.both("c"),
        }
        # Nobody sends frames here, which would end the links after a while.
        limits = replace(LIMITS, silence_s=60.0)
        async with replicas("abc", securities, limits) as made:
            a, b, _ = made
            await meshed(made)
            assert a.links.secured_by() == {"b": "key", "c": "key"}
            await until(lambda: b.setbacks == [("a", "it has no certificate")])
            ours = kit.tls["a"]
            shutil.copy(ours.key_file, late.key_file)
            shutil.copy(ours.ca_file, late.ca_file)
            shutil.copy(ours.cert_file, late.cert_file)
            assert a.links.accepts() == BY_BOTH
            fewest = 2

            def is_done() -> bool:
                nonlocal fewest
                fewest = min(fewest, len(a.connected))
                by = {by for one in made for by in one.links.secured_by().values()}
                return by == {"certificate"}

            await until(is_done)
            assert fewest > 0
            assert [one.breaks for one in made] == [2, 1, 1]

    run(scenario())


def test_a_peer_that_refuses_our_certificate_is_reached_by_the_key(
    run: Run, kit: Kit, tmp_path: Path
) -> None:
    async def scenario() -> None:
        (tmp_path / "other").mkdir()
        foreign = Authority(tmp_path / "other", is_old=True).issue("a", dns=("a",))
        foreign = replace(foreign, ca_file=kit.tls["a"].ca_file)
        securities = {"a": TlsAndKey(foreign, kit.key_file), "b": kit.both("b")}
        async with replicas("ab", securities) as (a, b):
            await meshed([a, b])
            assert a.links.secured_by() == {"b": "key"}
            refused = f"{OURS_REFUSED}: {OTHER_AUTHORITY}"
            await until(lambda: a.setbacks == [("b", refused)])
            untrusted = f"{THEIRS_REFUSED}: {OTHER_AUTHORITY}"
            await until(lambda: b.setbacks == [("a", untrusted)])

    run(scenario())
