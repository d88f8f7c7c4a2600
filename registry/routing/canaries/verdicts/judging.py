"""Decides whether a version does worse than its service's other versions. No I/O.

A *measure* is one way in which a call can be bad, and a *period* holds up to a minute
of calls (see ``measures``). A *key* is a routing key.

1. A version is worse if one measure proves it worse for some time span. Each span from
   the start of a period until now is tested. A key always goes to the same version, so
   one bad key could make that version look bad. The proof must therefore also hold
   without the single worst key, and without any keys that fail unusually often. A short
   burst of failures proves nothing either, as its calls have one common cause.
2. A version is good if no measure suggests that it is worse, and the calls of the
   release's current step rule out a large difference. Unusually bad instances of the
   other versions are left out of this comparison. One or two unusually bad keys of the
   version itself are left out too, but only if the service already failed about as
   often before those keys went to this version.
3. A version that is not new is judged only by its failures, and only if the failures
   persist. Versions that have run side by side for long may do different work, and any
   instance can crash.
4. If an old version fails, breakers may eject its instances, so that it gets too few
   calls for a comparison. A canary then counts as good if hardly any of its own calls
   are bad.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from heapq import nlargest
from math import sqrt
from typing import NamedTuple

from registry.routing.canaries.verdicts.evidence import (
    MIN_CALLS_WORSE,
    NO_EVIDENCE,
    NO_GROUP,
    PROOF,
    SUSPICION,
    Evidence,
    Groups,
    kept_parts,
    largest_difference,
    largest_share,
    outliers,
    reaches,
    together,
    worst,
)
from registry.routing.canaries.verdicts.measures import (
    FAILED,
    GIVEN_UP,
    OF_RESULTS,
    SLOW,
    Measure,
    Period,
    Series,
    Table,
    Totals,
    add_groups,
    results_of,
    speed_of,
    total_of,
)
from registry.selection.results import GROUPS
from registry.wire.traffic import VersionVerdict

# To be judged good, a version needs at least this many calls, and so do the other
# versions together.
MIN_CALLS_GOOD = 100
# For the verdict "good", the version's share of bad calls must stay below the other
# versions' share plus a margin. That margin is GOOD_MARGIN plus half of the other
# versions' share. For failures, the margin is capped at MAX_GOOD_MARGIN. Other kinds of
# bad calls can be normal, so for those the cap is twice as high.
GOOD_MARGIN, MAX_GOOD_MARGIN = 0.04, 0.10
# A version can still be judged good if at most this many of its routing keys fail
# unusually often.
EXCUSED_KEYS = 2
# A version's failures with one routing key can be left out of its verdict (see
# EXCUSED_KEYS), but not if that key probably represents many users. We assume that it
# does if it works well at the other versions, and has at least this share of their
# calls that have a routing key.
CROWD_SHARE = 0.25
# Any process pauses now and then, which causes some slow or failed calls. So slow
# calls, or a burst of failures, count only if a pause of this length cannot explain
# them. For example, a pause of 3 s explains 5 % of one minute's calls. For time spans
# longer than a minute, the allowed pause grows with the square root of the span, as
# random variation does.
PAUSE_MS = 3_000
# A version is proven worse only if its share of slow calls exceeds the other versions'
# share by this margin. The margin is needed because a little more load also slows some
# calls. A difference below the margin can only delay the verdict "good".
SLOW_PROOF_MARGIN = 0.075
# One burst of failures covers at most this many time slots of ``Period.by_time``.
BURST_SLOTS = 2
# While a version is warming up and slow, some of its calls may time out. So its share
# of bad calls may then exceed that of the others by this margin.
COLD_MARGIN = 0.25
# A version is never judged good if at least this share of its calls fails.
FAILING_SHARE = 0.5
# The thresholds for a canary that fixes a broken version (rule 4 in the module's
# docstring). The canary needs MIN_CALLS_FIX calls in the current step. During the
# release, the other versions must have failed at least MIN_BROKEN_CALLS calls, and at
# least BROKEN_SHARE of their calls.
MIN_CALLS_FIX, MIN_BROKEN_CALLS, BROKEN_SHARE = 300, 5, 1 / 3
# When an instance is killed, its calls fail for a short time. That time may cross the
# start of a new minute, so the failures fall into at most this many minutes on the
# clock.
CRASH_MINUTES = 2
# ``_proof`` tests the last period, the last two periods, and so on. Each test must find
# the outliers, which is slow. So beyond STRIDE periods, it tests only every STRIDE-th
# length: 16 periods, 24 periods, and so on. The longest time span is always tested.
STRIDE = 8

ALONE_REASON = "no other version gets calls, so there is nothing to compare with"
FIX_SCOPE = "speed was not judged, as the others have too few calls"


class Judgement(NamedTuple):
    """A verdict, its reason in words, and the version's calls since ``since_ms``."""

    verdict: VersionVerdict
    reason: str
    counts: Totals
    since_ms: int | None = None
    compared: tuple[str, ...] = ()
    not_compared: tuple[str, ...] = ()


