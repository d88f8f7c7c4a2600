"""Traefik with its provider consulCatalog, configured as in the docs."""

import orjson
import pytest

from registry.api.access.grants import Right
from tests.clients.running import installed
from tests.clients.site import PAGE, Site, answering
from tests.support.pages import block_with, replaced
from tests.support.processes.ports import LOOPBACK

pytestmark = pytest.mark.clients

# providersThrottleDuration
POLLING_S = 0.1
OFFLINE = "global: {checkNewVersion: false, sendAnonymousUsage: false}\n"


def test_traefik_routes_to_the_listed_instances(site: Site) -> None:
    traefik = installed("conda") / "bin" / "traefik"
    token, port = site.start(Right.DISCOVER), site.ports.take()
    ours = {":8080": f"{LOOPBACK}:{port}", "localhost:8100": site.address}
    shown = block_with("yaml", "consulCatalog", PAGE)
    file = site.folder / "traefik.yaml"
    file.write_text(replaced(shown, ours | {"TOKEN": token}) + OFFLINE)
    tags = orjson.loads(block_with("bash", "traefik.", PAGE).split("'")[1])["tags"]
    uses = answering(port, "/", {"Host": "shop.example.com"})
    site.run(traefik, f"--configFile={file}")

    shop = site.shop()
    check = {"HTTP": f"http://{LOOPBACK}:{shop.port}/health", "Interval": "1s"}
    address = {"Address": LOOPBACK, "Port": shop.port}
    service = {"Name": "shop", "Tags": tags, "Check": check} | address
    site.ask("PUT", "/v1/agent/service/register", service)
    site.expect(uses, {shop.port})
    site.expect_failure_is_noticed(uses, {shop.port}, polling_s=POLLING_S, tags=tags)

    site.kill_leader()
    site.expect_no_change(uses, {shop.port}, 1.0)
    site.expect_failure_is_noticed(uses, {shop.port}, polling_s=POLLING_S, tags=tags)
