"""Formats times and states for people. JSON output keeps the registry's codes."""

import re
import time
from datetime import datetime

AGE_UNITS = ((86_400, "d"), (3_600, "h"), (60, "min"))
# An age is shown in a larger unit only if the number would be at least this large: "90
# s", not "1 min".
AGE_UNITS_FROM = 2
# An error rate of at least this value is shown in red. Nothing else in the same table
# row is then shown in green, and neither is the service's headline.
MANY_ERRORS = 0.05
_STATES = {
    "breaker:disabled": "breaker forced closed",
    "breaker:monitor": "breaker would open",
}


def age(age_ms: object) -> str | None:
    """Return an age as people say it; None if it is not a number."""
    if isinstance(age_ms, bool) or not isinstance(age_ms, int | float):
        return None
    seconds = int(age_ms / 1000)
    if seconds < 1:
        return "< 1 s ago"
    for length_s, unit in AGE_UNITS:
        if seconds >= AGE_UNITS_FROM * length_s:
            return f"{seconds // length_s} {unit} ago"
    return f"{seconds} s ago"


def error_text(error: str) -> str:
    """Write a ``commonest_error`` as words, such as "status 500" or "no instance"."""
    return f"status {error}" if error[:1].isdigit() else error.replace("_", " ")


def sent_to_failover(service: str) -> str:
    """Return the sentence that explains which calls fail over to ``service``."""
    calls = "the ordinary calls of picks, the library and xDS"
    return f"its policy sends {calls} to {service}; lists and DNS do not follow it"


def ago(at: object) -> str | None:
    """Return how long ago an RFC 3339 time was; None if ``at`` is not such a time."""
    try:
        return age((time.time() - datetime.fromisoformat(str(at)).timestamp()) * 1000)
    except ValueError:
        return None


def latency_text(ms: float) -> str:
    """Format a latency with two significant digits, as in "15 ms" or "1.8 s"."""
    ms = float(f"{ms:.2g}")
    return f"{ms:g} ms" if ms < 1000 else f"{ms / 1000:g} s"


def state_text(state: object) -> str:
    """Write a state such as ``breaker:half_open`` as words."""
    return _STATES.get(str(state)) or re.sub("[:_]", " ", str(state or ""))
