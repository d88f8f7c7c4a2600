"""The statistics behind a version's verdict. No I/O.

The verdict is computed again and again while calls arrive. An ordinary significance
test that is repeated like this would sooner or later find a difference by chance. So
the verdict "worse" is based on an *e-value*. That is a number that grows with the
evidence against a version, and that stays valid however often it is checked (Ramdas,
Grünwald, Vovk and Shafer, "Game-theoretic statistics and safe anytime-valid inference",
2023). It is computed as follows:

1. Calls are compared with other calls from the same few seconds. Such a set of calls is
   a *stratum* (plural: strata). So a fault that hits all versions is blamed on none of
   them, even while their shares of the calls change.
2. We start from the assumption that the version is acceptable: it fails at most
   TOLERATED times as often as the others. Then the chance that a given failure in a
   stratum belongs to this version is at most some value q. The value of q follows from
   the numbers of calls (see ``stratum``).
3. The alternative is that the version fails t times as often as tolerated. For each
   stratum, we compute how much more likely that would make the observed failures:
   ``t ** own_failures / (1 + q * (t - 1)) ** all_failures``. We multiply these factors
   over all strata. The e-value is the average of that product over several values of t
   (FACTORS).
4. The code uses the mean of q for all strata, so that it needs to store only a few
   sums. This is safe, because it can only lower the product (Jensen's inequality).
5. If the version is as good as the others, the probability that an e-value ever reaches
   PROOF is at most 1 / PROOF (Ville's inequality). A new e-value starts in each period
   of up to a minute, so that a long good past does not hide a new fault.

The verdict "good" needs its own proof: a confidence interval must rule out that the
version is much worse than the others.

Slow calls are judged like failures. But the reported latencies are samples, and each
has a weight because it stands for several calls. So the tests use Kish's effective
sample size in place of the number of samples.

All of this assumes that calls are independent of each other. Calls that share a routing
key or an instance are not. So ``outliers`` finds the few groups of such calls that fail
more than the rest.
"""

from collections.abc import Iterable
from heapq import nlargest
from math import hypot, log, log1p, sqrt
from typing import NamedTuple

# Two thresholds for the e-value, which measures the evidence that a version is worse
# than the others. At PROOF, the version is proven worse. At SUSPICION, it is not proven
# worse, but it cannot be judged good either.
PROOF, SUSPICION = 10_000.0, 50.0
TOLERATED = 1.2
FACTORS = (1.5, 2.0, 4.0, 10.0, 50.0, 1_000.0)
# To be proven worse, a version needs at least this many calls, and so do the other
# versions together.
MIN_CALLS_WORSE = 20
# The half-width of the confidence interval, in standard deviations.
Z = 2.0
# The group number for calls without a routing key. This group is never an outlier.
NO_GROUP = -1

# Maps a group (of routing keys, instances or time) to its calls and its bad calls.
Groups = dict[int, tuple[float, float]]


class Evidence(NamedTuple):
    """The calls of one version and of all other versions. All fields are sums."""

    calls: float = 0.0
    bad: float = 0.0
    other_calls: float = 0.0
    other_bad: float = 0.0
    # The number of bad calls that this version would have if it were just acceptable,
    # that is, if it failed exactly TOLERATED times as often as the other versions. It
    # is this version's part of ``bad + other_bad`` under that assumption.
    expected: float = 0.0

    def plus(self, other: Evidence) -> Evidence:
        """Return the sum of this evidence and ``other``."""
        return Evidence(*[a + b for a, b in zip(self, other, strict=True)])

    @property
    def share(self) -> float:
        """The share of the version's calls that are bad."""
        return min(1.0, self.bad / self.calls) if self.calls else 0.0

    @property
    def other_share(self) -> float:
        """The share of the other versions' calls that are bad."""
        return min(1.0, self.other_bad / self.other_calls) if self.other_calls else 0.0

    def scaled(
        self, own: tuple[float, float] = (1, 1), others: tuple[float, float] = (1, 1)
    ) -> Evidence:
        """Return a copy of this evidence with some of the calls left out.

        ``own`` applies to this version's calls, and ``others`` to those of the other
        versions. Each is a pair as ``kept_parts`` returns it: the fraction of all calls
        to keep, and the fraction of the bad calls to keep.
        """
        if not (own[0] and others[0]):
            return NO_EVIDENCE
        bad, other_bad = self.bad * own[1], self.other_bad * others[1]
        chance = self.expected / (self.bad + self.other_bad or 1)
        chance *= own[0] / (chance * own[0] + (1 - chance) * others[0])
        calls, other_calls = self.calls * own[0], self.other_calls * others[0]
        return Evidence(calls, bad, other_calls, other_bad, chance * (bad + other_bad))


