"""Prometheus with consul_sd_configs, configured as in the docs."""

import orjson
import pytest

from bench.launchers.http import try_ask
from bench.launchers.ports import LOOPBACK
from registry.http.access.grants import Permission
from tests.clients.running import installed
from tests.clients.site import PAGE, Site
from tests.support.pages import block_with, replaced

pytestmark = pytest.mark.clients

# refresh_interval; then discovery and scraping each pass changes on every 5 s.
POLLING_S = 1.0 + 5.0 + 5.0


@pytest.mark.realtime
def test_prometheus_scrapes_the_listed_instances(site: Site) -> None:
    prometheus = installed("conda") / "bin" / "prometheus"
    token, address = site.start(Permission.DISCOVER), f"{LOOPBACK}:{site.ports.take()}"
    shown = block_with("yaml", "consul_sd_configs", PAGE)
    file = site.folder / "prometheus.yaml"
    file.write_text(replaced(shown, {"localhost:8100": site.address, "TOKEN": token}))
    shop = site.registered_shop()
    program = site.run(
        prometheus, f"--config.file={file}", f"--web.listen-address={address}"
    )

    def uses() -> set[int]:
        program.assert_running()
        reply = try_ask(f"http://{address}", "/api/v1/targets")
        if reply is None or reply.status != 200:
            return set()
        targets = orjson.loads(reply.body)["data"]["activeTargets"]
        return {
            int(target["labels"]["instance"].removeprefix(f"{LOOPBACK}:"))
            for target in targets
            if target["labels"]["job"] == "shop"
        }

    site.expect(uses, {shop.port})
    # Each change takes Prometheus up to 10 s, so this is measured only once.
    site.kill_leader()
    site.expect_failure_is_noticed(uses, {shop.port}, polling_s=POLLING_S)
