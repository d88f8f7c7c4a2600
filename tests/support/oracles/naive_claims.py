"""Claims on names in the naive catalog, which compares each claim with every other."""

import json
import re
from math import inf

from registry.model import Bar, Registration
from registry.state.catalog.limits import Limits

# A service's name, and a tag or one of the three words below.
Claim = tuple[str, str]
SPELLING, WHOLE, WITH_PORT = NO_TAGS = ("", "DNS", "PORT")


def permits(rights: tuple[str, ...], name: str) -> bool:
    """True if one of these names, or prefixes with ``*``, covers a service."""
    prefixes = tuple(right[:-1] for right in rights if right.endswith("*"))
    return name in rights or name.startswith(prefixes)


def _wanted(registration: Registration) -> list[Claim]:
    name = registration.name
    if not name:
        return []
    claims = [(name, SPELLING)]
    if "." in name:
        claims.append((name, WHOLE))
    if re.fullmatch(r".*:\d{1,5}", name):
        claims.append((name, WITH_PORT))
    tags = [tag for tag in registration.tags if re.fullmatch(r"(?a)[\w.:~-]+", tag)]
    claims += [(name, tag.lower()) for tag in tags]
    eureka = json.loads(dict(registration.annotations).get("eureka", "{}"))
    for field in ("app", "vip_address", "secure_vip_address"):
        words = eureka.get(field, "").lower().replace(",", " ").split()
        claims += [(word, SPELLING) for word in words]
    return list(dict.fromkeys(claims))


def _granted(registration: Registration) -> list[Claim]:
    bars = registration.bars
    return [
        (name, tag)
        for name, tag in _wanted(registration)
        if not any(bar.name == name and bar.tag in (SPELLING, tag) for bar in bars)
    ]


def _dns_names(name: str, tag: str) -> list[str]:
    """Return the usual name first, then those of RFC 2782."""
    if tag == WHOLE:
        return [name]
    if tag == SPELLING:
        return [f"_{name}._tcp", f"_{name}._udp"]
    return [f"{tag}.{name}", f"_{name}._{tag}"]


def _competes(claim: Claim, other: Claim) -> bool:
    """True if a reader that asks for ``claim`` could mean ``other``."""
    mine, theirs = claim[0].lower(), other[0].lower()
    if claim[1] == SPELLING:
        return claim != other and (theirs, other[1]) == (mine, SPELLING)
    if claim[1] == WITH_PORT:
        return (theirs, other[1]) == (mine.rpartition(":")[0], SPELLING)
    asked = _dns_names(mine, claim[1])[0]
    return mine != theirs and asked in _dns_names(theirs, other[1])


class NaiveClaims:
    """Knows which service had each name first. Before schema 12 all positions are 0."""

    def __init__(self, limits: Limits) -> None:
        self._limits = limits
        # A claim is listed once for each registration that has it.
        self._held: list[Claim] = []
        # The position at which each claim began; 0 if it had no rival then.
        self._since: dict[Claim, int] = {}
        # The position at which a claim lost its last registration, oldest first.
        self._left: dict[Claim, int] = {}

    def bars(self, new: Registration, rights: tuple[str, ...]) -> tuple[Bar, ...]:
        """Return the names that a registration loses to services beyond its rights."""
        bars = []
        for claim in _wanted(new):
            seniors = [
                (self._since[rival], rival[0])
                for rival in self._rivals(claim)
                if self._since[rival] < self._since.get(claim, inf)
                and not permits(rights, rival[0])
            ]
            if seniors:
                bars.append(Bar(*claim, min(seniors)[1]))
        return tuple(bars)

    def would_compete(self, registration: Registration) -> bool:
        """True if a registration would begin a claim that has a rival."""
        new = [claim for claim in _granted(registration) if claim not in self._since]
        return any(map(self._rivals, new))

    def hold(self, registration: Registration, position: int) -> None:
        """Add the claims of a registration."""
        for claim in _granted(registration):
            is_junior = any(
                _competes(claim, other) or (since and _competes(other, claim))
                for other, since in self._since.items()
            )
            self._since.setdefault(claim, position if is_junior else 0)
            self._left.pop(claim, None)
            self._held.append(claim)

    def release(self, registration: Registration, position: int) -> None:
        """Remove a registration. Since schema 12 its claims outlive it."""
        for claim in _granted(registration):
            self._held.remove(claim)
            if claim in self._held:
                continue
            self._left[claim] = position
            tags = [c for c in self._left if c[0] == claim[0] and c[1] not in NO_TAGS]
            if not position:
                self._end(claim)
            elif len(tags) > self._limits.left_tags_of_service:
                self._end(tags[0])
            elif len(self._left) > self._limits.left_claims:
                self._end(next(iter(self._left)))

    def forget(self, before: int) -> None:
        """End the claims that lost their last registration before a position."""
        for claim, position in list(self._left.items()):
            if position < before:
                self._end(claim)

    def trim(self, keep: int) -> None:
        """Keep only so many claims without a registration."""
        while len(self._left) > keep:
            self._end(next(iter(self._left)))

    def _end(self, claim: Claim) -> None:
        del self._since[claim], self._left[claim]

    def _rivals(self, claim: Claim) -> list[Claim]:
        return [other for other in self._since if _competes(claim, other)]
