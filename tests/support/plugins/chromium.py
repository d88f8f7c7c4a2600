"""Starts Chromium for tests with the marker `browser`, and for no others.

The tests of a module share one browser.
"""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest


@pytest.fixture(scope="session")
def chromium_environment(tmp_path_factory):
    """Return the variables that keep Chromium from noticing changes of the network.

    Chromium would drop its waiting requests, also those to loopback, whenever another
    test starts a container. We found no option for that, so we preload a library.
    Without Linux or a C compiler, there are no variables.
    """
    if sys.platform != "linux" or shutil.which("cc") is None:
        return {}
    library = tmp_path_factory.mktemp("chromium") / "no_netlink.so"
    source = Path(__file__).with_name("no_netlink.c")
    flags = ("-std=c23", "-Wall", "-Werror", "-shared", "-fPIC")
    subprocess.run(("cc", *flags, "-o", library, source), check=True, timeout=60)
    return {"LD_PRELOAD": str(library)}


@pytest.fixture(scope="module")
def _shared_chromium(chromium_environment):
    # The environments of `make test-lowest` need not be able to import it.
    from bench.launchers.browser import chromium

    with chromium(**chromium_environment):
        yield


@pytest.fixture(autouse=True)
def _chromium_if_marked(request):
    if request.node.get_closest_marker("browser"):
        request.getfixturevalue("_shared_chromium")
