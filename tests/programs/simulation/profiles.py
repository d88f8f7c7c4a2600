"""Kinds of environments, and how a seed draws its own.

Swarm testing: each seed also switches a random part of the faults off. A run with all
of them at once seldom gets far enough to meet the rare combinations.
"""

from dataclasses import dataclass, field, replace
from enum import Enum
from random import Random

from cluster.config import KIB, Limits, Timing
from tests.programs.simulation.versions import (
    BEFORE_SEPARATION,
    BEFORE_SYNC_RIGHTS,
    OLD,
)
from tests.support.simulation.network import Weather

Range = tuple[float, float]

KILLS = {"kill": 3.0, "kill_leader": 2.0, "kill_all": 1.0, "crash": 4.0}
POWER = {"power_one": 3.0, "power_all": 2.0, "crash_power": 4.0, "power_leader": 2.0}
PAUSES = {"pause": 3.0, "pause_leader": 2.0}
NETWORK = {"split": 3.0, "isolate_leader": 2.0, "one_way": 3.0, "reset": 3.0}
CONGESTION = {"congest": 20.0}
DISKS = {"stall": 2.0, "disk_error": 1.0, "disk_full": 1.0}
OPERATORS = {"restart": 2.0, "restart_leader": 1.0, "rolling": 0.5, "wipe": 2.0}

UPGRADES = {
    "upgrade": 1.0,
    "upgrade_by_crash": 3.0,
    "roll_back": 3.0,
    "finalize": 2.0,
    "old_version": 6.0,
}
TRAPS = {
    "unsynced_leader": 2.0,
    "unsynced_followers": 2.0,
    "forgotten_votes": 2.0,
    "voting_stranger": 2.0,
    "forgetful_ally": 2.0,
}

CHANGES = {
    "add_member": 8.0,
    "remove_member": 4.0,
    "change_behind_a_cut": 6.0,
    "two_changes_behind_a_cut": 6.0,
    "change_by_a_new_leader": 6.0,
    "restart_with_outdated_peers": 6.0,
}
# Hosts are replaced, and resolvers keep their former addresses for a while.
MOVES = {"move": 12.0, "move_two": 12.0}
# While one founder votes alone, which is not for long.
ALONE = {"unsynced_alone": 20.0}
MEMBER_PROFILES = ("lan", "wan", "power", "disk", "rough", "wiped")
IMAGE_PROFILES = ("lan", "wan", "power", "disk", "rough", "wiped", "traps")
DISK_LOSSES = ("wipe", "voting_stranger", "forgetful_ally")

LAN: tuple[Range, ...] = ((0.0002, 0.002), (0.001, 0.01), (0.005, 0.03))
WAN: tuple[Range, ...] = ((0.02, 0.05), (0.03, 0.1), (0.05, 0.15))
FAST_DISK: Range = (0.0002, 0.002)
DISK_SPEEDS: tuple[Range, ...] = (FAST_DISK, (0.002, 0.02), (0.01, 0.06))
THROTTLED_DISKS: tuple[Range, ...] = ((0.1, 0.4), (0.45, 0.5), (0.65, 0.7))


@dataclass(frozen=True, slots=True)
class Profile:
    """What the seeds of a profile draw from."""

    latencies_s: tuple[Range, ...] = LAN
    disks_s: tuple[Range, ...] = DISK_SPEEDS
    faults: tuple[dict[str, float], ...] = ()
    # All of Raft's times are multiplied by it.
    slowness: tuple[float, ...] = (1.0,)
    # Late frames of broken connections, duplicates, spikes.
    rough: bool = False
    # Between one fault and the next.
    gaps_s: tuple[Range, ...] = ((0.2, 2.0), (0.5, 4.0), (2.0, 8.0))
    # Whether all replicas begin in the old version and end in the new one.
    upgrades: bool = False
    # Whether the cluster begins with a restored state, in the midst of the faults.
    restored: bool = False
    # Each host draws its `raft_multiplier` from these.
    multipliers: tuple[int, ...] = (1,)
    # The share of the hosts that have the drawn disk. The others have a fast one.
    slow_shares: tuple[float, ...] = (1.0,)


