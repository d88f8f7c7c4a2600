"""Merges the findings of `registry why` that give several instances the same cause.

Findings are merged only in a terminal. This module parses the findings' text, so it
also works with older replicas.
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from registry.commands.printing.output import address_of
from registry.support.wording.enumerations import listed
from registry.wire.explanations import Found, Transition
from registry.wire.findings import Finding

# How many instances of a group are named.
MAX_NAMED = 5

_ABOUT_INSTANCE = re.compile(
    r"(?P<where>(?:\S+ at )?(?P<address>\S+:\d+))(?P<ids> \([^)]*\))?"
    r"(?P<what>(?: is| gets| has| would|:) .*)"
)
_WARNED = re.compile(
    r"(?P<request>.*?) from (?P<peer>\S+) at (?P<at>\S+Z): (?P<text>.*)"
)
_SINCE = re.compile(r" since (\S+Z)(?=: )")
_ORIGIN = re.compile(
    r"; it (?:comes|came) from (?:(?:.*, by )?(the (?:sync|datacenter) \S+)|.*)$"
)


class _Member(NamedTuple):
    finding: Finding
    where: str = ""
    # What the finding says about the instance. The instance's address and ids are
    # removed from this text. So is the ending "it comes from …", except for the name of
    # a sync or a datacenter.
    what: str = ""
    # Matches the address and the ids of the instance. None if the finding is not about
    # an instance.
    own: re.Pattern[str] | None = None

    @property
    def likeness(self) -> object:
        if self.own is None:
            return self.finding
        return self.finding.code, self.own.sub("", _SINCE.sub("", self.what, 1))


class Grouped(NamedTuple):
    """The result of ``grouped``.

    ``findings`` has one finding for each group. ``represented`` names the instances
    that no longer have a finding of their own, because they were merged into another
    instance's finding.
    """

    findings: list[Finding]
    represented: set[str]


def grouped(
    findings: Iterable[Finding], registrations: Iterable[Found | Transition]
) -> Grouped:
    """Merge the findings that say the same thing about different instances.

    ``registrations`` provides the addresses and ids of the instances. It may include
    registrations that have ended.
    """
    ids: dict[str, list[str]] = {}
    for one in registrations:
        own = (one.service_id, one.client_id if isinstance(one, Found) else "")
        ids.setdefault(address_of(one), []).extend(i for i in own if i)
    groups: dict[object, list[_Member]] = {}
    for finding in findings:
        member = _member(finding, ids)
        groups.setdefault(member.likeness, []).append(member)
    others = {one.where for group in groups.values() for one in group[1:]}
    firsts = {group[0].where for group in groups.values()}
    return Grouped(list(map(_merged, groups.values())), others - firsts)


def warnings_once(findings: Iterable[Finding]) -> list[str]:
    """Describe each warning once, with who sent the requests and when they last did."""
    odd: list[str] = []
    groups: dict[tuple[str, str], list[re.Match[str]]] = {}
    for one in findings:
        if found := _WARNED.fullmatch(one.text):
            groups.setdefault((found["request"], found["text"]), []).append(found)
        else:
            odd.append(one.text)
    lines = []
    for (request, text), group in groups.items():
        peers = listed(sorted({found["peer"] for found in group}), MAX_NAMED)
        last = ", last" if len(group) > 1 else ""
        at = max(found["at"] for found in group)
        lines.append(f"{request} from {peers}{last} at {at}: {text}")
    return [*lines, *dict.fromkeys(odd)]


def _member(finding: Finding, ids: Mapping[str, Sequence[str]]) -> _Member:
    found = _ABOUT_INSTANCE.fullmatch(finding.text)
    if not found or found["address"] not in ids or finding.code == "shared_address":
        return _Member(finding)
    own = "|".join(map(re.escape, (found["address"], *ids[found["address"]])))
    what = _ORIGIN.sub(
        lambda sync: f"; from {sync[1]}" if sync[1] else "", found["what"]
    )
    what = re.sub(rf" \((?:{own})(?:, [^)]*)?\)", "", what)
    return _Member(finding, found["where"], what, re.compile(rf"(?<![\w.-])({own})\b"))


def _merged(group: Sequence[_Member]) -> Finding:
    first = group[0]
    if len(group) == 1 or first.own is None:
        return first.finding
    places = list(dict.fromkeys(one.where for one in group))
    times = sorted({t for one in group for t in _SINCE.findall(one.what)[:1]})
    since = f" since {times[0]}{' or later' * (len(times) > 1)}" if times else ""
    what = _SINCE.sub(since, first.what, 1)
    text = f"each of {len(group)} instances{what} ({listed(places, MAX_NAMED)})"
    advice = first.finding.advice
    if len({one.finding.advice for one in group}) > 1:
        advice = advice and f"(for one of them) {advice}"
    return Finding(first.finding.code, text, advice)
