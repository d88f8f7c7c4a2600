"""Tracks which service first used an ambiguous name (since schema 12).

In the native API, each name means one service. In other protocols, one name can match
several services:

    spellings   DNS, Consul, Eureka and xDS ignore letter case: `Shop` is `shop`
    DNS names   `primary.db` is a service of that name, or the tag `primary` of `db`
    ports       to xDS, `shop:80` is a service of that name, or `shop`

1. A registration *claims* its service's name, in any letter case, and a DNS name for
   each of its tags. A service name with a dot is also claimed as a DNS name, and a name
   that ends in `:PORT` is also claimed in xDS. A Eureka instance also claims its
   application name and its VIP addresses.
2. Claims of different services on the same name are *rivals*. The earlier claim is
   *senior*. Claims from before schema 12 are all equally old.
3. A registration is *blocked* from a name if its token may not register the service
   with the senior claim. The registration does not get the claim, and lookups of that
   name do not return it. The block (a ``Bar``) is part of the registration, so it lasts
   until the client registers again.
4. A claim outlives its last registration until a ``Forget`` command removes it.
   Otherwise a restart, or a tag that moves to another instance, would hand the name to
   a rival service.
5. Copies from another datacenter claim nothing. Their token is unknown. So in a
   failover, a copy is blocked from a name that other local services have claimed,
   unless the copy's own service has claimed that name too. These blocks are not stored,
   so they begin and end with those claims.
6. An election in `db` claims `leader.db`, even while there is no leader.
7. If a Consul or Eureka client has no permission to discover the senior service, its
   lookup of the name returns the blocked service instead.
"""

import re
from collections import Counter, OrderedDict
from collections.abc import Iterable, Iterator, Sequence
from functools import lru_cache
from math import inf
from sys import intern

import msgspec

from registry.model import (
    NO_SERVICE,
    Bar,
    InstanceDescription,
    Registration,
    ServiceName,
)
from registry.state.catalog.groups import Groups
from registry.state.catalog.limits import Limits
from registry.state.catalog.rules import SchemaOf
from registry.state.catalog.store import Section, Store, free
from registry.support.names.prefix_patterns import matches, prefix_of
from registry.support.names.remote_names import is_remote, plain_name

# A claim records that a service uses a name that other services could also be found
# under. It consists of the service's name, and either a tag in lower case (for the DNS
# name TAG.SERVICE) or one of the markers SPELLING, WHOLE and WITH_PORT. SPELLING stands
# for the service's name in any letter case.
Claim = tuple[ServiceName, str]
SPELLING = ""
# Two markers that take the place of a claim's tag. A service with a dot in its name,
# such as `primary.db`, also claims that name in DNS: WHOLE marks this claim. WITH_PORT
# marks the claim on a service name such as `shop:80`, which xDS could read as `shop`.
# The markers cannot collide with real tags, because a claim stores its tag in lower
# case.
WHOLE, WITH_PORT = "DNS", "PORT"
PORT = re.compile(r":[0-9]{1,5}\Z")

# Matches the tags that could be part of a service's name. Only such a tag can form a
# DNS name that collides with another service.
_PLAIN_TAG = re.compile(r"[A-Za-z0-9._:~-]{1,253}")
# Matches a DNS name of the form `_NAME._TAG`, as used for SRV records (RFC 2782).
_SRV_NAME = re.compile(r"_(.+)\._([^.]+)")
_ANY_TAG = ("tcp", "udp")
_CACHED = 1_024
# The key of the annotation that holds a Eureka client's registration, as JSON.
EUREKA = "eureka"


class _EurekaNames(msgspec.Struct):
    """The names in the Eureka annotation. Commas separate several names."""

    app: str = ""
    vip_address: str = ""
    secure_vip_address: str = ""


_decode_eureka = msgspec.json.Decoder(_EurekaNames).decode


