"""The judges must find each planted mistake."""

import os
import subprocess
import sys

import pytest

# At most: each seed finds a mistake of the log in one of ten runs, and others at once.
SEEDS = 60
DEADLINE_S = 300
# Mistakes that need a rare seed begin with one that shows them today.
FIRST = {
    "bars-nobody": 14,
    "remembers-what-it-counted": 382,
    "holds-late-heartbeats": 4,
    "merges-nothing": 5,
    "counts-overloads": 3,
    "counts-former-misses": 44,
    "pages-for-one-look": 3,
    "counts-no-looks": 3,
    "forgets-relapses": 2,
    "overlooks-new-addresses": 8,
    "pulses-for-the-silent": 3,
    "trusts-late-appends": 35,
    "reads-without-a-majority": 58,
    "admits-late-writes": 2,
    "hands-out-late": 25,
    "keeps-permits": 6,
    "opens-without-limit": 1,
    "announces-no-panic": 5,
    "forgets-what-it-lost": 2,
    "follows-at-once": 31,
    "merges-histories": 4,
    "forgets-former-terms": 54,
    "announces-no-import": 3,
    "keeps-grants-after-a-snapshot": 7,
    "overlooks-late-feeders": 4,
}

# A part of the violation's text; empty: any violation.
EXPECTED = {
    "holds-late-heartbeats": "but its lease ends",
    "forgets-renewals": "FALSE EVICTION",
    "reads-without-a-majority": "not linearizable",
    "forgets-reports": "ends CheckExpiry",
    "hurries-strict-checks": "PROBED TOO SOON",
    "splits-nothing": "is not split",
    "lets-the-newest-speak": "OTHER ADDRESSES",
    "admits-late-writes": "LATE WRITE",
    "ends-syncs-by-wall-time": "FALSE EVICTION",
    "announces-no-stand-in": "have missed",
    "keeps-the-first-order": "other failovers",
    "counts-former-misses": "FALSE OUTAGE",
    "pages-for-maintenance": "FALSE OUTAGE",
    "pages-for-one-look": "FALSE OUTAGE",
    "counts-no-looks": "HIDDEN OUTAGE",
    "forgets-relapses": "HIDDEN OUTAGE",
    "overlooks-restarts": "HIDDEN OUTAGE",
    "overlooks-new-addresses": "HIDDEN OUTAGE",
    "forgets-losses": "HIDDEN TROUBLE",
    "pulses-for-the-silent": "INVENTED",
    "proposes-for-the-gone": "refused, but in the log",
    "batches-forget-history": "differ",
    "counts-stalls": "FALSE EVICTION",
    "counts-overloads": "FALSE EVICTION",
    "asks-no-other": "no probe that reached it",
    "checks-prove-nothing": "FALSE EVICTION",
    "trusts-standing-orders": "FALSE PASS",
    "takes-nothing-over": "shipped, but not safe",
    "takes-time-for-over": "BREAKER",
    "hands-out-late": "LATE TRIAL",
    "keeps-permits": "SLOW RETURN",
    "copies-permits": "TOO MANY TRIALS",
    "opens-without-limit": "TOO MANY EJECTED",
    "tells-again": "HEARD TWICE",
    "remembers-failures": "NOT QUIET",
    "resumes-blindly": "a client goes back",
    "forgets-snapshots": "a client takes",
    "announces-no-snapshot": "after a snapshot, the listeners",
    "announces-no-panic": "the listeners of",
    "trusts-late-appends": "OLD ANSWER",
    "bars-nobody": " takes ",
    "merges-nothing": "there still is",
    "stays-after-its-removal": "was removed, and",
    "changes-too-early": "",  # two leaders, two lists, or two logs: all is wrong
    "dials-names-alone": "not one again",
    "believes-no-other": "not one again",
    "remembers-what-it-counted": "",
    "forgets-what-it-lost": "",  # differing logs, two leaders, lost writes
    "follows-at-once": "",
    "merges-histories": "",
    "forgets-former-terms": "another history took the place",
    "reads-without-barrier": "NOT LINEARIZABLE",
    "takes-the-plain-ttl": "EARLY END",
    "skips-the-lock-delay": "NO LOCK-DELAY",
    "overlooks-holders": "TWO HOLDERS",
    "ends-no-session": "OVERDUE",
    "stamps-no-folder": "INDEX GOES BACK",
    "wakes-only-trees": "MISSED CHANGE",
    "breaks-without-delay": "EARLY GRANT",
    "passes-the-lead-at-once": "EARLY GRANT",
    "restores-without-delay": "EARLY GRANT",
    "trusts-old-backups": "EARLY GRANT",
    "counts-fences-anew": "FENCE GOES BACK",
    "believes-late-expiries": "EARLY GRANT",
    "overlooks-late-renewals": "EARLY GRANT",
    "releases-for-any-id": "EARLY GRANT",
    "renews-no-repeated-take": "EARLY GRANT",
    "lets-the-drained-lead": "a drained instance still leads",
    "ends-no-lock": "OVERDUE",
    "refuses-new-tokens": "FALSE REFUSAL",
    "announces-no-import": "FALSE REFUSAL",
    "forgets-rights-for-keys": "NO SUCH KEY",
    "keeps-grants-after-a-snapshot": "STILL WORKS",
    "keeps-expired-grants": "STILL WORKS",
    "overlooks-the-end-of-its-log": "STILL WORKS",
    "confirms-before-the-sync": "STILL WORKS",
    "confirms-every-token": "NEEDS A LEADER",
    "writes-for-wrong-tokens": "WRONG TOKENS WRITE",
    "skips-an-entry": "states differ",
    "repeats-an-entry": "applied twice",
    "sends-writes-again": "applied twice",
    "refuses-lost-writes": "refused, but in the log",
    "answers-before-applying": "answers for",
    "overlooks-silent-feeders": "OLD ANSWER",
    "overlooks-late-feeders": "but its leader was at",
    "reads-without-the-feeder": "not linearizable",
    "leaves-its-readers": "FAILED WRITE",
    "asks-no-reader": "STILL WORKS",
}


@pytest.mark.parametrize("mistake", EXPECTED)
def test_the_judge_finds_a_mistake(mistake: str) -> None:
    """I4, and that one blind replica is not taken for the death of a service.

    And that the log lacks no event. Of calls: open times, the permits of the cluster,
    the limit, and that each client counts once. Of members that change: I9. Of disks
    that go back in time: all that was acknowledged is still on a disk.
    """
    done = subprocess.run(
        [
            *(sys.executable, "-m", "tests.programs.simulation.careless"),
            *(mistake, str(SEEDS), str(FIRST.get(mistake, 0)), EXPECTED[mistake]),
        ],
        env={**os.environ, "PYTHONHASHSEED": "0"},
        capture_output=True,
        text=True,
        check=False,
        timeout=DEADLINE_S,
    )

    assert done.returncode == 0, done.stdout + done.stderr[-5_000:]
    assert "found by seed" in done.stdout
