"""The tables list exactly the transitions that the mirrors make.

Both sides answer at random, since anything can happen there between two requests.
"""

import json
from contextlib import suppress
from random import Random

import pytest

from registry.client import Refused, RegistryError, Unavailable
from registry.client.asking.transport import ReplicaResponse
from registry.state.catalog.causes.cause_texts import DISPLACED, REPLACED, REVIVED
from registry.sync.importing.adapter import InstanceList, Registrant
from registry.sync.importing.earlier import EarlierDetails
from registry.sync.importing.mirror import MarkedMirror
from registry.sync.importing.moving import EarlierMirror
from registry.sync.importing.transitions import (
    EARLIER_TRANSITIONS,
    MARKED_TRANSITIONS,
)

# Beyond the minimum, runs go on only until the rarest transition has occurred.
MIN_RUNS, MAX_RUNS = 100, 2_000
LOOKS = 12
IDS = "abcdefghijkl"
CAUSES = ("", "deregistered", "lease_expired", DISPLACED, REPLACED, REVIVED)


class RandomSides:
    """The adapter, the transport and the clock of a mirror."""

    def __init__(self, seed):
        self.pick = Random(seed).choice
        self.separates = self.pick((True, False))
        self.time_s = 0.0
        self.events = []

    def now_s(self):
        return self.time_s

    def chance(self, percent):
        return self.pick(range(100)) < percent

    def answer(self, *choices):
        if self.chance(15):
            raise Refused("no") if self.chance(70) else Unavailable("silent")
        return self.pick(choices)

    def record(self, service_id):
        name, port = "web" if self.chance(90) else "db", IDS.index(service_id) // 2
        return Registrant(
            key=(service_id,),
            address=(name, str(port)),
            name=name,
            service_id=service_id,
            host="h",
            port=port,
            details=EarlierDetails({}, True, self.chance(80), False),
            stamp=self.pick("1112"),
            copy_mark="source" if self.chance(75) else "",
            lease_s=90.0,
            is_claimed=self.chance(15),
        )

    def listing(self, percent):
        records = {(one,): self.record(one) for one in IDS if self.chance(percent)}
        return InstanceList(records)

    def has_leader_tag(self, record):
        return False

    def sharing(self, record):
        return record

    def is_from_source(self, copy):
        return True

    async def read_here(self):
        if self.chance(40):  # Then the next look reads the new copies back.
            raise Unavailable("silent")
        return self.listing(40)

    async def find(self, record):
        return self.answer(None, self.record(record.service_id))

    async def cause_of_end(self, record):
        return self.answer(*CAUSES)

    async def write(self, *records):
        return self.answer(0, 0, 0, 1)

    renew = remove = write

    async def release(self, record, *, is_listed):
        return self.answer("", "a note")

    async def still_has(self, record):
        return self.answer(True, False)

    async def lists_all(self, listed):
        return self.answer(True)

    async def exchange(self, url, method, path, body, *, within_s):
        document = {
            "service_name": "web",
            "status": self.pick(("healthy", "healthy", "gone")),
            "cause": self.pick(CAUSES),
            "lease": {"ttl_seconds": 30, "renewed_index": 1},
            "instances": [{"service_name": self.pick(("web", "db"))}],
            "written": 9 if self.separates else 8,
        }
        if path == "/register":
            document = {"service_id": body["service_id"], "status": "registered"}
        status = self.answer(200, 200, 200, 404)
        if status == 404:
            document = {"code": "unknown_service_id"}
        return ReplicaResponse(url, status, json.dumps(document).encode(), index=1)

    async def drive(self, mirror):
        for _ in range(LOOKS):
            self.time_s += self.pick((2, 40, 40, 600))
            with suppress(RegistryError):
                await mirror.renew()
            with suppress(RegistryError):
                await mirror.look(self.listing(75), self.listing(40))


def marked(mirror_class, sides):
    return mirror_class(sides, sides.events.extend, sides.now_s)


def earlier(mirror_class, sides):
    report, warn = sides.events.extend, sides.events.append
    return mirror_class(
        sides, ["http://here"], sides, sides, "", report, warn, sides.now_s
    )


@pytest.mark.slow
@pytest.mark.parametrize(
    ("mirror_class", "build", "table"),
    [
        (MarkedMirror, marked, MARKED_TRANSITIONS),
        (EarlierMirror, earlier, EARLIER_TRANSITIONS),
    ],
    ids=("marked", "earlier"),
)
async def test_a_mirror_makes_every_transition_of_its_table_and_no_other(
    mirror_class, build, table
):
    listed = {
        (before, trigger, row.after)
        for trigger, row in table.items()
        for before in row.before
    }
    made = set()

    class Recording(mirror_class):
        def _advance(self, tracked, trigger):
            before = tracked.state
            super()._advance(tracked, trigger)
            made.add((before, trigger, tracked.state))

    for seed in range(MAX_RUNS):
        sides = RandomSides(seed)
        await sides.drive(build(Recording, sides))
        if seed >= MIN_RUNS and made >= listed:
            break

    assert made == listed
