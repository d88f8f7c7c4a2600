"""Old images of the replicas' disks, and which of them are older than the others know.

A host that is restored from an image has forgotten entries that it acknowledged, and
votes that it gave. Its peers tell it how far its log once was. The cluster promises
nothing if they cannot know that. So an image is used only if *each* other replica was
told of something newer on this disk, and has had the time to write that down.
"""

import asyncio
from dataclasses import dataclass
from itertools import permutations
from random import Random
from typing import NamedTuple

from cluster.config import Timing
from tests.support.simulation.files import SimFiles
from tests.support.simulation.node import SimNode

LOOKS_EVERY_S = 0.1
# A random moment gives way to the next.
KEPT = 20
# No disk stalls as long as that.
SURELY_WRITTEN_S = 3.2


class Place(NamedTuple):
    """Where a replica was at some time."""

    at_s: float
    term: int
    last_index: int


@dataclass(frozen=True, slots=True)
class Image:
    """A disk as it was."""

    files: SimFiles
    place: Place

    def __str__(self) -> str:
        at_s, term, index = self.place
        return f"its disk of {at_s:.3f} s, in term {term}, log to {index}"


@dataclass(slots=True)
class Knowledge:
    """What one replica knows of another one, at least."""

    life: int = 0
    # Where the other was when they were last seen to be connected without a break,
    connected: Place | None = None
    # what was told by now,
    told: Place | None = None
    # and what is on the disk.
    written: Place | None = None


class Album:
    """Takes images now and then, and notes what the replicas know of each other."""

    def __init__(self, nodes: list[SimNode], timing: Timing, random: Random) -> None:
        self._nodes = nodes
        self._random = random
        self._told_after_s = 1.5 * timing.keep_alive_s
        self._written_after_s = 2 * timing.marks_written_s + SURELY_WRITTEN_S
        # After this time without a fault, all others know of a write.
        self.known_after_s = 2 * self._told_after_s + self._written_after_s
        # The images of all disks at some moments.
        self._moments: list[dict[str, Image]] = []
        self._next_image_s = 0.0
        self._knowledge = {
            (one.node_id, other.node_id): Knowledge()
            for one, other in permutations(nodes, 2)
        }

    async def keep(self) -> None:
        """Look at all replicas again and again."""
        loop = asyncio.get_running_loop()
        while True:
            self._look(loop.time())
            await asyncio.sleep(LOOKS_EVERY_S)

    def _look(self, now_s: float) -> None:
        places: dict[str, Place] = {}
        connected: set[tuple[str, str]] = set()
        for node in self._nodes:
            view = None if node.paused else node.status()
            if view is None or not view.caught_up or view.degraded:
                continue
            places[node.node_id] = Place(now_s, view.term, view.last_index)
            connected |= {
                (node.node_id, m.node_id) for m in view.members if m.connected
            }
        for node, other in permutations(self._nodes, 2):
            pair = node.node_id, other.node_id
            place = (
                places.get(other.node_id) if {pair, pair[::-1]} <= connected else None
            )
            self._learn(self._knowledge[pair], node.lives, place, now_s)
        if now_s >= self._next_image_s:
            self._next_image_s = now_s + self._random.uniform(0.5, 2.0)
            if len(self._moments) == KEPT:
                self._moments.pop(self._random.randrange(KEPT))
            self._moments.append(
                {
                    node.node_id: Image(node.files.image(), places[node.node_id])
                    for node in self._nodes
                    if node.node_id in places
                }
            )

    def _learn(
        self, known: Knowledge, life: int, place: Place | None, now_s: float
    ) -> None:
        if known.life != life:
            known.life, known.connected, known.told = life, None, None
        if known.told and now_s - known.told.at_s >= self._written_after_s:
            known.written, known.told = known.told, None
        if place is None or known.connected is None:
            known.connected = place
        elif now_s - known.connected.at_s >= self._told_after_s:
            known.told = known.told or known.connected
            known.connected = place

    def lost(self, node: SimNode) -> None:
        """A disk was lost, and with it what it knew of the others."""
        for other in self._nodes:
            if other is not node:
                self._knowledge[node.node_id, other.node_id] = Knowledge()

    def old_images(self, nodes: list[SimNode]) -> list[Image] | None:
        """Draw images that are older than what all others have written down.

        Mostly they are all of one moment, as nightly images may be.
        """
        moments = [
            {n: i for n, i in m.items() if self._is_old(n, i)} for m in self._moments
        ]
        if self._random.random() < 0.7:
            whole = [m for m in moments if all(node.node_id in m for node in nodes)]
            moments = [self._random.choice(whole)] if whole else []
        choices = [
            [m[node.node_id] for m in moments if node.node_id in m] for node in nodes
        ]
        return (
            [self._random.choice(images) for images in choices]
            if all(choices)
            else None
        )

    @property
    def is_ready(self) -> bool:
        """Whether there is an old image of each disk."""
        old = {n for m in self._moments for n, i in m.items() if self._is_old(n, i)}
        return len(old) == len(self._nodes)

    def _is_old(self, node_id: str, image: Image) -> bool:
        known = [k.written for (_, of), k in self._knowledge.items() if of == node_id]
        return all(
            place is not None and _is_older(image.place, place) for place in known
        )


def _is_older(one: Place, other: Place) -> bool:
    return one.at_s < other.at_s and one[1:] != other[1:]
