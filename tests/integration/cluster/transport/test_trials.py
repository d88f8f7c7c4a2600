"""A changed certificate or key is used once peers accept it.

The files are replaced as operators and cert-manager do it.
"""

import shutil
import ssl
from collections.abc import Callable
from dataclasses import replace
from datetime import timedelta
from errno import EACCES
from pathlib import Path
from typing import Any

import pytest
from cryptography.x509.oid import ExtendedKeyUsageOID

from bench.launchers.certificates import DAY, Authority
from cluster.status import Trouble
from cluster.transport import tls
from cluster.transport.keys import generate_key, read_key_file
from cluster.transport.settings import SharedKeys, Tls
from cluster.transport.tcp import IN_FORCE, NOT_USED
from cluster.transport.trials import Trials
from cluster.transport.verdicts import (
    EXPIRED,
    NOT_YET_VALID,
    OTHER_AUTHORITY,
    OURS_REFUSED,
    UNKNOWN_AUTHORITY,
    WRONG_PURPOSE,
)
from tests.integration.cluster.transport.replicas import (
    LIMITS,
    Replica,
    Run,
    meshed,
    replicas,
    until,
)

pytestmark = pytest.mark.slow

BY_PEERS = "the new certificate is refused by"
# Nobody sends frames here, which would end the links after a while.
QUIET = replace(LIMITS, silence_s=60.0)


def own_files(folder: Path, authority: Authority, ids: str = "abc") -> dict[str, Tls]:
    """Return certificates with a CA file for each replica, as on several machines."""
    found = {}
    for node_id in ids:
        made = authority.issue(node_id, dns=(node_id,))
        ca_file = folder / f"{node_id}.ca"
        shutil.copy(made.ca_file, ca_file)
        found[node_id] = replace(made, ca_file=ca_file)
    return found


def put(new: Tls, over: Tls, *, with_authority: bool = False) -> None:
    """Replace a certificate and its key, as `scp` does."""
    shutil.copy(new.cert_file, over.cert_file)
    shutil.copy(new.key_file, over.key_file)
    if with_authority:
        shutil.copy(new.ca_file, over.ca_file)


def in_use(replica: Replica) -> bytes:
    """Return the certificate that new connections get."""
    certificates = replica.links._credentials._certificates
    assert certificates is not None
    return certificates.own


def renewed(tls: Tls) -> Callable[[Replica], bool]:
    """Return a condition: the content of the file is in use."""
    return lambda replica: in_use(replica) == tls.cert_file.read_bytes()


async def dialled_again(one: Replica, other: Replica) -> None:
    """End both connections between two replicas, and wait until they are back."""
    breaks = one.breaks, other.breaks
    one.links.drop(other.node_id)
    await until(lambda: one.breaks > breaks[0] and other.breaks > breaks[1])
    await until(lambda: other.node_id in one.connected)
    await until(lambda: one.node_id in other.connected)


def test_a_renewed_certificate_is_in_force_once_peers_accept_it(
    run: Run, tmp_path: Path
) -> None:
    async def scenario() -> None:
        authority = Authority(tmp_path)
        tls = own_files(tmp_path, authority)
        async with replicas("abc", tls, QUIET) as made:
            await meshed(made)
            a = made[0]
            put(authority.issue("new", dns=("a",)), tls["a"])
            await until(lambda: renewed(tls["a"])(a))
            await until(lambda: a.events[-1] == IN_FORCE)
            assert a.links.files_error == a.links.unchecked == ""
            assert [one.breaks for one in made] == [0, 0, 0]
            assert not any("handshake_ended" in one.rejected for one in made)
            await dialled_again(a, made[1])

    run(scenario())


