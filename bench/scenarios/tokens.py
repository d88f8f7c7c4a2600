"""What a token adds to the CPU time of a read."""

from bench import slices
from bench.peers.ours import as_peer, starting, with_token
from bench.peers.peer import SERVICE
from bench.runs.results import Outcome, ratio
from bench.scenarios.sides import ONE_CORE, fill, pace, reading
from bench.scenarios.stage import Stage

WORKLOAD = (
    "One service of 5 instances is read at a replica that demands tokens and at one "
    "that does not, in alternating slices."
)
INSTANCES = 5
WAVES = 50
FLOOR = 0.8


def run(stage: Stage) -> Outcome:
    """Compare two clusters of one replica."""
    settings, words = with_token(stage.folder)
    with (
        starting(stage.folder / "open", size=1) as free,
        starting(stage.folder / "guarded", size=1, settings=settings) as guarded,
    ):
        peers = (
            as_peer("open", free, ONE_CORE),
            as_peer("guarded", guarded, ONE_CORE, words),
        )
        for peer in peers:
            fill(peer, {SERVICE: INSTANCES})
        sides = [reading(peer, [peer.words.read(SERVICE)]) for peer in peers]
        turns = [slices.cpu_us(*sides, waves=WAVES) for _ in range(pace(stage).turns)]
    free_us, guarded_us = zip(*turns, strict=True)
    name = "reads with a token / open reads, per core"
    found = ratio(name, free_us, guarded_us, floor=FLOOR)
    return Outcome("tokens", WORKLOAD, figures=(found,))