def judge(
    version: str,
    periods: Sequence[Period],
    now_ms: int,
    *,
    step_ms: int | None,
    is_new: bool,
    before: Totals | None = None,
) -> Judgement:
    """Judge one version by its periods, oldest first.

    ``step_ms`` is the start time of the release's current step. If it is given, only
    the calls of that step can make the version good. ``before`` has the calls of the
    other versions just before the release.
    """
    total = total_of(p.counts[version] for p in periods if version in p.counts)
    since_ms = periods[0].since_ms if periods else None
    if total.calls and all(v == version for p in periods for v in p.counts):
        return Judgement(VersionVerdict.ALONE, ALONE_REASON, total, since_ms)
    seen = {m for p in periods for _, m in p.strata} if is_new else set()
    results = [
        results_of(version, measure, periods, before or Totals())
        for measure in OF_RESULTS
        if measure is FAILED or measure in seen
    ]
    speed = speed_of(version, periods) if is_new else []
    starts_slowly = any(_proof(_cold(one), now_ms, SUSPICION) for one in speed)
    results = [
        one._replace(cold_margin=COLD_MARGIN)
        if starts_slowly or one.measure is GIVEN_UP
        else one
        for one in results
    ]
    proofs = (_proof(one, now_ms) for one in (*results, *map(_warm, speed)))
    reason = next(filter(None, proofs), "")
    if reason and (is_new or _proof(_without_crash(results[0]), now_ms)):
        verdict = VersionVerdict.WORSE
    elif is_new and step_ms is not None and (fix := _as_fix(results[0], step_ms)):
        verdict, reason = VersionVerdict.GOOD, f"{fix}; {FIX_SCOPE}"
        return Judgement(verdict, reason, total, since_ms, ("failures",), (FIX_SCOPE,))
    else:
        verdict, reason = _without_proof(results, speed, step_ms, now_ms)
    compared, missing = _scope(total, speed, seen)
    if verdict is VersionVerdict.GOOD:
        if any(_excused(one, step_ms)[0] < 1 for one in results):
            missing += ("one or two keys with many bad calls were not judged",)
        reason = "; ".join((reason, *missing))
    return Judgement(verdict, reason, total, since_ms, compared, missing)


