"""A replica remembers where the members are, so outdated peers do not stop it."""

import errno
from dataclasses import replace

import msgspec
import pytest

from cluster import offline
from cluster.config import ClusterConfig
from cluster.errors import StartRefused
from cluster.identity import Standing
from cluster.ledger import Ledger
from cluster.raft.member_addresses import FILE, FORMAT
from cluster.storage import small_file
from tests.scenarios.support_actor import CLUSTER_ID, Actor
from tests.scenarios.support_hands import Notebook
from tests.scenarios.support_stage import PATIENT, SMALL, Stage
from tests.support.simulation.node import with_peers

DAMAGED = "a damaged file is written anew"


async def _five() -> Stage:
    """Return five members that have greeted each other."""
    stage = Stage()
    for name in "abcde":
        config = ClusterConfig(
            name, (), timing=PATIENT, limits=SMALL, address=f"{name}:8101"
        )
        actor = stage.actors[name] = Actor(stage.wires, with_peers(config, "abcde"), ())
        actor.found()
        await stage.restart(name)
    stage.run()
    return stage


async def _dialled_after_restart(actor: Actor) -> dict[str, str]:
    """Restart a replica; return the addresses that it adds to those in its settings."""
    dialled: dict[str, str] = {}
    actor.power_cut()
    actor.links.reach = dialled.__setitem__
    await actor.start()
    actor.node.start()
    actor.node.close()
    return {peer: address for peer, address in dialled.items() if address}


async def test_replica_dials_the_voters_that_its_settings_lack() -> None:
    a = (await _five())["a"]
    a.config = with_peers(a.config, "abc")

    assert await _dialled_after_restart(a) == {"d": "d:8101", "e": "e:8101"}


async def test_address_that_was_changed_in_the_settings_wins() -> None:
    a = (await _five())["a"]
    a.config = replace(a.config, peer_addresses={n: f"copy-{n}:1" for n in "abcde"})

    assert await _dialled_after_restart(a) == {}


async def test_replica_without_a_raft_port_is_still_refused() -> None:
    a = (await _five())["a"]
    a.config = with_peers(a.config, "a")

    with pytest.raises(StartRefused, match="is out of date"):
        await _dialled_after_restart(a)


@pytest.mark.parametrize(
    "content",
    [
        None,
        [FORMAT + 1, CLUSTER_ID, {"d": ["d:8101"]}],
        [FORMAT + 1, {"another": "shape"}],
        [FORMAT, "another cluster", {"d": ["d:8101"]}],
    ],
    ids=["damaged", "newer", "newer shape", "other cluster"],
)
async def test_unusable_file_leaves_the_start_to_the_settings(content: object) -> None:
    a = (await _five())["a"]
    if content is None:
        a.files.open_append(FILE).write(b"rot")
        a.files.open_append(FILE).sync()
    else:
        small_file.write(a.files, FILE, msgspec.msgpack.encode(content))

    assert await _dialled_after_restart(a) == {}
    assert (DAMAGED in a.reports) == (content is None)
    a.config = with_peers(a.config, "abc")
    with pytest.raises(StartRefused, match="Add d and e to"):
        await _dialled_after_restart(a)


async def test_failed_write_is_reported_once_and_repeated() -> None:
    stage = await _five()
    stage["a"].kill()
    a = stage["a"]
    a.files.unlink(FILE)
    await a.start()

    def refuse(_: str) -> None:
        raise OSError(errno.ENOSPC, "the disk is full")

    works, a.files.on_operation = a.files.on_operation, refuse
    for peer in "bcde":
        a.node.gateway.on_hello(peer, stage[peer].node.gateway.hello())
        a.sync()
    assert a.reports.count("could not write down where the members are") == 1

    a.files.on_operation = works
    a.node.save_addresses()
    a.sync()
    a.config = with_peers(a.config, "abc")

    assert await _dialled_after_restart(a) == {"d": "d:8101", "e": "e:8101"}


async def test_recovery_and_restore_discard_the_file() -> None:
    a = (await _five())["a"]
    a.kill()
    assert FILE in a.files.names()
    ledger = Ledger(Notebook(), 1)
    ledger.begin_anew(offline.first_index_at(0, after=0))

    offline.begin(a.files, ledger, bits=7)

    assert FILE not in a.files.names()


@pytest.mark.parametrize("hears", ["a", "b", ""])
async def test_hearing_an_unlisted_member_prevents_founding(hears: str) -> None:
    stage = await _five()
    stage.elect("d", "a", "e")
    for name in "abc":
        stage[name].wipe()
        stage.isolate(name)
    for name in "abc":
        stage[name].config = with_peers(stage[name].config, "abc")
        await stage[name].start()
    for one, other in ("ab", "ac", "bc", *([hears + "d"] if hears else [])):
        assert stage.link(one, other, soon=True) == [None, None]

    stage.found("abc")

    expected = Standing.EMPTY if hears else Standing.MEMBER
    assert {stage.standing(name) for name in "abc"} == {expected}
