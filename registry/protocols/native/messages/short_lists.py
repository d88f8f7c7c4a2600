"""Builds the body of `GET /services/{name}` for a small service.

Two things change while the service's index stays the same: the order of the instances
rotates every second, and heartbeats update ``last_heartbeat``. Neither requires
rendering the whole list again. We keep the JSON of all instances in one byte string,
and the offset at which each instance's JSON ends. For example, with three instances:

    text     JSON 0 , JSON 1 , JSON 2 ,
    ends            9        20       31

Any rotation of the list consists of two slices of that text. A heartbeat or a change
replaces the ``Instance`` object in the catalog, so we only look at objects that we have
not seen before. After a heartbeat, the time is overwritten in the text. After any other
change, the instance is rendered again.
"""

from array import array
from collections.abc import Sequence
from itertools import pairwise

import orjson

from registry.discovery.reads import InstanceFilter, listed_in
from registry.http.answers import JOINED_BYTES
from registry.model import Instance
from registry.protocols.native.messages import render
from registry.state.catalog.views import Catalog
from registry.wire.times import time_of

# A service with at most this many instances is rendered without pauses, which takes
# about a millisecond.
MAX_INSTANCES = 250

# We find an instance's heartbeat time by searching its JSON for these bytes. The search
# cannot match too early: only the id and the host come before this field, and any quote
# in their values is escaped.
_HEARTBEAT = b'"last_heartbeat":"'


class ShortList:
    """The cached JSON of a small service's instances, for one filter.

    Each read brings the cache up to date.

    Invariant: ``_text`` is the JSON of ``_instances``, which are the instances that
    match the filter. They all come from the same view (an immutable snapshot of the
    service). ``_view_number`` identifies that view, and ``_index`` is its catalog
    index.
    """

    __slots__ = (
        "_at_s", "_catalog", "_ends", "_fields", "_head", "_index", "_instances",
        "_name", "_text", "_view_number", "_wanted",
    )  # fmt: skip

    def __init__(
        self,
        catalog: Catalog,
        name: str,
        wanted: InstanceFilter,
        fields: render.FieldsOf,
    ) -> None:
        self._catalog = catalog
        self._name = name
        self._wanted = wanted
        self._fields = fields
        self._head = render.service_head(name)
        self._view_number = self._index = -1
        self._instances: tuple[Instance, ...] = ()
        self._text = b""
        self._ends: Sequence[int] = ()
        self._at_s = 0

    def body_at(self, at_s: int) -> bytes | None:
        """Return the body for this second, or None if the service is gone or too large.

        The body includes all changes, except that a new heartbeat time may not appear
        until the next second.
        """
        catalog, name = self._catalog, self._name
        is_outdated = catalog.view_number(name) != self._view_number and (
            at_s != self._at_s or catalog.service_index(name) != self._index
        )
        if is_outdated and not self._show():
            return None
        self._at_s, text, ends = at_s, self._text, self._ends
        # Rotate the list, so that a different instance comes first in each second.
        # ``cut`` is the offset in ``text`` at which that instance begins. If it is
        # instance 0, ``cut`` is the end of the text instead, and ``text[cut:]`` is
        # empty.
        cut = ends[at_s % len(ends) - 1] if ends else 0
        return b"".join((self._head, text[cut:], text[: cut - 1], render.SERVICE_END))

    def _show(self) -> bool:
        """Update the cached JSON text from the catalog.

        If the service is gone or too large, leave the text unchanged and return False.
        """
        view = self._catalog.service(self._name)
        if view is None or len(view.instances) > MAX_INSTANCES:
            return False
        instances = listed_in(view, self._wanted)
        is_renewed = view.index == self._index and len(instances) == len(self._ends)
        if not (is_renewed and self._patch(instances)) and not self._render(instances):
            return False
        self._instances, self._index = instances, view.index
        self._view_number = self._catalog.view_number(self._name)
        return True

    def _patch(self, instances: tuple[Instance, ...]) -> bool:
        """Overwrite the heartbeat times in the cached JSON.

        Return False if anything other than these times has changed.
        """
        text, start = bytearray(self._text), 0
        for former, new, end in zip(
            self._instances, instances, self._ends, strict=True
        ):
            if new is not former:
                is_same = new.registration is former.registration
                if not is_same or new.results != former.results:
                    return False
                at = text.index(_HEARTBEAT, start) + len(_HEARTBEAT)
                time = time_of(new.last_heartbeat_ms).encode()
                text[at : at + len(time)] = time
            start = end
        self._text = bytes(text)
        return True

    def _render(self, instances: tuple[Instance, ...]) -> bool:
        # ``_instances`` keeps the former instances alive, so no new instance can have
        # the same id() as one of them.
        former = map(id, self._instances)
        places = dict(zip(former, pairwise((0, *self._ends)), strict=True))
        texts, ends, end = [], array("I"), 0
        for instance in instances:
            if place := places.get(id(instance)):
                text = self._text[place[0] : place[1]]
            else:
                text = orjson.dumps(self._fields(instance)) + b","
            if (end := end + len(text)) > JOINED_BYTES:
                return False
            texts.append(text)
            ends.append(end)
        self._text, self._ends = b"".join(texts), ends
        return True
