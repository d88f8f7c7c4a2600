"""One stream's subscription to one type of resources, and what was sent. No I/O.

The rules are those of Envoy's "xDS REST and gRPC protocol", for both state-of-the-world
and delta xDS. The methods are called in this cycle:

    a request, or ``touch`` -> ``take_stale`` -> ``learn`` -> ``respond`` -> ACK or NACK

1. At most one response awaits its ACK or NACK. Resources that change meanwhile are sent
   afterwards, in their latest state. Nothing is queued for a slow client.
2. A rejected resource counts as sent. Otherwise it would be sent again and again. A
   client that rejects a response may discard all resources in that response. So when
   one of those resources changes, we resend all of them.
3. A request with an old nonce is not an ACK or NACK. We still apply its list of
   resource names, because a client forgets a resource as soon as it unsubscribes.
"""

from collections.abc import Iterable, Mapping
from collections.abc import Set as AbstractSet
from dataclasses import dataclass
from typing import Protocol

WILDCARD = "*"


class Versioned(Protocol):
    @property
    def version(self) -> str: ...

    @property
    def clusters(self) -> frozenset[str]: ...


@dataclass(frozen=True, slots=True)
class Response[R: Versioned]:
    nonce: str
    # The resources to send, by name.
    resources: Mapping[str, R]
    # The names of the removed resources. Only delta responses include them.
    removed: list[str]
    # The names of the resources that have changed. A state-of-the-world response may
    # also contain unchanged resources.
    changed: list[str]


