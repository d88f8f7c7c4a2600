"""A sync's copy waits behind a registration, and takes over when that one ends."""

from itertools import product

import pytest

from registry.model import COPY_MARK, Copy, Status
from registry.state.catalog import commands
from registry.state.catalog.outcomes import Code
from tests.support.catalog_driver import T0_MS, CatalogDriver
from tests.support.oracles import catalog_invariants
from tests.support.oracles.catalog_copy import CatalogCopy


@pytest.mark.parametrize(
    ("own_id", "is_separate"), list(product(("copy", "own"), (True, False)))
)
@pytest.mark.parametrize(
    ("was", "becomes"),
    [(Status.HEALTHY, Status.HEALTHY), (Status.UNHEALTHY, Status.STARTING)],
)
def test_a_copy_takes_over_from_an_import(own_id, is_separate, was, becomes):
    log = CatalogDriver()
    follower = CatalogCopy(log.machine)
    report = commands.SyncReport(kind="files", holder="a", ttl_seconds=60.0)
    log.apply(
        commands.ReportSync(
            name="s", report=report, expected=commands.SAME_CLIENT, at_ms=T0_MS
        )
    )
    log.register(own_id, is_separate=is_separate, metadata={COPY_MARK: "consul"})
    log.set_status(own_id, was)
    log.register(
        "copy",
        is_separate=True,
        copy=Copy("s", "a file", "digest", ""),
        fence=(log.catalog.syncs.records["s"].term, 1),
        initial_status=Status.STARTING,
    )
    assert list(log.catalog.copies.waiting) == ["copy"]

    assert log.deregister(own_id) is Code.OK

    (shown,) = log.catalog.service("web").instances
    assert (shown.registration.copy.sync, shown.status) == ("s", becomes)
    assert not log.catalog.copies.waiting
    assert follower.missed() == []
    catalog_invariants.check(log.machine.state)
