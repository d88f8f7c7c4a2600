"""Traefik with its provider for Consul's keys, configured as in the docs."""

import pytest
import yaml

from bench.launchers.deadlines import expect_within
from bench.launchers.ports import LOOPBACK
from tests.clients.configuration import (
    Changes,
    expect,
    expect_outages_change_nothing,
    permissions_of,
    settings_of,
    slowest_change_s,
    start_with_tokens,
    write,
)
from tests.clients.running import installed
from tests.clients.site import PROMISED_S, Site, answering
from tests.clients.traefik import OFFLINE, default_certificate
from tests.support.pages import replaced

pytestmark = [pytest.mark.clients, pytest.mark.realtime]

SECTION = "Traefik"
ROUTER = {
    "traefik/http/routers/shop/rule": "Host(`shop.example.com`)",
    "traefik/http/routers/shop/service": "shop",
}
# The port that stands for a failed call.
NO_ROUTE = {0}


def server(number: int, port: int | None) -> Changes:
    key = f"traefik/http/services/shop/loadbalancer/servers/{number}/url"
    return {key: None if port is None else f"http://{LOOPBACK}:{port}"}


def test_traefik_follows_its_keys(site: Site) -> None:
    traefik = installed("conda") / "bin" / "traefik"
    (token,), port = start_with_tokens(site, permissions_of(SECTION)), site.ports.take()
    shown = settings_of(site, SECTION, "yaml", token)
    settings = yaml.safe_load(replaced(shown, {":8080": f"{LOOPBACK}:{port}"}))
    folder = site.folder / "traefik"
    folder.mkdir()
    settings["providers"]["file"] = default_certificate(folder)
    file = folder / "traefik.yaml"
    file.write_text(yaml.safe_dump(settings | OFFLINE))
    uses = answering(port, "/", {"Host": "shop.example.com"})
    a, b, c = (site.shop().port for _ in range(3))
    route = {**ROUTER, **server(0, a)}
    cycle = (
        (server(1, b), {a, b}),
        (server(1, c), {a, c}),
        (server(1, None), {a}),
        ({"traefik/http/routers/": None}, NO_ROUTE),
        (ROUTER, {a}),
        ({"traefik/": None}, NO_ROUTE),
        (route, {a}),
    )
    site.run(traefik, f"--configFile={file}")

    write(site, route)
    expect(uses, {a})
    expect_within(PROMISED_S, slowest_change_s(site, uses, cycle), "a change")

    expect_outages_change_nothing(site, uses)
    expect_within(PROMISED_S, slowest_change_s(site, uses, cycle), "a change")