@pytest.mark.parametrize("with_authority", [False, True])
def test_a_certificate_of_an_unknown_authority_is_not_used(
    run: Run, tmp_path: Path, with_authority: bool
) -> None:
    """Also if our own CA file knows it, as peers have theirs."""

    async def scenario() -> None:
        tls = own_files(tmp_path, Authority(tmp_path))
        foreign = Authority(tmp_path, "foreign").issue("new", dns=("a",))
        async with replicas("abc", tls, QUIET) as made:
            await meshed(made)
            a, b, _ = made
            former = in_use(a)
            put(foreign, tls["a"], with_authority=with_authority)
            said = BY_PEERS if with_authority else "refuses the certificate in"
            await until(lambda: said in a.links.files_error)
            assert UNKNOWN_AUTHORITY in a.links.files_error
            await until(lambda: NOT_USED in a.events)
            assert IN_FORCE not in a.events
            assert in_use(a) == former
            assert [one.breaks for one in made] == [0, 0, 0]
            # What would have cost the quorum at the second restart.
            await dialled_again(a, b)
            assert a.links.problems() == b.links.problems() == {}

    run(scenario())


def test_certificates_and_their_authority_change_on_one_replica_after_the_other(
    run: Run, tmp_path: Path
) -> None:
    """As in Kubernetes when cert-manager renews the authority."""

    async def scenario() -> None:
        tls = own_files(tmp_path, Authority(tmp_path))
        new = Authority(tmp_path, "new")
        async with replicas("abc", tls, QUIET) as made:
            await meshed(made)
            for number, one in enumerate(made):
                own = tls[one.node_id]
                put(new.issue("made", dns=(one.node_id,)), own, with_authority=True)
                if number < 2:
                    await until(lambda it=one: BY_PEERS in it.links.files_error)  # type: ignore[misc]
                    for other in made:
                        if other is not one:
                            await dialled_again(one, other)
            for one in made:
                await until(lambda it=one: renewed(tls[it.node_id])(it))  # type: ignore[misc]
            for one, other in zip(made, (*made[1:], made[0]), strict=True):
                await dialled_again(one, other)
            assert [one.links.files_error for one in made] == ["", "", ""]

    run(scenario())


def test_renewed_authority_with_the_same_key_is_the_same_for_peers(
    run: Run, tmp_path: Path
) -> None:
    """So cert-manager renews ours, whose certificates then follow weeks apart."""

    async def scenario() -> None:
        authority = Authority(tmp_path)
        tls = own_files(tmp_path, authority, "ab")
        async with replicas("ab", tls, QUIET) as (a, b):
            await meshed([a, b])
            authority.renew(9 * DAY)
            put(authority.issue("new", dns=("a",)), tls["a"], with_authority=True)
            await until(lambda: renewed(tls["a"])(a))
            await until(lambda: a.events[-1] == IN_FORCE)
            await dialled_again(a, b)
            assert not any("tls_failed" in text for text in a.rejected + b.rejected)

    run(scenario())


def test_change_of_the_authority_as_documented_refuses_nothing(
    run: Run, tmp_path: Path
) -> None:
    async def scenario() -> None:
        tls = own_files(tmp_path, Authority(tmp_path))
        new = Authority(tmp_path, "new")
        async with replicas("abc", tls, QUIET) as made:
            await meshed(made)
            for own in tls.values():
                with own.ca_file.open("ab") as file:
                    file.write(new.ca_file.read_bytes())
            for one in made:
                await until(lambda it=one: it.events[-1] == IN_FORCE)  # type: ignore[misc]
            for one in made:
                put(new.issue("made", dns=(one.node_id,)), tls[one.node_id])
                await until(lambda it=one: renewed(tls[it.node_id])(it))  # type: ignore[misc]
            for own in tls.values():
                shutil.copy(new.ca_file, own.ca_file)
            for one, other in zip(made, (*made[1:], made[0]), strict=True):
                await dialled_again(one, other)
                assert one.links.files_error == ""
                assert not any(OURS_REFUSED in text for text in one.rejected)

    run(scenario())


