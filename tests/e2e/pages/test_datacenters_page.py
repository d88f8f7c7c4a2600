"""The example of docs/guides/datacenters.md, run for real."""

from contextlib import ExitStack

import pytest

from bench.launchers.cluster import ALONE, process_cluster
from bench.launchers.http import ask
from bench.launchers.ports import ReservedPorts
from bench.launchers.waiting import MAX_WAIT_S, wait_until
from tests.support.pages import Shell, blocks, replaced

pytestmark = pytest.mark.e2e

PAGE = "docs/guides/datacenters.md"


def test_the_east_finds_the_shop_of_the_west(tmp_path):
    with ExitStack() as stack:
        ports = ReservedPorts()
        stack.callback(ports.close)
        port = str(ports.take())
        serve, link, look = (replaced(b, {"8200": port}) for b in blocks("bash", PAGE))
        east = stack.enter_context(process_cluster(tmp_path, size=1))[ALONE].url
        shell = Shell(tmp_path)
        for name, script in (("west", serve), ("link", link)):
            log = tmp_path / f"{name}.log"
            process = shell.begin(f"exec env {script}", log, SERVICE_REGISTRY_URL=east)
            stack.callback(process.wait, MAX_WAIT_S)
            stack.callback(process.terminate)

        def states():
            return [one["state"] for one in ask(east, "/syncs")["syncs"]]

        wait_until(lambda: states() == ["current"], "the link is current")
        register, _pause, *questions = look.splitlines()
        shell.run(register)
        wait_until(lambda: ask(east, "/services/shop")["instances"], "the failover")
        listed, why = (shell.run(one, SERVICE_REGISTRY_URL=east) for one in questions)

    assert "10.2.0.7" in listed
    assert "failed over to west" in why