PROFILES: dict[str, Profile] = {
    "calm": Profile(disks_s=(FAST_DISK,)),
    "lan": Profile(faults=(KILLS, PAUSES, NETWORK, OPERATORS)),
    "wan": Profile(
        latencies_s=WAN,
        faults=(KILLS, POWER, PAUSES, NETWORK, OPERATORS),
        slowness=(4.0, 6.0),
    ),
    "power": Profile(faults=(POWER, POWER, KILLS, PAUSES, NETWORK, TRAPS)),
    "disk": Profile(faults=(DISKS, DISKS, KILLS, POWER, OPERATORS)),
    "rough": Profile(
        faults=(NETWORK, NETWORK, KILLS, POWER, PAUSES),
        slowness=(1.0, 2.0),
        rough=True,
    ),
    "wiped": Profile(faults=(OPERATORS, OPERATORS, KILLS, POWER, NETWORK, TRAPS)),
    "upgrade": Profile(
        faults=(UPGRADES, KILLS, POWER, PAUSES, NETWORK, OPERATORS), upgrades=True
    ),
    "congested": Profile(faults=(CONGESTION, KILLS, PAUSES), gaps_s=((2.0, 8.0),)),
    # A trap needs a whole cluster to begin with, and time to snap.
    "traps": Profile(faults=(TRAPS,), gaps_s=((4.0, 8.0),)),
    "restored": Profile(
        faults=(KILLS, POWER, PAUSES, NETWORK, OPERATORS),
        gaps_s=((0.05, 0.5), (0.2, 2.0)),
        restored=True,
    ),
    "uneven": Profile(
        disks_s=DISK_SPEEDS[:2],
        faults=(KILLS, POWER, PAUSES, NETWORK, NETWORK, DISKS, OPERATORS, TRAPS),
        multipliers=(1, 1, 3, 10),
    ),
    "throttled": Profile(
        disks_s=THROTTLED_DISKS,
        faults=(KILLS, POWER, PAUSES, NETWORK, DISKS, OPERATORS, TRAPS),
        gaps_s=((2.0, 8.0), (5.0, 12.0)),
        multipliers=(1, 1, 1, 3),
        slow_shares=(0.3, 0.6, 1.0, 1.0),
    ),
}
# ``mixed`` (the default of the runner) draws one of these per seed.
BY_NAME_ONLY = ("calm", "restored", "uneven", "throttled")
MIXED = [name for name in PROFILES if name not in BY_NAME_ONLY]


class Majority(Enum):
    """What becomes of most hosts at the end of a run (see ``majorities``)."""

    STAYS = "stays as it is"
    MEETS_THE_REST = "goes back, and meets the rest"
    IS_ALONE = "goes back, and the rest is away"


@dataclass(frozen=True, slots=True)
class Conditions:
    """What one seed runs under."""

    profile: str
    nodes: int
    seconds: float
    weather: Weather
    disk_s: Range
    faults: dict[str, float]
    fault_gap_s: Range
    timing: Timing
    limits: Limits
    clients: int
    client_gap_s: float
    time_call_costs_s: float
    faults_from_the_start: bool
    upgrades: bool
    restored: bool
    # Once everything is healed, the cluster must be one again within this time.
    settle_s: float
    pause_s: Range = (0.1, 4.0)
    # How many hosts found the cluster; the others can be added. 0: all.
    founders: int = field(default=0, repr=False)  # a seed of others is made of all else
    # Whether lost disks may be replaced by old images of them.
    images: bool = field(default=False, repr=False)
    # Whether most disks go back at the end, with the rest there or away.
    majority: Majority = field(default=Majority.STAYS, repr=False)
    # With upgrades: the schema of the old version, and the share of the run within
    # which each replica gets the new one.
    old_schema: int = field(default=OLD, repr=False)
    upgraded_within: float = field(default=1.1, repr=False)
    # Whether commands may be larger than an ordinary entry.
    has_large: bool = field(default=False, repr=False)
    # See `Profile`.
    multipliers: tuple[int, ...] = field(default=(1,), repr=False)
    slow_share: float = field(default=1.0, repr=False)
    # How many read replicas there are, beside ``nodes``.
    readers: int = field(default=0, repr=False)

    @property
    def throttled_s(self) -> float:
        """The longest usual sync if disks are throttled, else 0."""
        return self.disk_s[1] if self.disk_s in THROTTLED_DISKS else 0.0


