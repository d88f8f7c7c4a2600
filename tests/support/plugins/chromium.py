"""Starts Chromium for tests with the marker `browser`, and for no others.

The tests of a module share one browser.
"""

import pytest


@pytest.fixture(scope="module")
def _shared_chromium():
    # The environments of `make test-lowest` need not be able to import it.
    from bench.launchers.browser import chromium

    with chromium():
        yield


@pytest.fixture(autouse=True)
def _chromium_if_marked(request):
    if request.node.get_closest_marker("browser"):
        request.getfixturevalue("_shared_chromium")