class NameClaims(Store):
    """Records which service first used each name that can refer to several services.

    A service's use of such a name is a *claim*; see ``Claim``.

    Methods take the command's log position. If that is 0, as it is before schema 12, a
    claim is only counted: its age is not recorded, and it ends with its last
    registration.

    Invariant: ``counts`` has each claim with its number of registrations. That number
    is 0 exactly if the claim is in ``left``. ``since`` has only claims that are in
    ``counts``. An election counts like a registration in ``counts``, but not in
    ``barred``.
    """

    def __init__(self, limits: Limits) -> None:
        self._limits = limits
        self.counts: dict[str, dict[str, int]] = {}
        # The log position at which each claim began. Only claims that came after
        # another service's claim on the same name have an entry; all others count as
        # the oldest.
        self.since: dict[Claim, int] = {}
        # The claims that no registration uses any more, oldest first. Each claim maps
        # to the log position at which its last registration ended. If there are more
        # unused claims than the limits allow, the oldest end early.
        self.left: OrderedDict[Claim, int] = OrderedDict()
        # For each service, the tags of its unused claims in ``left``, oldest first. The
        # number of these tags is limited per service. Otherwise a service that keeps
        # changing its tags could evict the claims of other services.
        self._left_tags: dict[str, dict[str, None]] = {}
        # An index that helps to tell whether another service already claims the name
        # that a new claim wants. ``_rivals`` answers that too, but misses some
        # conflicts: starting from `shop:80` it finds `shop`, but starting from `shop`
        # it does not find `shop:80`. So for each claim in ``since``, this index counts
        # all (service, tag) pairs that could mean the same name, even pairs that no
        # service has claimed yet. If a new claim is among these pairs, it conflicts
        # with an earlier claim.
        self._contested: Counter[tuple[str, str]] = Counter()
        # Maps a lower-case name to its spellings in ``counts`` that have a capital
        # letter.
        self._capitalized: Groups[str, ServiceName] = Groups()
        # For each service with blocked registrations, how many it has.
        self.barred: Counter[str] = Counter()
        # An instance that was copied from another datacenter can be found under extra
        # names: its Eureka names, or `shop` if its service is named `shop:80`. This
        # maps each extra name to the services whose copies have that name, with the
        # number of such copies.
        self.of_copies: dict[str, Counter[ServiceName]] = {}
        # The lower-case names whose claims may have changed in the current log entry.
        # Such a change can block or unblock stand-ins: the remote instances that are
        # listed during a failover.
        self.changed: set[str] = set()

    def is_registered(self, name: str, tag: str) -> bool:
        """True if a current registration has this claim."""
        return bool(self.counts.get(name, {}).get(tag))

    def seniors_of(self, name: str, tag: str = SPELLING) -> list[ServiceName]:
        """Return the other services that have claimed the same name, earliest first.

        The list is empty if the service ``name`` already holds this claim itself.
        """
        if tag in self.counts.get(name, ()):
            return []
        rivals = self._rivals(ServiceName(name), tag)
        return [claim[0] for claim in sorted(rivals, key=self._seniority)]

    def is_free_for(self, name: str, tag: str) -> bool:
        """True if a service's stand-ins may be returned for a name during a failover.

        Stand-ins are the instances of another datacenter that take the calls of the
        service ``name``. The result is False if a registration of another service uses
        the name now. It is also False if another service still has a claim on the name
        from earlier registrations, unless the service ``name`` has a claim on it too.
        """
        rivals = self._rivals(ServiceName(name), tag)
        is_used = any(self.is_registered(*rival) for rival in rivals)
        return not (is_used or self.seniors_of(name, tag))

    def spellings_of(self, name: str) -> list[ServiceName]:
        """Return the registered services that have this name, ignoring letter case."""
        claims = self._claims(name.lower(), SPELLING)
        return [claim[0] for claim in claims if self.is_registered(*claim)]

    def bars(self, new: Registration, rights: tuple[str, ...]) -> tuple[Bar, ...]:
        """Return the names from which a new registration is blocked.

        It is blocked from a name if another service had that name first, and ``rights``
        (the token's permissions) do not allow registering that other service.
        """
        found = []
        for name, tag in _wanted_by(new):
            is_new = tag not in self.counts.get(name, ())
            since = inf if is_new else self.since.get((name, tag), 0)
            if not since:
                continue
            seniors = [
                rival
                for rival in self._rivals(name, tag)
                if self.since.get(rival, 0) < since and not matches(rights, rival[0])
            ]
            if seniors:
                found.append(Bar(name, tag, min(seniors, key=self._seniority)[0]))
        return tuple(found)

    def stand_in_bars(
        self, name: ServiceName, copy: Registration | None = None
    ) -> tuple[Bar, ...]:
        """Return the names whose lookups must not return a service's stand-in.

        A stand-in is an instance of another datacenter that takes the service's calls
        during a failover. It is blocked from names that other local services have
        claimed, unless its own service has claimed them too.

        ``copy`` is the stand-in's registration. Pass None to get the names from which
        all of the service's stand-ins are blocked. DNS names with a dot are left out,
        because ``is_free_for`` applies a stricter rule to them.
        """
        words = _eureka_names(copy) if copy and copy.annotations else ""
        return tuple(
            Bar(*claim, seniors[0])
            for claim in _wanted(name, (), words)
            if claim[1] != WHOLE
            and (seniors := self.seniors_of(*claim))
            and name not in seniors
        )

    def would_compete(self, registration: Registration) -> bool:
        """True if a registration would newly claim a name that another service has."""
        return any(self.seniors_of(*claim) for claim in claims_of(registration))

    def add(self, registration: Registration, position: int) -> None:
        """Count the claims of a registration."""
        if registration.bars:
            self.barred[registration.name] += 1
        if claims := claims_of(registration):
            self.add_claims(claims, position)
            return
        for other in _other_names(registration):
            services = self.of_copies.setdefault(other, Counter())
            services[plain_name(registration.name)] += 1

    def add_claims(self, claims: Iterable[Claim], position: int) -> None:
        """Count one more registration or election as using each of these claims."""
        for name, tag in claims:
            counts = self.counts.get(name) or self._open(name)
            count = counts.get(tag)
            if count is None:
                is_contested = (name.lower(), tag) in self._contested
                if position and (is_contested or self._rivals(name, tag)):
                    self._note_later((name, tag), position)
                if position and tag in (SPELLING, WITH_PORT):
                    self.changed.add(name.lower())
                count = 0
            elif not count:
                self._drop_left((name, tag))
            counts[tag] = count + 1

    def join(self, name: ServiceName, tags: tuple[str, ...]) -> bool:
        """Try to count a new registration's claims quickly; return True on success.

        This is a shortcut for ``add``, for a registration without annotations. It works
        only if the service's existing registrations already hold all the claims that
        the new one needs, and no other service had those names earlier. The new
        registration then cannot be blocked, so its token's permissions do not matter.

        If this method returns False, it has changed nothing.
        """
        counts, wanted = self.counts.get(name), _wanted(name, tags, "")
        if counts is None:
            return False
        for claim in wanted:
            if not counts.get(claim[1]) or (self.since and claim in self.since):
                return False
        for _, tag in wanted:
            counts[tag] += 1
        return True

    def remove(self, registration: Registration, position: int) -> None:
        """Release the claims of a registration that was passed to ``add`` earlier."""
        if registration.bars:
            _count_down(self.barred, registration.name)
        if claims := claims_of(registration):
            self.remove_claims(claims, position)
            return
        for other in _other_names(registration):
            _count_down(self.of_copies[other], plain_name(registration.name))
            if not self.of_copies[other]:
                del self.of_copies[other]

    def remove_claims(self, claims: Iterable[Claim], position: int) -> None:
        """Release claims that were added with ``add_claims``."""
        for claim in claims:
            name, tag = claim
            counts = self.counts[name]
            counts[tag] -= 1
            if counts[tag]:
                continue
            if not position:
                self._end(claim)
                continue
            self._note_left(claim, position)
            left_tags = self._left_tags.get(name, {})
            if len(left_tags) > self._limits.left_tags_of_service:
                self._end((name, next(iter(left_tags))))
            if len(self.left) > self._limits.left_claims:
                self.drop_oldest()

    def drop_oldest(self) -> None:
        """End the oldest claim in ``left``, which must not be empty."""
        self._end(next(iter(self.left)))

    def oldest(self) -> int:
        """Return the position at which the oldest unused claim became unused, or 0."""
        return next(iter(self.left.values()), 0)

    def forget_before(self, position: int, count: int) -> None:
        """End up to ``count`` claims that became unused before ``position``."""
        for _ in range(count):
            if not 0 < self.oldest() < position:
                return
            self.drop_oldest()

    def _load_left(self, claim: Claim, position: int) -> None:
        """Load one entry of ``left`` from a snapshot. Raises ValueError.

        All leases must have been loaded first.
        """
        name, tag = claim = ServiceName(intern(claim[0])), intern(claim[1])
        counts = self.counts.get(name) or self._open(name)
        if tag in counts:
            raise ValueError(f"a snapshot holds a claim on the name {name} twice")
        counts[tag] = 0
        self._note_left(claim, position)

    def _note_later(self, claim: Claim, position: int) -> None:
        """Record that a claim began after another service's claim on the same name."""
        self.since[claim] = position
        self._contested.update(_readings(*claim))

    def sections(self) -> Iterator[Section]:
        item, schema = tuple[Claim, int], SchemaOf.guarded_names
        yield Section("left_claims", item, schema, self.left.items, self._load_left)
        yield Section("later_claims", item, schema, self.since.items, self._note_later)

    def discard(self, count: int) -> bool:
        derived = (self._left_tags, self._contested, self._capitalized, self.barred)
        return free(count, self.counts, self.since, self.left, self.of_copies, *derived)

    def _open(self, name: ServiceName) -> dict[str, int]:
        if (lower := name.lower()) != name:
            self._capitalized.add(lower, name)
        counts = self.counts[name] = {}
        return counts

    def _note_left(self, claim: Claim, position: int) -> None:
        name, tag = claim
        self.left[claim] = position
        if tag not in (SPELLING, WHOLE, WITH_PORT):
            self._left_tags.setdefault(name, {})[tag] = None

    def _drop_left(self, claim: Claim) -> None:
        name, tag = claim
        self.left.pop(claim, None)
        if tag in (tags := self._left_tags.get(name, {})):
            del tags[tag]
            if not tags:
                del self._left_tags[name]

    def _end(self, claim: Claim) -> None:
        name, tag = claim
        self._drop_left(claim)
        if tag in (SPELLING, WITH_PORT):
            self.changed.add(name.lower())
        if self.since.pop(claim, 0):
            for reading in _readings(name, tag):
                _count_down(self._contested, reading)
        del self.counts[name][tag]
        if not self.counts[name]:
            del self.counts[name]
            if (lower := name.lower()) != name:
                self._capitalized.remove(lower, name)

    def _seniority(self, claim: Claim) -> tuple[int, Claim]:
        return self.since.get(claim, 0), claim

    def _claims(self, lower: str, tag: str) -> list[Claim]:
        names = (ServiceName(lower), *self._capitalized.get(lower, ()))
        return [(name, tag) for name in names if tag in self.counts.get(name, ())]

    def _rivals(self, name: ServiceName, tag: str) -> list[Claim]:
        """Return the claims of other services on the same name, in no certain order."""
        found = (self._claims(*reading) for reading in _readings(name, tag))
        return [claim for claims in found for claim in claims if claim[0] != name]


