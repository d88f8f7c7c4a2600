"""Keeps the garbage collector away from the catalog, which holds no cycles.

A full collection visits every living object. With 100,000 instances it would block the
event loop for tens of milliseconds. ``gc.freeze`` takes all present objects out of
later collections, and is cheap. It is called after the imports, once the catalog is
read, and whenever the catalog is clearly larger than ever before. Reference counting
still frees frozen objects, but a frozen reference cycle stays for ever. Each freeze can
therefore leak some memory, so we do not freeze again when a catalog merely shrinks and
regrows.

Objects with a high turnover, such as registrations and running checks, must not rely on
a freeze. They are structs with ``gc=False``, which the collector never visits. We
rejected freezing whenever many objects are new. A busy replica would then freeze
constantly, and each reference cycle of a long-lived connection would become a leak.
"""

import asyncio
import gc
from collections.abc import Callable
from types import FunctionType

GROWTH_PERCENT = 10
# `gc.freeze` is called again when the catalog has grown by GROWTH_PERCENT. But at least
# LEAST_GROWTH new registrations are needed, because fewer do not slow a garbage
# collection down. And MAX_GROWTH new registrations are always enough, because more
# would slow it down.
LEAST_GROWTH, MAX_GROWTH = 1_000, 4_000
CHECK_EVERY_S = 1.0
# The arguments of `gc.set_threshold`, one for each generation of the collector. The
# first generation is collected after 5,000 new objects. Nearly all of them are still
# alive, because reference counting has already freed the garbage. Visiting them takes
# about 2 ms (see `bench callbacks`). Each new registration adds about 8 objects, so a
# growing catalog triggers `gc.freeze` before the second generation is collected.
THRESHOLDS = (5_000, 10, 50)


def tune() -> None:
    """Set up the garbage collector at the start of the process.

    This runs one collection, to free the garbage that the imports left. It then
    excludes the surviving objects from later collections (``gc.freeze``), and makes
    collections less frequent.

    Call this before the catalog is loaded. With 100,000 instances in memory, the
    collection would take 40 ms longer.
    """
    _drop_annotations()
    gc.collect()
    gc.freeze()
    gc.set_threshold(*THRESHOLDS)


def _drop_annotations() -> None:
    """Free the type annotations of all functions, which take 8 MB.

    Python keeps a second function for each annotated one, to compute its annotations on
    demand. A replica never asks for them. Classes keep theirs, which msgspec needs.
    """
    for found in gc.get_objects():
        if type(found) is FunctionType:
            found.__annotate__ = None


def _freeze() -> None:
    # Failed health checks leave reference cycles behind. Collect them first, because
    # frozen cycles would leak.
    gc.collect(0)
    gc.freeze()


class Freezer:
    """Calls ``gc.freeze`` again whenever the catalog has grown enough.

    ``registrations()`` returns the catalog's size. Keys, sessions and locks count like
    registrations.
    """

    def __init__(
        self, registrations: Callable[[], int], freeze: Callable[[], None] = _freeze
    ) -> None:
        self._registrations = registrations
        self._freeze = freeze
        self._frozen_at = 0

    def look(self) -> None:
        """Call ``gc.freeze`` if the catalog has grown enough."""
        count = self._registrations()
        growth = max(self._frozen_at * GROWTH_PERCENT // 100, LEAST_GROWTH)
        if count < self._frozen_at + min(growth, MAX_GROWTH):
            return
        self._freeze()
        self._frozen_at = count

    async def run(self) -> None:
        """Check the catalog's size periodically until cancelled."""
        while True:
            self.look()
            await asyncio.sleep(CHECK_EVERY_S)