def _scope(
    total: Totals, speed: list[Series], seen: set[Measure]
) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return the kinds of results that were compared, and those that were not.

    Each kind that was not compared is described by a sentence.
    """
    compared, missing = ["failures"], []
    if speed and total.calls:
        answered = max(1, total.calls - total.errors - total.given_up)
        if total.without_status < answered:
            compared += ["given-up calls", "4xx answers"]
        # Mention given-up calls as compared only if at least one such call was
        # reported. If none was, the callers may simply be unable to report such calls.
        elif GIVEN_UP in seen:
            compared.append("given-up calls")
        if part := total.without_status / answered:
            some = f" for {_pct(part)} of the calls" if part < 1 else ""
            cause = "as the reports have no status"
            missing.append(f"4xx answers were not judged{some}, {cause}")
        timed = _sum(speed[0])
        if min(timed.calls, timed.other_calls) >= MIN_CALLS_WORSE:
            compared.append("speed")
        else:
            missing.append("speed was not judged, as too few reports have a latency")
    return tuple(compared), tuple(missing)


def _proof(series: Series, now_ms: int, e_value: float = PROOF) -> str:
    """Describe the evidence that the version is worse; "" if there is not enough.

    The test covers the last period, then the last two periods, and so on. The text
    describes the longest of these time spans whose evidence reaches ``e_value``.
    """
    measure, text = series.measure, ""
    sums = list(_since_each(series))
    if not any(reaches(found, e_value, measure.margin) for _, found in sums):
        return ""
    keys: Groups = {}
    slots: Groups = {}
    is_proof = e_value == PROOF
    margin = SLOW_PROOF_MARGIN if is_proof and measure is SLOW else measure.margin
    for count, (period, found) in enumerate(sums, 1):
        if series.version in period.cold:
            margin = max(margin, series.cold_margin)
        add_groups(keys, period.by_key.get(series.version, {}), measure)
        if not measure.percentile:
            add_groups(slots, period.by_time.get(series.version, {}), measure)
        is_skipped = (keys or slots) and STRIDE < count < len(sums) and count % STRIDE
        if is_skipped or not reaches(found, e_value, margin):
            continue
        span_ms = max(1_000, now_ms - period.since_ms)
        rests = [_trimmed(found, keys, is_proof)]
        pauses = _in_pauses(rests[0], span_ms)
        if measure.percentile and is_proof and pauses < 1:
            continue
        # If one short burst could explain the bad calls, also test without the
        # version's worst time slots. When we look for a mere suspicion, that is the
        # case if ordinary pauses explain the bad calls (``pauses < 1``). When we look
        # for a proof, the limit is twice as high. The reason is that a burst can look
        # worse than it was: a breaker ejects the instance after the burst, so the good
        # calls that would have followed are missing.
        if pauses < 1 + is_proof:
            rests.append(_trimmed(found, slots, BURST_SLOTS * is_proof))
        if all(reaches(rest, e_value, margin) for rest in rests):
            is_all = found.calls == sums[-1][1].calls
            when = "" if is_all else f"in the last {span_ms // 1_000:,} s, "
            text = when + _figures(series, found)
    return text


def _trimmed(found: Evidence, groups: Groups, fewest: int) -> Evidence:
    """Return the evidence without the version's worst groups of calls.

    ``groups`` divides the version's calls by routing key or by time slot. The groups
    that clearly do worse than the rest (``outliers``) are left out. So are the
    ``fewest`` worst groups, even if they are not outliers.
    """
    left_out = {*outliers(groups, GROUPS), *worst(groups, fewest)}
    return found.scaled(kept_parts(groups, list(left_out)))


def _in_pauses(found: Evidence, span_ms: int) -> float:
    """Return how many ordinary pauses it would take to explain the extra bad calls.

    The extra bad calls are those beyond the other versions' share. They are converted
    to the time for which the version would have had to stall, and that time is divided
    by the allowed pause (see PAUSE_MS). So a result of 1 or less means that the
    ordinary pauses of a process can explain these calls.
    """
    lost_ms = (found.share - found.other_share) * span_ms
    return lost_ms / PAUSE_MS / sqrt(max(1, span_ms / 60_000))


def _since_each(series: Series) -> Iterator[tuple[Period, Evidence]]:
    """Yield the evidence of the last period, of the last two, and so on."""
    found = NO_EVIDENCE
    for period, one in reversed(series.each):
        yield period, (found := found.plus(one))


def _without_proof(
    results: list[Series], speed: list[Series], step_ms: int | None, now_ms: int
) -> tuple[VersionVerdict, str]:
    failures = results[0]
    found = _sum(_of_step(failures, step_ms))
    when = "in this step, " if found.calls < _sum(failures).calls else ""
    if min(found.calls, found.other_calls) < MIN_CALLS_GOOD:
        whose = "it has" if found.calls < MIN_CALLS_GOOD else "the other versions have"
        count = found.calls if found.calls < MIN_CALLS_GOOD else found.other_calls
        lack = f"{count:.0f} of the {MIN_CALLS_GOOD} calls that a verdict needs"
        return VersionVerdict.TOO_FEW_CALLS, f"{when}{whose} {lack}"
    if found.share >= FAILING_SHARE:
        return VersionVerdict.FAILING, when + _figures(failures, found)
    for one in (*results, *map(_warm, speed)):
        if hint := _proof(one, now_ms, SUSPICION):
            return VersionVerdict.TOO_FEW_CALLS, f"{hint}, but that is no proof yet"
    for one in speed:
        if doubt := _doubt_of_speed(_of_step(one, step_ms), now_ms):
            return VersionVerdict.TOO_FEW_CALLS, doubt
    for one in results:
        if doubt := _doubt(one, step_ms):
            return VersionVerdict.TOO_FEW_CALLS, when + doubt
    calls, errors = _latest(failures)
    if errors >= FAILING_SHARE * calls > 0:
        reason = f"{_pct(errors / calls)} of its last {calls:,} calls failed"
        return VersionVerdict.FAILING, reason
    return VersionVerdict.GOOD, when + _figures(failures, found)


def _as_fix(failures: Series, step_ms: int) -> str:
    """Return the reason why a canary is good although the old versions are broken.

    This is rule 4 of the module's docstring. Returns "" if the rule does not apply.
    """
    found = _sum(_of_step(failures, step_ms))
    if min(found.calls, found.other_calls) >= MIN_CALLS_GOOD:
        return ""
    counts = [(p, *item) for p, _ in failures.each for item in p.counts.items()]
    others = total_of(one for _, version, one in counts if version != failures.version)
    own = total_of(
        one for p, v, one in counts if v == failures.version and p.step_ms == step_ms
    )
    broken = others.errors + others.given_up
    calls, errors = _latest(failures)
    if (
        own.calls < MIN_CALLS_FIX
        or own.errors + own.given_up + own.client_errors >= GOOD_MARGIN * own.calls
        or errors > MAX_GOOD_MARGIN * calls
        or broken < max(MIN_BROKEN_CALLS, BROKEN_SHARE * others.calls)
    ):
        return ""
    return (
        f"{_pct(own.errors / own.calls)} of {own.calls:,} calls failed; of the"
        f" others' calls {_pct(broken / others.calls)} failed or were given up"
    )


def _doubt(series: Series, step_ms: int | None) -> str:
    """Return why the version may still be much worse, given the calls of one step.

    Returns "" if those calls rule out that the version is much worse.
    """
    step, measure = _of_step(series, step_ms), series.measure
    found, own = _sum(step), _excused(series, step_ms)
    if not _is_close(found.scaled(own), measure):
        return f"{_figures(series, found)}, so it may still be worse"
    # The loop below compares the version with the other versions again, but without
    # their worst instances. That could be unfair after an outage of all versions. If
    # breakers ejected some of the other versions' instances during the outage, the
    # failures are concentrated on the rest, and the loop leaves these out. This
    # version's failures from the same outage would still count. So first leave out this
    # version's calls from the time slots in which the other versions did unusually
    # badly.
    slots, other_slots = _groups(step, lambda period: period.by_time)
    calm = found.scaled(own).scaled(kept_parts(slots, outliers(other_slots, GROUPS)))
    _, instances = _groups(step, lambda period: period.by_instance)
    _, keys = _groups(step, lambda period: period.by_key)
    # Compare again without the other versions' worst instances, and then also without
    # their worst routing keys. A failing instance and a failing key together could make
    # the other versions look bad enough to hide a bad version.
    rest, names = calm, []
    for name, groups, most in (
        ("instances", instances, GROUPS),
        ("keys", keys, EXCUSED_KEYS),
    ):
        if calm.calls and (left_out := outliers(groups, most)):
            rest = rest.scaled(others=kept_parts(groups, left_out))
            names.append(name)
            # If the calls have routing keys, each version gets different keys, and some
            # keys fail more often than others. One version may then fail a little more
            # often just by chance. So test for a small difference only if the calls
            # have no routing keys.
            is_worse = not keys and reaches(rest, PROOF, measure.margin)
            if is_worse or not _is_close(rest, measure):
                which = " and ".join(names)
                but = f"only {_pct(rest.other_share)} without their worst {which}"
                return f"{_figures(series, found)}, and {but}"
    return ""


def _doubt_of_speed(step: Series, now_ms: int) -> str:
    """Return why the version may still be slower than the others, or "".

    ``_doubt`` objects whenever a large difference cannot be ruled out. That would be
    too strict for speed, because the reports may include too few latencies to rule one
    out. So this function objects only if the version's measured share of slow calls is
    also higher than that of the others.
    """
    if _sum(_warm(step)).calls >= MIN_CALLS_GOOD:
        step = _warm(step)
    elif hint := _proof(step, now_ms, SUSPICION):
        return f"{hint}, but it may still be warming up"
    found, margin = _sum(step).scaled(_excused(step, None)), step.measure.margin
    # Allow a larger difference if the other versions have many slow calls themselves:
    # add half of their share to the margin. But cap this addition. If many calls were
    # slow, the margin would otherwise become so large that no difference could exceed
    # it.
    usual = min(found.other_share / 2, SLOW.margin)
    if (
        found.share - found.other_share >= margin / 2
        and largest_difference(found) >= margin + usual
    ):
        return f"{_figures(step, found)}, so it may still be slower"
    return ""


def _is_close(found: Evidence, measure: Measure) -> bool:
    most = MAX_GOOD_MARGIN * (1 if measure is FAILED else 2)
    return largest_difference(found) < min(most, GOOD_MARGIN + found.other_share / 2)


def _excused(series: Series, step_ms: int | None) -> tuple[float, float]:
    """Decide whether to leave the version's worst routing keys out of its verdict.

    Return two fractions: how much of the version's calls in this step still counts, and
    how much of its bad calls. (1.0, 1.0) means that nothing is left out.

    If one or two routing keys fail unusually often, their calls are left out, because
    such a key may fail at any version. But a key that fails at any version would also
    have failed before this step. So if the whole service now has many more bad calls
    than before, this version may have broken that key, and nothing is left out.
    """
    step = _of_step(series, step_ms)
    before = _sum(_only(series, lambda period: step_ms not in (None, period.step_ms)))
    if before.calls and _overall(_sum(step)) - _overall(before) >= GOOD_MARGIN:
        return 1.0, 1.0
    if series.before is not None and _exceeds_former(series, step, step_ms):
        return 1.0, 1.0
    keys, other_keys = _groups(step, lambda period: period.by_key)
    left_out = outliers(keys, GROUPS)
    if len(left_out) > EXCUSED_KEYS or any(_is_crowd(k, other_keys) for k in left_out):
        return 1.0, 1.0
    return kept_parts(keys, left_out)


def _exceeds_former(series: Series, step: Series, step_ms: int | None) -> bool:
    """True if the service now does much worse than the other versions ever did.

    This compares the whole service's share of bad calls in this step with the other
    versions' share in this step, in earlier steps, and before the release.

    The calls from before the release are needed because some routing keys have gone to
    this version ever since the first step. No other calls can show that such a key used
    to work. If no earlier calls are known, nothing shows that a key has failed before,
    so the failures of a busy routing key count against the version.
    """
    found = _sum(step)
    if step_ms is None or not found.calls:
        return False
    earlier = _sum(_only(series, lambda period: period.step_ms != step_ms))
    most = max(found.other_share, earlier.other_share) + GOOD_MARGIN
    if series.before and series.before.calls >= MIN_CALLS_WORSE:
        before = series.before
        most = max(most, before.share + GOOD_MARGIN, largest_share(before))
    return _overall(found) >= most


def _is_crowd(key: int, others: Groups) -> bool:
    """True if a routing key is busy and works well at the other versions.

    Such a key probably represents many users, as a load balancer's address does.
    """
    keyed = sum([calls for group, (calls, _) in others.items() if group != NO_GROUP])
    is_busy = key in others and others[key][0] >= CROWD_SHARE * keyed
    return is_busy and key not in outliers(others, GROUPS)


def _overall(found: Evidence) -> float:
    return (found.bad + found.other_bad) / (found.calls + found.other_calls)


def _groups(
    series: Series, table_of: Callable[[Period], Table]
) -> tuple[Groups, Groups]:
    """Add up the calls of each group over all periods of a series.

    ``table_of`` selects one of a period's tables, and so decides how the calls are
    grouped: by routing key, by instance or by time slot. Return two sets of groups: one
    for the version that is judged, and one for all other versions together.
    """
    own: Groups = {}
    others: Groups = {}
    for period, _ in series.each:
        for version, rows in table_of(period).items():
            add_groups(
                own if version == series.version else others, rows, series.measure
            )
    return own, others


def _latest(series: Series) -> tuple[int, int]:
    """Return the version's numbers of calls and errors in its latest periods.

    These include calls from times when no other version had calls.
    """
    calls = errors = 0
    for period, _ in reversed(series.each):
        if calls < MIN_CALLS_WORSE and (own := period.counts.get(series.version)):
            calls, errors = calls + own.calls, errors + own.errors
    return calls, errors


def _only(series: Series, is_kept: Callable[[Period], bool]) -> Series:
    return series._replace(each=[one for one in series.each if is_kept(one[0])])


def _warm(series: Series) -> Series:
    return _only(series, lambda period: series.version not in period.cold)


def _cold(series: Series) -> Series:
    return _only(series, lambda period: series.version in period.cold)


def _of_step(series: Series, step_ms: int | None) -> Series:
    return _only(series, lambda period: step_ms in (None, period.step_ms))


def _without_crash(series: Series) -> Series:
    """Return the series without the version's worst minutes, which may be a crash."""
    excess: dict[int, float] = defaultdict(float)
    for period, found in series.each:
        excess[period.minute] += found.bad - found.expected
    minutes = nlargest(CRASH_MINUTES, excess, excess.__getitem__)
    return _only(series, lambda period: period.minute not in minutes)


def _sum(series: Series) -> Evidence:
    return together(found for _, found in series.each)


def _figures(series: Series, found: Evidence) -> str:
    calls = "its" if series.limit_ms else f"{found.calls:,.0f}"
    what = series.measure.text.format(series.limit_ms)
    own, others = _pct(found.share), _pct(found.other_share)
    return f"{own} of {calls} calls {what}; of the others' calls {others}"


def _pct(share: float) -> str:
    return f"{100 * share:.1f}".removesuffix(".0") + " %"
