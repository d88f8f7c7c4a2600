"""Traefik with its provider consulCatalog, configured as in the docs."""

import orjson
import pytest
import yaml

from bench.launchers.ports import LOOPBACK
from bench.launchers.waiting import wait_until
from registry.http.access.grants import Permission
from tests.clients.running import installed
from tests.clients.site import PAGE, Site, answering
from tests.clients.traefik import OFFLINE, default_certificate
from tests.support.pages import block_with, replaced

pytestmark = pytest.mark.clients

# providersThrottleDuration
POLLING_S = 0.1


@pytest.mark.realtime
def test_traefik_routes_to_the_listed_instances(site: Site) -> None:
    traefik = installed("conda") / "bin" / "traefik"
    token, port = site.start(Permission.DISCOVER), site.ports.take()
    ours = {":8080": f"{LOOPBACK}:{port}", "localhost:8100": site.address}
    shown = block_with("yaml", "consulCatalog", PAGE)
    settings = yaml.safe_load(replaced(shown, ours | {"TOKEN": token})) | OFFLINE
    settings["providers"]["file"] = default_certificate(site.folder)
    file = site.folder / "traefik.yaml"
    file.write_text(yaml.safe_dump(settings))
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

    # Two machines use one id. Traefik must not take the health of one for both.
    other = site.shop()
    namesake = {"Service": "shop", "Tags": tags, "Port": other.port}
    for status, ports in (("passing", {other.port}), ("critical", set())):
        node = {"Node": "m2", "Address": LOOPBACK, "Service": namesake}
        reported = {"CheckID": "up", "ServiceID": "shop", "Status": status}
        site.ask("PUT", "/v1/catalog/register", node | {"Check": reported})
        site.expect(uses, {shop.port} | ports)

    path = "/services/shop/callers"
    wait_until(lambda: site.ask("GET", path)["fetch_everything"], "Traefik as a caller")
    assert "client" not in {each["name"] for each in site.ask("GET", path)["callers"]}

    site.kill_leader()
    site.expect_no_change(uses, {shop.port}, 1.0)
    site.expect_failure_is_noticed(uses, {shop.port}, polling_s=POLLING_S, tags=tags)
