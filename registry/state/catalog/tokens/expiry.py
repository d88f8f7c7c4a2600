"""Decides whether the expiry of a token will lock a client out."""

from collections.abc import Iterator, Mapping, Sequence

from registry.state.catalog.tokens.entries import StoredToken

HOUR_MS, DAY_MS = 3_600_000, 86_400_000
# A token whose lifetime is shorter than this is meant to expire while in use, so its
# expiry causes no warning.
MIN_LIFE_MS = 2 * DAY_MS
MAX_NOTICE_MS = 14 * DAY_MS
# A token counts as in use if it was used at most this long before the start of its
# notice period (see ``expiring``). That is long enough to cover monthly jobs.
IN_USE_MS = 32 * DAY_MS
# A token whose last recorded use is this old counts as idle. Uses are recorded with a
# delay, but that delay is always shorter than this.
QUIET_MS = 2 * HOUR_MS


def expiring(
    tokens: Sequence[StoredToken], used_ms: Mapping[str, int], now_ms: int
) -> Iterator[StoredToken]:
    """Yield the entries of one token name that are in use and near their expiry.

    An entry is near its expiry during its notice period, which is the last third of the
    token's lifetime, up to ``MAX_NOTICE_MS``. For a rotated secret, the notice period
    is the last third of the time between the rotation and the expiry. After its expiry,
    an entry is still yielded for the length of one more notice period. Its clients may
    still be trying to use it, but refused attempts are not recorded as uses.
    """
    uses_ms = [used_ms.get(one.entry.id, 0) for one in tokens]
    for place, token in enumerate(tokens):
        ends_ms = token.expires_ms
        # A token that was created without a lifetime has an expiry only if a rotation
        # has set one. Its lifetime is then the time from its creation to that expiry.
        life_ms = token.life_ms or ends_ms - token.created_ms
        if life_ms < MIN_LIFE_MS:
            continue
        span_ms = ends_ms - token.replaced_ms if token.replaced_ms else life_ms
        notice_ms = min(MAX_NOTICE_MS, span_ms // 3)
        if abs(ends_ms - now_ms) >= notice_ms:
            continue
        last_ms = uses_ms[place]
        # Clients count as having switched to a newer secret if the old secret is idle,
        # and the newer one has been used since the old one's last use.
        is_quiet = min(now_ms, ends_ms) - last_ms > min(QUIET_MS, notice_ms)
        newer = (n for n in range(place + 1, len(tokens)) if tokens[n].entry.sha256)
        is_superseded = any(uses_ms[n] >= last_ms for n in newer)
        has_moved_on = token.replaced_ms and is_quiet and is_superseded
        if last_ms > ends_ms - notice_ms - IN_USE_MS and not has_moved_on:
            yield token
