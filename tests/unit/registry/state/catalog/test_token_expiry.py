"""Which expiries deserve a warning. Times are days since the token's creation."""

import pytest

from registry.state.catalog.tokens.entries import StoredToken, TokenEntry
from registry.state.catalog.tokens.expiry import DAY_MS, expiring

OLD, NEW = TokenEntry("shop", "0" * 64), TokenEntry("shop", "1" * 64)
ROTATED = {"replaced": 83, "ends": 90}


def warns(*, now, ends=90, used=None, replaced=None, new_used=None, life=0):
    def ms(day):
        return 0 if day is None else int((20_000 + day) * DAY_MS)

    old = StoredToken(
        OLD, ms(0), expires_ms=ms(ends), replaced_ms=ms(replaced), life_ms=life * DAY_MS
    )
    uses = {one.id: ms(day) for one, day in ((OLD, used), (NEW, new_used)) if ms(day)}
    return list(expiring((old, StoredToken(NEW, ms(1))), uses, ms(now))) == [old]


WARNED = {
    "busy": {"now": 77, "used": 77},
    "renewed, and near its end again": {"life": 7, "now": 88, "used": 88},
    "a monthly job": {"now": 77, "used": 46},
    "just expired": {"now": 100, "used": 84},
    "a week's life": {"ends": 7, "now": 5, "used": 5},
    "a second secret without a rotation": {"now": 80, "used": 75, "new_used": 80},
    "both secrets busy": ROTATED | {"now": 89, "used": 88.96, "new_used": 89},
    "the new secret unused": ROTATED | {"now": 89, "used": 82},
    "the new secret only tried": ROTATED | {"now": 89, "used": 85, "new_used": 83},
    "the old secret locked out": ROTATED | {"now": 91, "used": 89.96, "new_used": 91},
}
SILENT = {
    "no expiry": {"ends": None, "now": 80, "used": 80},
    "much time left": {"now": 75, "used": 75},
    "just renewed for a week": {"life": 7, "now": 84, "used": 84},
    "renewed for a day": {"life": 1, "now": 89.9, "used": 89.9},
    "never used": {"now": 89},
    "abandoned": {"now": 89, "used": 40},
    "expired long ago": {"now": 105, "used": 90},
    "a day's life": {"ends": 1, "now": 0.99, "used": 0.99},
    "just rotated": ROTATED | {"now": 84, "used": 84},
    "moved on": ROTATED | {"now": 89, "used": 88.8, "new_used": 89},
    "moved on, and expired": ROTATED | {"now": 91, "used": 85, "new_used": 86},
    "a leak": {"replaced": 90, "now": 90, "used": 90},
    "rotated after the expiry": {"replaced": 91, "now": 91, "used": 90},
}


@pytest.mark.parametrize("case", WARNED | SILENT)
def test_only_an_expiry_that_locks_a_client_out_is_reported(case):
    assert warns(**(WARNED | SILENT)[case]) == (case in WARNED)