def _count_down[K](counter: Counter[K], key: K) -> None:
    counter[key] -= 1
    if not counter[key]:
        del counter[key]


def dns_name(name: str, tag: str) -> str:
    """Return the DNS name of a claim: the part in front of ``.service``."""
    return name.lower() if tag == WHOLE else f"{tag}.{name.lower()}"


def possible_rivals(name: str, tag: str) -> list[str]:
    """Return the service names, in lower case, that could compete for this name.

    For example, the tag ``primary`` of ``db`` competes with a service ``primary.db``.
    """
    return [reading[0] for reading in _readings(name, tag)]


def _readings(name: str, tag: str) -> list[tuple[str, str]]:
    """Return each (service, tag) that could mean the same name as the given pair.

    For example, the DNS name ``primary.db`` can mean a service of that name, or the tag
    ``primary`` of ``db``. The service names are in lower case.
    """
    lower = name.lower()
    if tag == SPELLING:
        return [(lower, SPELLING)]
    if tag == WITH_PORT:
        return [(PORT.sub("", lower), SPELLING)] if PORT.search(lower) else []
    dotted = dns_name(name, tag)
    found, cut = [(dotted, WHOLE)], 0
    while (cut := dotted.find(".", cut + 1)) > 0:
        found.append((dotted[cut + 1 :], dotted[:cut]))
    if srv := _SRV_NAME.fullmatch(dotted):
        found.append((srv[1], SPELLING if srv[2] in _ANY_TAG else srv[2]))
    # Leave out this service itself, in any letter case. A conflict such as that between
    # `Shop` and `shop` is already decided by their claims on the service name
    # (SPELLING).
    return [reading for reading in found if reading[0] != lower]


