"""The speed gate's call through `registry proxy`. Only the proxy's CPU counts."""

from collections.abc import Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from bench import slices
from bench.launchers.other_version import registry_command
from bench.launchers.waiting import wait_until
from bench.load.sockets import try_ask
from bench.peers import proxies
from bench.peers.peer import Peer, Setting
from bench.peers.processes import READY_S
from bench.peers.raw import raw
from bench.scenarios.proxy import ANSWER, REQUEST, SMALL, register
from bench.scenarios.sides import ONE_CORE, Side

PROXIED_CALL = "proxied call"
WAVES = 3


def proxied_us(
    versions: Sequence[tuple[Path, Peer]], folder: Path
) -> tuple[float, float]:
    """Run a proxy of each tree beside its cluster. Raises like ``slices.measure``."""
    with ExitStack() as stack:
        instance = stack.enter_context(
            raw(Setting(folder, ONE_CORE, {}, answer=ANSWER))
        )
        sides = []
        for tree, cluster in versions:
            register(cluster, SMALL, instance.urls)
            own = Setting(folder / tree.name, ONE_CORE, {})
            login = {"SERVICE_REGISTRY_URL": ",".join(cluster.urls)}
            opening = proxies.ours(own, login, program=registry_command(tree))
            proxy = stack.enter_context(opening)
            sides.append(Side(tree.name, (proxy.url,), proxy.pids, (REQUEST,)))
        for side in sides:
            answers = partial(try_ask, side.urls[0], REQUEST)
            wait_until(answers, f"the proxy of {side.name}", deadline_s=READY_S)
        return slices.cpu_us(*sides, waves=WAVES)