NO_EVIDENCE = Evidence()


def stratum(calls: float, bad: float, other_calls: float, other_bad: float) -> Evidence:
    """Build the ``Evidence`` for calls that were made at about the same time.

    ``calls`` and ``bad`` count the calls of the version that is judged. ``other_calls``
    and ``other_bad`` count those of all other versions. If either side has no calls,
    there is nothing to compare, and the result is NO_EVIDENCE.
    """
    if not calls or not other_calls:
        return NO_EVIDENCE
    chance = TOLERATED * calls / (TOLERATED * calls + other_calls)
    return Evidence(calls, bad, other_calls, other_bad, chance * (bad + other_bad))


def together(each: Iterable[Evidence]) -> Evidence:
    """Return the sum of the evidence from several time spans."""
    return Evidence(*map(sum, zip(NO_EVIDENCE, *each, strict=True)))


def reaches(found: Evidence, e_value: float, margin: float) -> bool:
    """True if the evidence is strong enough to show that the version is worse.

    Three things must hold. The version and the other versions each have at least
    MIN_CALLS_WORSE calls. The version's share of bad calls exceeds theirs by at least
    ``margin``. And the e-value (see the module's docstring) reaches ``e_value``.
    """
    return (
        min(found.calls, found.other_calls) >= MIN_CALLS_WORSE
        and found.share - found.other_share >= margin
        and _has_e_value(found, e_value)
    )


def _has_e_value(found: Evidence, e_value: float) -> bool:
    bad = found.bad + found.other_bad
    chance = found.expected / (bad or 1)
    # The e-value is the average of one term for each value in FACTORS. To avoid an
    # overflow, work with logarithms, and use only the largest term. That term divided
    # by the number of terms is a lower bound for the average.
    best = max(found.bad * log(t) - bad * log1p(chance * (t - 1)) for t in FACTORS)
    return best >= log(e_value * len(FACTORS))


def largest_share(found: Evidence) -> float:
    """Return how high the version's true share of bad calls could plausibly be.

    This is the upper end of Wilson's confidence interval for that share.
    """
    return _wilson(found.share, found.calls, Z)


def largest_difference(found: Evidence) -> float:
    """Return how much worse than the others the version could plausibly be.

    The difference is the version's share of bad calls minus that of the other versions.
    The result is the upper end of a confidence interval for this difference, computed
    by Newcombe's method (1998).
    """
    above = largest_share(found) - found.share
    below = found.other_share - _wilson(found.other_share, found.other_calls, -Z)
    return found.share - found.other_share + hypot(above, below)


def _wilson(share: float, calls: float, z: float) -> float:
    spread = sqrt(share * (1 - share) / calls + z * z / (4 * calls * calls))
    return (share + z * z / (2 * calls) + z * spread) / (1 + z * z / calls)


def worst(groups: Groups, count: int) -> list[int]:
    """Return up to ``count`` groups whose bad calls exceed the average the most."""
    calls, bad = _sum(groups)
    named = [group for group in groups if group != NO_GROUP and groups[group][1]]
    return nlargest(count, named, lambda g: groups[g][1] - groups[g][0] * bad / calls)


def outliers(groups: Groups, most: int) -> list[int]:
    """Return the groups that clearly do worse than the rest.

    The result has at most ``most`` groups, and at most a quarter of all groups (or
    one).
    """
    suspects = worst(groups, min(most, max(1, len(groups) // 4)))
    rest = _sum(groups, suspects)
    return [g for g in suspects if _has_e_value(stratum(*groups[g], *rest), SUSPICION)]


def kept_parts(groups: Groups, left_out: list[int]) -> tuple[float, float]:
    """Return how much remains after removing the groups in ``left_out``.

    The result has two fractions: the remaining part of all calls, and the remaining
    part of the bad calls.
    """
    (calls, bad), (kept, kept_bad) = _sum(groups), _sum(groups, left_out)
    return (kept / calls, kept_bad / bad) if bad else (1.0, 1.0)


def _sum(groups: Groups, left_out: Iterable[int] = ()) -> tuple[float, float]:
    kept = [one for group, one in groups.items() if group not in left_out]
    return sum([calls for calls, _ in kept]), sum([bad for _, bad in kept])