def _wanted_by(described: InstanceDescription) -> tuple[Claim, ...]:
    words = _eureka_names(described) if described.annotations else ""
    return _wanted(described.name, described.tags, words)


def _other_names(copy: Registration) -> set[str]:
    """Return the other names that a remote copy can be found under.

    These are its Eureka names, and its service's name without the port. A local service
    that has one of these names can block the copy from that name.
    """
    if not is_remote(copy.name):
        return set()
    name = plain_name(copy.name).lower()
    words = _eureka_names(copy).split(",") if copy.annotations else ()
    found = {word.strip().lower() for word in words if word.isascii()}
    return {PORT.sub("", name), *found} - {name, ""}


def _eureka_names(described: InstanceDescription) -> str:
    """Return the application and VIP names by which Eureka finds an instance."""
    words = ""
    for key, value in described.annotations:
        if key == EUREKA:
            try:
                said = _decode_eureka(value)
            except msgspec.DecodeError:
                continue
            words = f"{said.app},{said.vip_address},{said.secure_vip_address}"
    return words


@lru_cache(_CACHED)
def _wanted(name: ServiceName, tags: tuple[str, ...], words: str) -> tuple[Claim, ...]:
    if name == NO_SERVICE or is_remote(name):
        return ()
    own = [SPELLING, WHOLE] if "." in name else [SPELLING]
    own += [WITH_PORT] if PORT.search(name) else []
    own += [tag.lower() for tag in tags if _PLAIN_TAG.fullmatch(tag)]
    # Only ASCII names can collide with a service's name. ASCII also converts to lower
    # case the same way in every Python version, so all replicas get the same result
    # (I1).
    others = (word.strip().lower() for word in words.split(",") if word.isascii())
    claims = [(name, tag) for tag in own]
    claims += [(ServiceName(other), SPELLING) for other in others if other]
    return tuple(dict.fromkeys(claims))


