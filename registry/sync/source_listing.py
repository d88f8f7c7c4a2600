"""The types in which a source describes the instances to list. Does no I/O."""

import hashlib
import re
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Self

import msgspec

from registry.state.catalog import limits
from registry.state.catalog.indexes import host_value
from registry.support.names.leader_tag import is_leader_tag
from registry.support.names.remote_names import datacenter_of, remote_name
from registry.support.parsing import scalars
from registry.support.wording.visible import visible
from registry.wire.syncs import Copy

_DIGEST_CHARS = 12
_NOT_IN_IDS = re.compile(r"^[^A-Za-z0-9_]+|[^A-Za-z0-9._-]+")


class WantedInstance(msgspec.Struct, frozen=True, gc=False):
    """One instance that a source wants listed."""

    service_id: str
    # Where it comes from, for people: "pod shop/web-0 of Service web".
    origin: str
    # The body of ``POST /register``.
    body: Mapping[str, object]
    # Why the instance must not be called now. Empty if it is healthy, or if its health
    # checks decide its status.
    health_problem: str
    # A hash that changes whenever one of the fields above does.
    digest: str
    # If the instance runs on the same machine as the sync, these are the names and
    # addresses of that machine.
    machine: tuple[str, ...] = ()
    # Additional fields of the copy. Only the copies of a link have them.
    more: Mapping[str, object] = {}

    @classmethod
    def of(
        cls,
        sync: str,
        key: Sequence[str],
        origin: str,
        body: Mapping[str, object],
        health_problem: str = "",
    ) -> Self:
        """Build a wanted instance, and compute its id and its digest.

        ``key`` identifies the instance. It must be unique within the sync, and stay the
        same across restarts. If ``body`` has no ``service_id``, the id is made from the
        first item of ``key``, followed by a hash of the sync's name and the whole
        ``key``.
        """
        origin, health_problem = stored(origin), stored(health_problem)
        service_id = str(body.get("service_id") or unique_name(key[0], sync, *key))
        digest = digest_of(origin, body, health_problem)
        return cls(service_id, origin, body, health_problem, digest)

    @property
    def has_leader_tag(self) -> bool:
        """True if the instance has the tag ``leader``.

        ``body`` has not been validated yet, so its ``tags`` may have any type.
        """
        tags = self.body.get("tags")
        return isinstance(tags, list) and any(is_leader_tag(str(tag)) for tag in tags)

    def on(self, *machine: str) -> Self:
        """Return this instance with ``machine`` set to these names plus its ``host``.

        Empty names are left out.
        """
        names = map(host_value, filter(None, (*machine, str(self.body["host"]))))
        return msgspec.structs.replace(self, machine=tuple(dict.fromkeys(names)))

    def as_copy(self) -> Copy:
        """Return the ``Copy`` that the registry shows after accepting this instance."""
        name, host, port = map(self.body.get, ("name", "host", "port"))
        if datacenter := datacenter_of(self.service_id):
            name = remote_name(str(name), datacenter)
        leads = datacenter and self.has_leader_tag
        return Copy(
            service_id=self.service_id,
            service_name=str(name),
            host=str(host),
            port=scalars.whole_number(port) or 0,
            origin=self.origin,
            digest=self.digest,
            trouble=self.health_problem,
            machine=self.machine,
            waiting=False,
            leader={"registration": self.body, **self.more} if leads else msgspec.UNSET,
        )


def unique_name(readable: str, *parts: str) -> str:
    """Return a valid service id or sync name: ``readable`` plus a hash of ``parts``."""
    room = limits.MAX_SERVICE_ID_LENGTH - _DIGEST_CHARS - 1
    beginning = _NOT_IN_IDS.sub("-", readable).strip("-")[:room]
    return f"{beginning}-{digest_of(*map(visible, parts))}".lstrip("-")


def stored(text: str) -> str:
    """Shorten an origin to the length that the registry stores, keeping it unique."""
    text, room = visible(text), limits.MAX_ORIGIN_LENGTH
    if len(text) <= room:
        return text
    return f"{text[: room - _DIGEST_CHARS - 1]}…{digest_of(text)}"


def digest_of(*parts: object) -> str:
    """Return a short hash of the parts."""
    encoded = msgspec.json.encode(parts, order="sorted")
    return hashlib.sha256(encoded).hexdigest()[:_DIGEST_CHARS]


@dataclass(frozen=True, slots=True)
class SourceListing:
    """Everything that a source wants listed.

    Any other copy is removed, unless ``keeps`` returns True for its origin.
    """

    wanted: Sequence[WantedInstance]
    # What an operator should fix, each with its place and cause.
    problems: Sequence[str] = ()
    # Returns True for an origin whose state is unknown, such as a broken file. The
    # copies from that origin are kept. The argument is the origin after ``stored`` has
    # shortened it.
    keeps: Callable[[str], bool] = lambda _origin: False
    # Warnings for the log, for example about a field that has no effect.
    warnings: Sequence[str] = ()
    # The service names to reserve. Maps each name to its owner: a part of the source,
    # such as a namespace.
    owners: Mapping[str, str] = field(default_factory=dict)
    # Given the origin of a copy that ends, describes how its program crashed. Returns
    # '' for a clean stop.
    crash_of: Callable[[str], str] = lambda _origin: ""
    # Takes the origin of a wanted instance. Returns True if the source does not know
    # all fields of that instance, as for a pod whose labels are unknown. The existing
    # copy may have the missing fields. So the reconciler replaces that copy only if the
    # instance's health has changed.
    lacks_details: Callable[[str], bool] = lambda _origin: False
    # The ids that this listing covers, or None for all. See ``partial_listing``.
    only: Collection[str] | None = None