def draw(
    profile: str, random: Random, *, nodes: int | None, seconds: float
) -> Conditions:
    """Draw the conditions of one seed."""
    if profile == "mixed":
        profile = random.choice(MIXED)
    place = PROFILES[profile]
    slowness = random.choice(place.slowness)
    disk_s = random.choice(place.disks_s)
    if disk_s == DISK_SPEEDS[-1]:
        slowness = max(slowness, 2.0)
    return Conditions(
        profile=profile,
        nodes=nodes or random.choice((1, 3, 3, 3, 3, 5)),
        seconds=seconds,
        weather=_weather(place, random),
        disk_s=disk_s,
        faults=_faults(place, random),
        fault_gap_s=random.choice(place.gaps_s),
        timing=_timing(slowness),
        limits=_limits(random, is_throttled=disk_s in THROTTLED_DISKS),
        clients=random.choice((2, 4, 8)),
        client_gap_s=random.choice((0.05, 0.15, 0.5)),
        time_call_costs_s=random.choice((0.0, 0.0, 2e-6)),
        faults_from_the_start=random.random() < 0.3 or place.restored,
        upgrades=place.upgrades,
        restored=place.restored,
        settle_s=20.0 * max(slowness, *place.multipliers),
        multipliers=place.multipliers,
        slow_share=random.choice(place.slow_shares) if place.slow_shares[1:] else 1.0,
    )


# Not those in which Raft is slower than the leases of a few seconds.
LEASE_PROFILES = ("lan", "power", "disk", "rough", "wiped", "traps")
BLIND = 4.0
# Of the seeds with services.
UPGRADED = 0.3
LONG_PAUSE_S = 12.0


def draw_for_leases(
    profile: str, random: Random, *, nodes: int | None, seconds: float
) -> Conditions:
    """Draw the conditions of one seed with services: some of them out of sight."""
    drawn = _draw_with_services(profile, random, nodes=nodes, seconds=seconds)
    return _perhaps_upgraded(drawn, random)


def _draw_with_services(
    profile: str, random: Random, *, nodes: int | None, seconds: float
) -> Conditions:
    if profile == "mixed":
        profile = random.choice(LEASE_PROFILES)
    drawn = draw(profile, random, nodes=nodes, seconds=seconds)
    if drawn.throttled_s:
        # A new segment takes several syncs, in which lease time rightly stands still.
        # As in production, that must be rare, or no bound for dead services would hold.
        drawn = replace(drawn, limits=replace(drawn.limits, segment_bytes=1024 * KIB))
    # A pause may outlast a lease.
    pause_s = random.choice((drawn.pause_s, (0.1, LONG_PAUSE_S)))
    faults = {**drawn.faults, "blind": BLIND} if drawn.faults else {}
    return replace(drawn, pause_s=pause_s, faults=faults, client_gap_s=0.5)


def _perhaps_upgraded(drawn: Conditions, random: Random) -> Conditions:
    """Let some seeds begin in the old version. Draw it last: see ``_limits``."""
    if drawn.upgrades or random.random() > UPGRADED:
        return drawn
    return replace(drawn, upgrades=True, faults={**drawn.faults, **UPGRADES})


def draw_for_catalog(
    profile: str, random: Random, *, nodes: int | None, seconds: float
) -> Conditions:
    """Let most upgrades be finalized early, so that the new rules meet the faults."""
    drawn = draw(profile, random, nodes=nodes, seconds=seconds)
    if not drawn.upgrades or random.random() < 0.3:
        return drawn
    faults = {**drawn.faults, "roll_back": 1.0, "finalize": 20.0}
    return replace(drawn, upgraded_within=0.3, faults=faults)