class Subscription[R: Versioned]:
    """The state of one subscription.

    Before calling ``respond``, pass every name from ``take_stale`` to ``learn``. A name
    that is left out counts as a resource that no longer exists.
    """

    def __init__(self, *, is_delta: bool, is_root: bool) -> None:
        """Set ``is_root`` for listeners and clusters.

        These two types support wildcards, and their state-of-the-world responses always
        contain all subscribed resources.
        """
        self._is_delta = is_delta
        self._is_root = is_root
        self.names: set[str] = set()
        self.is_wildcard = False
        # True if the set of names that the wildcard covers may have changed. The
        # calling code must then reset this flag, and call ``set_listed``.
        self.needs_listing = False
        # The names that the wildcard covers: the names of the existing resources, plus
        # the names that were passed to ``keep``.
        self._listed: AbstractSet[str] = frozenset()
        self._existing: AbstractSet[str] = frozenset()
        self._kept: list[frozenset[str]] = []
        self.is_unanswered = False
        self._has_named = False
        self._is_new = True
        self._nonce = 0
        self._stale: set[str] = set()
        self._sent: dict[str, R] = {}
        # The updates to send. None means that the resource does not exist.
        self._unsent: dict[str, R | None] = {}
        # The names that must be sent even if they have not changed.
        self._owed: set[str] = set()
        # A new wildcard gets a response even if it covers no resource.
        self._owes_response = False
        # The versions that the client has from an earlier stream.
        self._claimed: dict[str, str] = {}
        self._last_changed: set[str] = set()
        self._rejected: set[str] = set()
        # For each update that the client has not accepted yet: the previous version,
        # which the client still uses. None if the client had no version.
        self._replaced: dict[str, R | None] = {}

    def __len__(self) -> int:
        """Return how many resource names are tracked."""
        return max(len(self.names), len(self._sent), len(self._unsent))

    # Requests from the client.

    def answer(self, nonce: str, *, is_rejection: bool) -> bool:
        """Handle an ACK or NACK.

        Return False if it does not refer to the last response.
        """
        if not self.is_unanswered or nonce != str(self._nonce):
            return False
        self.is_unanswered = False
        if is_rejection:
            self._rejected |= self._last_changed
        else:
            self._replaced = {
                name: former
                for name, former in self._replaced.items()
                if name not in self._last_changed
            }
        self._last_changed = set()
        return True

    def replace_names(self, names: Iterable[str]) -> None:
        """Apply the names of a state-of-the-world request."""
        wanted = set(names)
        self._has_named |= bool(wanted)
        is_wildcard = WILDCARD in wanted or not self._has_named
        wanted.discard(WILDCARD)
        self._subscribe(wanted - self.names)
        self._unsubscribe(self.names - wanted, is_wildcard)

    def change_names(
        self, add: Iterable[str], drop: Iterable[str], versions: Mapping[str, str]
    ) -> None:
        """Apply the subscriptions and unsubscriptions of a delta request.

        ``versions`` lists what the client already has. It is used only in the first
        request.
        """
        added, dropped = set(add), set(drop)
        is_new, self._is_new = self._is_new, False
        is_wildcard = WILDCARD in added or (is_new and not added)
        is_wildcard |= self.is_wildcard and WILDCARD not in dropped
        dropped &= self.names
        self._unsubscribe(dropped, is_wildcard)
        # Resend the resources for both dropped and added names. For a dropped name, the
        # client cannot know whether the wildcard still covers it. For an added name,
        # the client may have forgotten the resource since an earlier subscription.
        if self.is_wildcard:
            self._owe(dropped)
        self._subscribe(added - {WILDCARD})
        if is_new:
            self._claimed = {
                name: version
                for name, version in versions.items()
                if self.is_wildcard or name in self.names
            }
            self._owe(self._claimed.keys())

    def _subscribe(self, names: set[str]) -> None:
        self.names |= names
        self._owe(names)

    def _unsubscribe(self, names: set[str], is_wildcard: bool) -> None:
        self.names -= names
        was_wildcard, self.is_wildcard = self.is_wildcard, is_wildcard and self._is_root
        if self.is_wildcard:
            if not was_wildcard:
                self.needs_listing = self._owes_response = True
                # The client may not have received our last response yet. It will accept
                # the resources in that response, even if they have been removed since.
                # So send their current state again, which tells the client of any
                # removal.
                self._owe(self._last_changed)
            # Look up the unsubscribed names again. The lookup removes each one that the
            # wildcard does not cover.
            self._stale |= names
            return
        if was_wildcard:
            self.needs_listing = self._owes_response = False
            self._listed = self._existing = frozenset()
            self._kept = []
            names = {*self._sent, *self._unsent, *self._stale} - self.names
        for name in names:
            self._sent.pop(name, None)
            self._unsent.pop(name, None)
            self._claimed.pop(name, None)
            self._replaced.pop(name, None)
        for each in (self._stale, self._owed, self._rejected):
            each.difference_update(names)

    # Updates from the catalog.

    def wants(self, name: str) -> bool:
        """True if the client subscribes to a name.

        If this is False, ``learn`` must be called with None for that name.
        """
        return name in self.names or name in self._listed

    def set_listed(self, names: AbstractSet[str]) -> None:
        """Set the names of the existing resources that the wildcard covers."""
        self._existing = names
        # Normally `_kept` adds no names, so all streams can share one set object.
        if added := [some for some in self._kept if not some <= names]:
            names = frozenset(names).union(*added)
        if names is not self._listed:
            self._stale |= self._listed ^ names
        self._listed = names

    def keep(self, groups: list[frozenset[str]]) -> None:
        """Make the wildcard also cover these names, until ``keep`` is called again."""
        if groups != self._kept:
            self._kept = groups
            self.set_listed(self._existing)

    def touch(self, names: AbstractSet[str]) -> None:
        """Note that these resources may have changed."""
        self._stale.update(self.names & names, self._listed & names)

    def touch_all(self) -> None:
        """Mark all resources as possibly changed."""
        self._stale.update(self.names, self._listed)
        self.needs_listing = self.is_wildcard

    def repeat(self, names: Iterable[str]) -> None:
        """Resend these resources even if unchanged, but only the subscribed ones."""
        self._owe({name for name in names if self.wants(name)})

    def _owe(self, names: AbstractSet[str]) -> None:
        self._owed |= names
        self._stale |= names

    @property
    def is_stale(self) -> bool:
        return self.needs_listing or bool(self._stale)

    def is_owed(self, name: str) -> bool:
        """Return True if the client has asked for a name, and has no answer yet."""
        return name in self._owed

    def take_stale(self) -> set[str]:
        """Return the stale resource names, to be looked up and passed to ``learn``."""
        stale, self._stale = self._stale, set()
        return stale

    def learn(self, name: str, resource: R | None) -> None:
        """Record the current state of a resource. None means that it does not exist."""
        claimed = self._claimed.pop(name, None)
        if resource is not None and resource.version == claimed:
            self._sent[name] = resource
            self._owed.discard(name)
        is_same = _version(self._sent.get(name)) == _version(resource)
        if resource is None and not (self._is_delta or self._is_root):
            # The resource is gone, but we cannot tell the client. Without delta xDS, a
            # response for routes or endpoints has no way to express a removal. So just
            # forget the resource.
            self._sent.pop(name, None)
            self._unsent.pop(name, None)
            self._owed.discard(name)
        elif is_same and name not in self._owed:
            self._unsent.pop(name, None)
        else:
            self._unsent[name] = resource

    # Responses to the client.

    def sent(self, name: str) -> R | None:
        """Return the version of a resource that was sent last."""
        return self._sent.get(name)

    @property
    def unsent(self) -> list[R]:
        return [each for each in self._unsent.values() if each is not None]

    @property
    def is_settled(self) -> bool:
        """True if no update is waiting to be sent or accepted."""
        return not (self._unsent or self._replaced)

    def in_use(self) -> list[R]:
        """Return all versions that the client may have, or is about to get."""
        parts = (self._replaced, self._sent, self._unsent)
        return [each for part in parts for each in part.values() if each is not None]

    def arriving(self) -> set[str]:
        """Return the names that are new to the client and not yet ACKed or NACKed."""
        unsent = {n for n, new in self._unsent.items() if new and n not in self._sent}
        return unsent | {n for n in self._last_changed if not self._replaced.get(n)}

    def respond(self) -> Response[R] | None:
        """Return the response to send now, if there is one."""
        if self.is_unanswered or not (self._owes_response or self._unsent):
            return None
        is_full = self._is_root and not self._is_delta
        updates, self._unsent = self._unsent, {}
        if not self._rejected.isdisjoint(updates):
            updates = {name: self._sent.get(name) for name in self._rejected} | updates
            self._rejected = set()
        for name in updates:
            self._replaced.setdefault(name, self._sent.get(name))
        changed = {name: found for name, found in updates.items() if found is not None}
        removed = [name for name, found in updates.items() if found is None]
        self._sent |= changed
        for name in removed:
            self._sent.pop(name, None)
        self._owed.difference_update(updates)
        self._last_changed = set(updates)
        self._nonce += 1
        self.is_unanswered, self._owes_response = True, False
        resources = dict(self._sent) if is_full else changed
        return Response(str(self._nonce), resources, removed, list(changed))


def _version(resource: Versioned | None) -> str | None:
    return None if resource is None else resource.version
