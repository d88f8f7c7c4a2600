"""The limits that the simulated cases must keep on average.

Seeds are fresh, so one run may exceed a limit by chance. Such a sample is enlarged, and
fails only if its mean is still far above the limit, compared with its standard error.
"""

from collections.abc import Callable
from dataclasses import replace
from math import inf, sqrt
from statistics import fmean, stdev
from typing import NamedTuple

from tests.programs.outliers.cases import (
    CASES,
    HARMLESS,
    OVERLOADED,
    UNEVEN_HARMLESS,
    UNEVEN_SICK,
)
from tests.programs.outliers.world import Case, run

ENLARGED, STANDARD_ERRORS = 40, 5
MAX_EJECTED_PCT, BACK_WITHIN_S = 2.0, 20.0
# The bad calls, in percent, if the sick instances get half of the calls, or all. Quiet
# callers report late.
MAX_UNEVEN_PCT = {"busy": 10, "picks": 10, "quiet": 20}
# An idle peer's failures count for 20 errors in a row and 8 s, or for five minutes.
MAX_UNEVEN_PCT |= {"idle-peer": 20, "idle-for-long": 30}
# The same for five callers, if one of five instances hangs.
MAX_ODD_PCT = 4
# The bad calls of one busy caller, in percent, if one of five instances is sick.
MAX_BAD_PCT = {
    "rr": {"hangs": 2.5, "500": 2.5},
    "hashed": {"hangs": 2.5, "500": 2.5},
    "adaptive": {"hangs": 1.5, "500": 2, "slower": 1.5, "30%": 2.5, "429": 2.5},
}


class Limit(NamedTuple):
    what: str
    most: float
    measure: Callable[[Case, int], float]


def limit_of(name):
    trouble, callers, *rest = name.removeprefix("deferred ").split()
    if trouble == "recovers":
        return Limit(f"s beyond {BACK_WITHIN_S:g} s", 0, _late_s)
    if trouble in OVERLOADED or trouble == "three-of-four":
        return Limit("% more bad calls", 1, _more_bad_pct)
    has_lost = "elected" in rest and trouble in ("dependency", "all-hang")
    if trouble in HARMLESS | UNEVEN_HARMLESS and not has_lost:
        # Picks give trial calls to callers of any zone. If those pass at one instance,
        # it looks reachable for a moment, and its peer is ejected once more.
        times = 2 if name == "zone-firewall picks uneven" else 1
        return Limit(
            "% ejected", times * MAX_EJECTED_PCT, lambda *a: run(*a).ejected_pct
        )
    most = MAX_ODD_PCT if "odd" in rest else inf
    if trouble in UNEVEN_SICK:
        most = MAX_UNEVEN_PCT.get(trouble, MAX_UNEVEN_PCT[callers])
    elif callers in ("busy", "timeouts") and rest[-1] in ("of-5", "alone"):
        most = MAX_BAD_PCT[rest[0]].get(trouble, inf)
    elif trouble in ("hangs", "500") and rest[-1] in ("of-2", "elected"):
        most = 33 if "elected" in rest else 10  # It is ejected for most of the time.
    return Limit("% bad calls", most, lambda *a: run(*a).bad_pct)


def judge(name, seeds):
    """Return whether a case keeps its limit, and a line with its results."""
    what, most, measure = limit_of(name)
    values, margin = [measure(CASES[name], seed) for seed in seeds], 0.0
    if fmean(values) > most:
        more = range(seeds.stop, seeds.start + ENLARGED)
        values += [measure(CASES[name], seed) for seed in more]
        margin = STANDARD_ERRORS * stdev(values) / sqrt(len(values))
    mean = fmean(values)
    figures = f"limit {most:g}; worst of {len(values)}: {max(values):.1f}"
    return mean <= most + margin, f"{name:40} {mean:5.1f} {what} ({figures})"


def _late_s(case, seed):
    return max(0.0, min(run(case, seed).back_s, case.after_s) - BACK_WITHIN_S)


def _more_bad_pct(case, seed):
    """Compare with round robin, and thresholds that count no given-up calls."""
    is_unseen = case.has_queues and case.gives_up
    breaker = {"mode": "disabled"} if is_unseen else {"compare": False}
    plain = replace(case, policy={"breaker": breaker})
    return run(case, seed).bad_pct - run(plain, seed).bad_pct