def draw_for_instances(
    profile: str, random: Random, *, nodes: int | None, seconds: float
) -> Conditions:
    """Draw the conditions of one seed with separate instances.

    Half of the seeds begin in an older version, and may finalize among the faults. Most
    of those begin before separate instances, and the others in the last release.
    """
    nodes = nodes or random.choice((1, 3, 3, 3, 3, 3, 3, 5))
    drawn = _draw_with_services(profile, random, nodes=nodes, seconds=seconds)
    drawn = replace(drawn, clients=2)
    if not drawn.upgrades and random.random() < 0.5:
        return drawn
    return replace(
        drawn,
        upgrades=True,
        upgraded_within=random.choice((0.3, 0.6, 1.1)),
        faults={**drawn.faults, "roll_back": 2.0, "finalize": 20.0},
        old_schema=BEFORE_SYNC_RIGHTS if random.random() < 0.25 else BEFORE_SEPARATION,
    )


def draw_for_syncs(
    profile: str, random: Random, *, nodes: int | None, seconds: float
) -> Conditions:
    """Draw the conditions of one seed with syncs. Few seeds begin in a schema in which
    a sync cannot write yet.
    """
    if random.random() < UPGRADED:
        return draw_for_instances(profile, random, nodes=nodes, seconds=seconds)
    drawn = _draw_with_services(profile, random, nodes=nodes, seconds=seconds)
    return replace(drawn, clients=2, old_schema=BEFORE_SYNC_RIGHTS)


def draw_for_outages(
    profile: str, random: Random, *, nodes: int | None, seconds: float
) -> Conditions:
    """As for syncs, but twice as long: a caller is steady only after 20 s."""
    return draw_for_syncs(profile, random, nodes=nodes, seconds=2 * seconds)


def draw_for_calls(
    profile: str, random: Random, *, nodes: int | None, seconds: float
) -> Conditions:
    """Draw the conditions of one seed with calls: what is told of them takes room."""
    if profile == "mixed":
        profile = random.choice(LEASE_PROFILES)
    drawn = draw(profile, random, nodes=nodes, seconds=seconds)
    pause_s = random.choice((drawn.pause_s, (0.1, LONG_PAUSE_S)))
    room = replace(drawn.limits, command_bytes=32 * KIB, entry_bytes=64 * KIB)
    drawn = replace(drawn, pause_s=pause_s, limits=room, client_gap_s=0.5)
    return _perhaps_upgraded(drawn, random)


def draw_for_large(
    profile: str, random: Random, *, nodes: int | None, seconds: float
) -> Conditions:
    """Draw the conditions of one seed with commands that fill entries and segments."""
    drawn = draw(profile, random, nodes=nodes, seconds=seconds)
    limits = replace(
        drawn.limits,
        large_command_bytes=10 * KIB,
        trailing_bytes=random.choice((1, 16, 64)) * KIB,
    )
    return replace(drawn, limits=limits, has_large=True)


def draw_for_members(
    profile: str, random: Random, *, nodes: int | None, seconds: float
) -> Conditions:
    """Draw the conditions of one seed in which hosts are added and removed."""
    if profile == "mixed":
        profile = random.choice(MEMBER_PROFILES)
    drawn = draw(profile, random, nodes=nodes or 5, seconds=seconds)
    return _with_changes(drawn, founders=random.choice((1, 3, 5, drawn.nodes)))


def draw_for_moving(
    profile: str, random: Random, *, nodes: int | None, seconds: float
) -> Conditions:
    """Draw the conditions of one seed with services whose registry's members change."""
    # Without upgrades: the judge takes hosts outside of the cluster for members.
    drawn = _draw_with_services(profile, random, nodes=nodes or 5, seconds=seconds)
    return _with_changes(drawn, founders=random.choice((3, 5, drawn.nodes)))


def draw_for_addresses(
    profile: str, random: Random, *, nodes: int | None, seconds: float
) -> Conditions:
    """Draw the conditions of one seed in which names are often outdated."""
    if profile == "mixed":
        profile = random.choice(MEMBER_PROFILES)
    nodes = nodes or random.choice((3, 3, 5))
    drawn = draw(profile, random, nodes=nodes, seconds=seconds)
    return replace(drawn, faults={**drawn.faults, **MOVES})


