"""The tests' browser is not disturbed when another test changes the network."""

import threading

import pytest

from bench.launchers.browser import browsing, chromium
from tests.support.fakes.web_server import web_server
from tests.support.machine.lan import lan

pytestmark = pytest.mark.browser

# Chromium opens six connections to a server, so most of these wait for their turn.
REQUESTS = 20


@pytest.fixture
def _shared_chromium():
    """Replaces the usual one: this browser must start in the test's namespace."""


async def test_waiting_requests_outlast_a_new_address(chromium_environment, tmp_path):
    arrived, may_answer = threading.Event(), threading.Event()

    def answer(_method, path, _body):
        if path.startswith("/slow"):
            arrived.set()
            may_answer.wait(60)
        return 200, ""

    ask = "fetch(`/slow/${n}`).then(() => 'ok', () => 'dropped')"
    with (
        lan(tmp_path, {"a": ["10.77.0.1"]}) as hosts,
        hosts["a"].entered(),
        web_server(answer, {"Content-Type": "text/html"}) as url,
        chromium(**chromium_environment),
    ):
        async with browsing() as page:
            await page.open(url)
            each = f"Array.from({{length: {REQUESTS}}}, (_, n) => {ask})"
            await page.tell(f"window.asked = Promise.all({each}); 0")
            assert arrived.wait(60)

            for n in range(1, 11):
                hosts["a"].replace_address(f"10.77.0.{n}", f"10.77.0.{n + 1}")
            may_answer.set()

            assert await page.tell("asked") == ["ok"] * REQUESTS