def is_claimed(name: str, tag: str) -> bool:
    """True if other services could compete for the DNS name of this tag.

    ``tag`` is in lower case, or WHOLE for the service's name without a tag.
    """
    return "." in name if tag == WHOLE else bool(_PLAIN_TAG.fullmatch(tag))


def claims_of(registration: Registration) -> Sequence[Claim]:
    """Return the claims that a registration holds.

    A registration gets no claim on a name from which it is blocked, so such names are
    left out.
    """
    wanted = _wanted_by(registration)
    if not registration.bars:
        return wanted
    barred = {(bar.name, bar.tag) for bar in registration.bars}
    return [c for c in wanted if c not in barred and (c[0], SPELLING) not in barred]


def barred_by(registration: Registration, tag: str = SPELLING) -> str:
    """Return the service that blocks this registration from a name, or ''.

    The blocking service is the one that had the name first. The name is the
    registration's service name, or the DNS name of ``tag``. A registration that is
    blocked from its service name is also blocked from all tags.
    """
    for bar in registration.bars:
        if bar.name == registration.name and bar.tag in (SPELLING, tag):
            return bar.senior
    return ""


def permissions_that_matter(
    rights: tuple[str, ...], described: InstanceDescription
) -> tuple[str, ...]:
    """Reduce a token's permissions to those that matter for name conflicts.

    A permission matters if it covers another service that could compete for one of the
    names of the instance ``described``. The result is sent in a command to the Raft
    log, and leaving out the other permissions keeps that command small.
    """
    words = _eureka_names(described) if described.annotations else ""
    return _that_matter(rights, described.name, described.tags, words)


@lru_cache(_CACHED)
def _that_matter(
    rights: tuple[str, ...], name: ServiceName, tags: tuple[str, ...], words: str
) -> tuple[str, ...]:
    claims = _wanted(name, tags, words)
    rivals = {other for claim in claims for other, _ in _readings(*claim)}
    return tuple(
        right
        for right in rights
        if right != name
        and (
            any(one.startswith(prefix.lower()) for one in rivals)
            if (prefix := prefix_of(right)) is not None
            else right.lower() in rivals
        )
    )