def draw_for_images(
    profile: str, random: Random, *, nodes: int | None, seconds: float
) -> Conditions:
    """Draw the conditions of one seed in which disks go back in time."""
    if profile == "mixed":
        profile = random.choice(IMAGE_PROFILES)
    nodes = nodes or random.choice((3, 3, 5))
    drawn = draw(profile, random, nodes=nodes, seconds=seconds)
    # The replicas must be well now and then, or no image is old enough.
    gap_s = random.choice(((2.0, 6.0), (3.0, 8.0), (5.0, 10.0)))
    return replace(
        drawn,
        fault_gap_s=gap_s,
        images=True,
        timing=replace(drawn.timing, marks_written_s=random.choice((0.5, 0.5, 3.0))),
        majority=random.choice(tuple(Majority)),
    )


def with_readers(drawn: Conditions, readers: int) -> Conditions:
    """Add read replicas.

    A read replica's batch waits for its feeder's batch. With tiny entries, it could not
    take its clients' writes.
    """
    if not readers:
        return drawn
    limits = replace(drawn.limits, entry_commands=max(16, drawn.limits.entry_commands))
    return replace(drawn, readers=readers, limits=limits)


def _with_changes(drawn: Conditions, *, founders: int) -> Conditions:
    # A disk may only be lost while there are copies enough.
    faults = {
        name: weight
        for name, weight in drawn.faults.items()
        if founders > 1 or name not in DISK_LOSSES
    }
    return replace(
        drawn,
        faults={**faults, **CHANGES, **(ALONE if founders == 1 else {})},
        founders=founders,
        faults_from_the_start=True,
        settle_s=2 * drawn.settle_s,
    )


def _weather(place: Profile, random: Random) -> Weather:
    weather = Weather(latency_s=random.choice(place.latencies_s))
    if not place.rough:
        return weather
    return replace(
        weather,
        spike=random.choice((0.0, 0.005)),
        late=random.choice((0.0, 0.5)),
        duplicated=random.choice((0.0, 0.01)),
    )


def _faults(place: Profile, random: Random) -> dict[str, float]:
    weights: dict[str, float] = {}
    for table in place.faults:
        for name, weight in table.items():
            weights[name] = weights.get(name, 0.0) + weight
    kept = {name: w for name, w in weights.items() if random.random() < 0.6}
    return kept or weights


def _timing(slowness: float) -> Timing:
    usual = Timing()
    return Timing(
        append_period_s=usual.append_period_s * slowness,
        election_min_s=usual.election_min_s * slowness,
        election_max_s=usual.election_max_s * slowness,
        leader_fallback_s=usual.leader_fallback_s * slowness,
        tick_s=usual.tick_s,
        keep_alive_s=usual.keep_alive_s * slowness,
        attempt_s=usual.attempt_s * slowness,
        doubt_s=usual.doubt_s * slowness,
        vote_counts_s=usual.vote_counts_s * slowness,
        near_s=usual.near_s * slowness,
    )


def _limits(random: Random, *, is_throttled: bool) -> Limits:
    """Draw small bounds, so that each is met all the time.

    In the order in which they always were: one draw more gives each seed another life.
    """
    limits = Limits(
        entry_commands=random.choice((2, 8, 64)),
        entry_bytes=4 * KIB,
        command_bytes=2 * KIB,
        segment_bytes=random.choice((2, 8, 32)) * KIB,
        snapshot_log_max_bytes=(log_bytes := random.choice((4, 16, 64)) * KIB),
        snapshot_log_min_bytes=log_bytes // 4,
        trailing_entries=random.choice((1, 5, 50)),
        catch_up_max_bytes=16 * log_bytes,
        disk_low_bytes=64 * KIB,
        reserve_bytes=64 * KIB,
        snapshot_piece_bytes=random.choice((1, 4)) * KIB,
    )
    if not is_throttled:
        return limits
    # With so few syncs, tiny entries and segments could not take the clients' writes.
    return replace(
        limits, entry_commands=64, entry_bytes=32 * KIB, segment_bytes=32 * KIB
    )