def test_a_key_that_no_other_replica_has_is_not_used(run: Run, tmp_path: Path) -> None:
    async def scenario() -> None:
        security = {}
        first = generate_key()
        for node_id in "abc":
            file = tmp_path / f"{node_id}.key"
            file.touch(0o600)
            file.write_text(first)
            security[node_id] = SharedKeys(read_key_file(file), file)
        async with replicas("abc", security, QUIET) as made:
            await meshed(made)
            a, b, _ = made
            (tmp_path / "a.key").write_text(generate_key())
            await until(lambda: "the new key is refused by b, c" in a.links.files_error)
            assert IN_FORCE not in a.events
            await dialled_again(a, b)

            for node_id in "bc":
                shutil.copy(tmp_path / "a.key", tmp_path / f"{node_id}.key")
            for one in made:
                await until(lambda it=one: it.events[-1] == IN_FORCE)  # type: ignore[misc]
            await dialled_again(a, b)
            assert a.links.files_error == ""

    run(scenario())


def test_without_a_peer_a_changed_certificate_is_called_unchecked(
    run: Run, tmp_path: Path
) -> None:
    async def scenario() -> None:
        authority = Authority(tmp_path)
        tls = own_files(tmp_path, authority)
        async with replicas("a", {"a": tls["a"]}, QUIET) as (a,):
            put(authority.issue("new", dns=("a",)), tls["a"])
            await until(lambda: a.links.unchecked == "certificate")
            assert IN_FORCE not in a.events
            assert a.links.files_error == ""

    run(scenario())


SERVER_ONLY = (ExtendedKeyUsageOID.SERVER_AUTH,)


@pytest.mark.parametrize(
    ("flaw", "expected"),
    [
        ({"left": -DAY / 2}, EXPIRED),
        ({"since": -DAY / 2}, NOT_YET_VALID),
        ({"usage": SERVER_ONLY}, WRONG_PURPOSE),
    ],
)
def test_both_sides_know_why_a_certificate_is_refused(
    run: Run, tmp_path: Path, flaw: dict[str, timedelta], expected: str
) -> None:
    """``a`` starts with it."""

    async def scenario() -> None:
        authority = Authority(tmp_path)
        tls = own_files(tmp_path, authority, "ab")
        put(authority.issue("bad", dns=("a",), **flaw), tls["a"])  # type: ignore[arg-type]
        async with replicas("ab", tls) as (a, b):
            assert expected in a.links.flaw
            await until(
                lambda: (
                    f"{OURS_REFUSED}: {expected}"
                    in a.links.problems().get("b", Trouble("")).text
                )
            )
            await until(lambda: any(expected in text for text in b.rejected))

    run(scenario())


def test_a_missing_intermediate_is_found_before_the_certificate_is_used(
    run: Run, tmp_path: Path
) -> None:
    async def scenario() -> None:
        root = Authority(tmp_path)
        middle = Authority(tmp_path, "middle", parent=root)
        tls = own_files(tmp_path, root)
        async with replicas("abc", tls, QUIET) as made:
            await meshed(made)
            a = made[0]
            new = middle.issue("new", dns=("a",))
            put(new, tls["a"])
            await until(lambda: UNKNOWN_AUTHORITY in a.links.files_error)
            with tls["a"].cert_file.open("ab") as file:
                file.write(middle.ca_file.read_bytes())
            await until(lambda: renewed(tls["a"])(a))
            assert a.links.files_error == ""

    run(scenario())


def test_a_peer_that_no_longer_trusts_us_is_noticed_while_the_link_is_up(
    run: Run, tmp_path: Path
) -> None:
    async def scenario() -> None:
        first, second = Authority(tmp_path), Authority(tmp_path, "second")
        tls = own_files(tmp_path, first, "ab")
        both = first.ca_file.read_bytes() + second.ca_file.read_bytes()
        for own in tls.values():
            own.ca_file.write_bytes(both)
        put(second.issue("other", dns=("b",)), tls["b"])
        limits = replace(QUIET, try_every_s=0.1)
        async with replicas("ab", tls, limits) as (a, b):
            await meshed([a, b])
            # b forgets the authority of a.
            shutil.copy(second.ca_file, tls["b"].ca_file)
            expected = f"{OURS_REFUSED}: {UNKNOWN_AUTHORITY}"
            await until(
                lambda: a.links.problems().get("b", Trouble("")).text == expected
            )
            await until(
                lambda: (
                    "we do not trust" in b.links.problems().get("a", Trouble("")).text
                )
            )
            assert a.links.problems()["b"].codes == ("our_certificate_refused",)
            assert b.links.problems()["a"].codes == ("their_certificate_refused",)
            assert (a.breaks, b.breaks) == (0, 0)

    run(scenario())


