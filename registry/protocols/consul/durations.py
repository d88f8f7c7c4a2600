"""Formats durations as Go does, because clients such as Terraform compare the text."""

from functools import lru_cache

_SECOND_NS = 10**9


@lru_cache(256)
def duration(seconds: float) -> str:
    """Format like Go's ``Duration.String``, but return an empty string for 0.

    >>> duration(0.5), duration(90), duration(3600)
    ('500ms', '1m30s', '1h0m0s')
    """
    total_ns = round(seconds * _SECOND_NS)
    if not total_ns:
        return ""
    for unit, digits in (("ns", 0), ("\u00b5s", 3), ("ms", 6)):
        if total_ns < 1000 * 10**digits:
            return _decimal(total_ns, digits) + unit
    minutes, rest_ns = divmod(total_ns, 60 * _SECOND_NS)
    text = _decimal(rest_ns, 9) + "s"
    if minutes >= 60:
        return f"{minutes // 60}h{minutes % 60}m{text}"
    return f"{minutes}m{text}" if minutes else text


def _decimal(number: int, digits: int) -> str:
    whole, fraction = divmod(number, 10**digits)
    return f"{whole}.{fraction:0{digits}}".rstrip("0").rstrip(".")
