"""The speed gate's limits, and the rule that says when the turns have shown enough.

The rule only counts the turns on each side of a limit (a sign test). So it assumes no
shape of the noise, and a wild turn counts no more than any other.

- A request is within the limit once three more turns are below the limit than above it.
- It is too slow once the sign test gives at most 2 %: 6 of 6 turns are above the limit,
  or 8 of 9, and so on up to 16 of 21. Only this verdict fails the gate.
- It is too near the limit to tell once six turns are below the limit, as 21 turns can
  then no longer show that it is too slow.

Further turns end after the last undecided request. Earlier requests still run, to fill
the catalog and the caches.

`tests/tools/bench/test_gate.py` tries the rule on a seeded model. On two shared cores,
a turn's ratio has a standard deviation of about 4 %, and of 6 % for the noisiest
requests. The model gives one turn in twenty a deviation of 30 % instead. At a limit of
1.1, this many of 10,000 runs find one request too slow:

    true ratio   with 4 %   with 6 %
    1.00                0          0
    1.05                0          3
    1.15            9,425      7,024
    1.25           10,000     10,000
"""

from collections.abc import Mapping, Sequence
from enum import StrEnum
from math import comb, prod

# CPU per request, divided by that of the last release, and by that of 0.3.0.
STEP_LIMIT, TOTAL_LIMIT = 1.10, 1.20

Rows = Mapping[str, Mapping[str, float]]

# Each later release's CPU per request, divided by that of the release before it.
# `python -m bench gate --release VERSION` measures a row. Older rows lack a request
# that was added later.
RATIOS: Rows = {
    "0.4.0": {
        "read": 0.955,
        "read with a new traceparent": 0.948,
        "read with a token": 0.984,
        "read by a ServiceAccount": 0.983,
        "Consul read": 0.961,
        "heartbeat": 1.08,
        "Eureka heartbeat": 1.04,
        "registration": 1.05,
        "registration by a ServiceAccount": 1.05,
        "cold read": 0.495,
        "steady heartbeat": 0.513,
    },
    "0.5.0": {
        "read": 1.012,
        "read with a new traceparent": 1.029,
        "read with a token": 1.004,
        "read by a ServiceAccount": 1.004,
        "Consul read": 0.973,
        "heartbeat": 1.01,
        "Eureka heartbeat": 1.006,
        "registration": 1.009,
        "registration by a ServiceAccount": 1.023,
        "cold read": 1.039,
        "steady heartbeat": 1.054,
    },
    "0.6.0": {
        "read": 1.023,
        "read with a new traceparent": 1.021,
        "read with a token": 0.997,
        "read by a ServiceAccount": 0.993,
        "Consul read": 1.009,
        "heartbeat": 1.022,
        "Eureka heartbeat": 0.908,
        "registration": 1.035,
        "registration by a ServiceAccount": 1.029,
        "cold read": 1.038,
        "steady heartbeat": 1.068,
        "proxied call": 0.455,
    },
}

# A request is within its limit once so many more turns are below it than above.
LEAD = 3
# It is too slow once a fair coin would put so many turns above it at most this often.
CHANCE = 0.02
MAX_TURNS = 21


class Verdict(StrEnum):
    """What the turns show of one request. Only TOO_SLOW makes the gate red."""

    WITHIN = "within the limit"
    NEAR = "too near the limit to tell"
    TOO_SLOW = "too slow"


def recorded(kind: str, rows: Rows) -> float:
    """Return the last release's CPU for a request, divided by that of 0.3.0."""
    return prod(row.get(kind, 1.0) for row in rows.values())


def limit(kind: str, rows: Rows) -> float:
    """Return the highest ratio to the last release that keeps both limits."""
    return min(STEP_LIMIT, TOTAL_LIMIT / recorded(kind, rows))


def verdict(ratios: Sequence[float], highest: float) -> Verdict | None:
    """Judge the turns of a request; None if it needs another one."""
    above = sum(ratio > highest for ratio in ratios)
    below = len(ratios) - above
    if below - above >= LEAD:
        return Verdict.WITHIN
    if _is_unlikely(below, len(ratios)):
        return Verdict.TOO_SLOW
    # Go on only while the remaining turns could still show that it is too slow.
    return None if _is_unlikely(below, MAX_TURNS) else Verdict.NEAR


def _is_unlikely(below: int, turns: int) -> bool:
    ways = sum(comb(turns, fewer) for fewer in range(below + 1))
    return ways / (1 << turns) <= CHANCE