def test_an_older_peer_that_sends_no_alert_counts_as_refusing(
    run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tls, "AlertingObject", ssl.SSLObject)

    async def scenario() -> None:
        own = own_files(tmp_path, Authority(tmp_path), "ab")
        foreign = Authority(tmp_path, "foreign").issue("new", dns=("a",))
        async with replicas("ab", own, QUIET) as (a, b):
            await meshed([a, b])
            former = in_use(a)
            put(foreign, own["a"], with_authority=True)
            await until(
                lambda: f"{BY_PEERS} b: the log there says" in a.links.files_error
            )
            assert in_use(a) == former

    run(scenario())


def test_an_older_peer_is_tried_only_after_a_change(
    run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It would log a rejected connection each time."""
    tried: list[str] = []
    greet = Trials._greet

    async def count(trials: Trials, peer: str, *rest: Any) -> str:
        if trials._node_id == "a":
            tried.append(peer)
        return await greet(trials, peer, *rest)

    monkeypatch.setattr(Trials, "_greet", count)

    async def scenario() -> None:
        authority = Authority(tmp_path)
        own = own_files(tmp_path, authority)
        async with replicas("abc", own, replace(QUIET, try_every_s=0.1)) as made:
            a = made[0]
            a.older.add("b")
            await meshed(made)
            await until(lambda: tried.count("c") > 2)
            assert "b" not in tried
            put(authority.issue("new", dns=("a",)), own["a"])
            await until(lambda: renewed(own["a"])(a))
            assert "b" in tried

    run(scenario())


def test_files_that_cannot_be_read_any_more_are_noticed_although_they_look_the_same(
    run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As after `setfacl`, or on a bad disk."""

    async def scenario() -> None:
        own = own_files(tmp_path, Authority(tmp_path), "ab")
        async with replicas("ab", own, replace(QUIET, try_every_s=0.1)) as (a, b):
            await meshed([a, b])
            with monkeypatch.context() as patch:

                def refuse(path: Path) -> bytes:
                    raise PermissionError(EACCES, "Permission denied", str(path))

                patch.setattr(Path, "read_bytes", refuse)
                await until(lambda: "Permission denied" in a.links.files_error)
            await until(lambda: a.links.files_error == "")
            assert (a.breaks, b.breaks) == (0, 0)

    run(scenario())


def test_a_defect_of_the_trials_costs_no_link(
    run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def greet(*_: object) -> str:
        raise RuntimeError("planted")

    monkeypatch.setattr(Trials, "_greet", greet)

    async def scenario() -> None:
        own = own_files(tmp_path, Authority(tmp_path), "ab")
        async with replicas("ab", own, replace(QUIET, try_every_s=0.1)) as (a, b):
            await meshed([a, b])
            await until(lambda: "could not try new connections" in a.events)
            assert (a.breaks, b.breaks) == (0, 0)

    run(scenario())


def test_a_different_authority_of_the_same_name_is_told_apart(
    run: Run, tmp_path: Path
) -> None:
    async def scenario() -> None:
        tls = own_files(tmp_path, Authority(tmp_path), "ab")
        (tmp_path / "other").mkdir()
        # With a key identifier, OpenSSL would not take one authority for the other.
        put(Authority(tmp_path / "other", is_old=True).issue("a", dns=("a",)), tls["a"])
        async with replicas("ab", tls) as (a, _):
            assert OTHER_AUTHORITY in a.links.flaw

    run(scenario())
