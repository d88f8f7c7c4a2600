"""Rewords stored causes for display.

Stored texts must never change, so better wording is applied only when a cause is shown.
The command line and the console use the same table of rewordings. JSON output keeps the
stored text.
"""

import re
from collections.abc import Sequence

from registry.state.catalog.causes import cause_texts as texts
from registry.state.catalog.causes.cause_texts import BEFORE, BreakerCause

# A regex that matches the beginning of a cause, and its replacement, in which `$1` is
# the first group. In a table of rewordings, the first row that matches is used. The
# console uses the regexes too, so each must mean the same in Python and in JavaScript.
Rewording = tuple[str, str]

# Rewordings of codes such as `lease_expired`. Unlike the other rewordings, these also
# apply to piped output and to `GET /why`, which programs may parse. Do not add rows
# here: that could break those programs.
_CODES: tuple[Rewording, ...] = (
    (rf"{texts.EXPIRED}\b", "lease expired"),
    (rf"{texts.CHECK_FAILED}\b", "check failed"),
    (rf"{texts.CHECK_PASSED}\b", "check passed"),
    (rf"{texts.REVIVED}\b", "came back with a heartbeat"),
    (rf"{texts.UNDRAINED}\b", "the drain was ended"),
    (rf"{texts.TIME_IS_OVER}\b", "the drain reached its time limit"),
    (rf"{texts.MAINTENANCE}\b", "in maintenance"),
    (r"no trial call was made; dealt anew\b", BreakerCause.UNTRIED),
)
REWORDINGS: tuple[Rewording, ...] = (
    (texts.ALL_EXPIRED, "all registrations at this address have expired"),
    # This row changes nothing, but keeps a later row from matching. An operator may
    # give "time limit reached ..." as the reason for a drain. The cause then begins
    # like that of a drain whose time is over, and the later row would show the drain as
    # having ended.
    (rf"({texts.TIME_IS_OVER} .)", "$1"),
    *_CODES,
    (
        rf"{texts.FAILING_TOO_LONG} (\S+ s): ",
        "deregistered after $1 without a pass of the check ",
    ),
    (texts.DISPLACED, "removed: too many registrations share this address"),
    (texts.ELSEWHERE, "its id was registered again with another address or service"),
    (
        texts.SPELLINGS_MERGED,
        "merged with an instance that has the same address, written differently",
    ),
    (
        rf"{texts.RESPELLED}(\S+)",
        "merged with $1, which is the same address written differently",
    ),
    (f"{texts.WAITING}: machine ", "waiting for machine "),
    (f"{texts.WAITING}: ", "waiting for check "),
    (
        texts.SEPARATED,
        "split from the other registrations at its address by the upgrade",
    ),
    (rf"{texts.DRAINED}: (machine \S+): maintenance", "$1 is in maintenance"),
    # Causes of breakers, as versions up to 0.2 have stored them.
    (r"(\d+ of \d+ trial calls passed); dealt anew", "$1; waiting for more"),
    (
        r"(\d+) deals of trial calls in a row were not used",
        "no caller has tried this instance in $1 rounds",
    ),
    (r"failure_rate (\d+ %) >= (\d+ %) (of .*)", "$1 $3 failed; the limit is $2"),
    (r"slow (\d+ %) >= (\d+ %) (of .*)", "$1 $3 were slow; the limit is $2"),
)
# Rewordings that put the cause of a drain into the past tense. They are applied after
# REWORDINGS, when the drain is shown as the cause of a service's state, because the
# drain may be over by then.
IN_THE_PAST: tuple[Rewording, ...] = (
    (r"(machine \S+) is (?=in maintenance)", "it was drained while $1 was "),
    (r"(?=drained\b|in maintenance\b)", "it was "),
)


def cause_text(cause: object) -> str:
    """Reword a cause for the terminal, with the same wording as the console."""
    return _reworded(str(cause or ""), REWORDINGS)


def cause_after_status(cause: object) -> str:
    """Like ``cause_text``, but without the prefix "drained: "."""
    return cause_text(cause).removeprefix(f"{texts.DRAINED}: ")


def in_the_past(text: str) -> str:
    """Put a ``cause_text`` into the past tense if it is about a drain."""
    return _reworded_part(text, IN_THE_PAST)


def without_codes(cause: str) -> str:
    """Reword only codes such as ``lease_expired``, for output that programs parse."""
    return _reworded(cause, _CODES)


def _reworded(cause: str, table: Sequence[Rewording]) -> str:
    return BEFORE.join([_reworded_part(part, table) for part in cause.split(BEFORE)])


def _reworded_part(part: str, table: Sequence[Rewording]) -> str:
    for pattern, words in table:
        if found := re.match(pattern, part):
            return found.expand(words.replace("$", "\\")) + part[found.end() :]
    return part
