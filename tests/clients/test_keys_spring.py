"""An application with Spring Cloud Consul Config, configured as in the docs."""

import subprocess

import pytest

from bench.launchers.deadlines import expect_within
from bench.launchers.http import ask
from bench.launchers.ports import LOOPBACK
from bench.launchers.programs import END_S, spring_command
from bench.launchers.waiting import wait_until
from tests.clients.configuration import (
    expect,
    expect_no_change,
    expect_outages_change_nothing,
    permissions_of,
    settings_of,
    slowest_change_s,
    start_with_tokens,
    write,
    write_unrelated_keys,
)
from tests.clients.running import SPRING_START_S, installed
from tests.clients.site import PROMISED_S, Site

pytestmark = pytest.mark.clients

SECTION = "Spring Cloud Consul Config"
FOLDER = "config/shop/"
COLOUR, DB = f"{FOLDER}colour", f"{FOLDER}db/"
CYCLE = (
    ({COLOUR: "blue"}, "blue absent absent"),
    ({f"{DB}host": "db1"}, "blue db1 absent"),
    ({f"{DB}user": "me"}, "blue db1 me"),
    ({f"{DB}host": None}, "blue absent me"),
    ({DB: None}, "blue absent absent"),
    ({COLOUR: "red"}, "red absent absent"),
)


class Application:
    def __init__(self, site: Site, token: str, *, is_optional: bool = False) -> None:
        """An optional import names no folder, so Spring reads all its usual ones."""
        self.port = site.ports.take()
        shown = settings_of(site, SECTION, "yaml", token)
        if is_optional:
            shown = shown.replace("import: ", "import: optional:")
            shown = shown.replace("/config/shop", "")
        file = site.folder / f"{self.port}.yaml"
        file.write_text(shown)
        settings = {"server.port": str(self.port), "spring.config.location": str(file)}
        folder = installed("spring-config")
        self.program = site.run(
            *spring_command(folder, "example.Settings", site.folder, settings),
            JAVA_TOOL_OPTIONS=trust(site),
        )
        wait_until(self._has_started, "Spring", deadline_s=SPRING_START_S)

    def _has_started(self) -> bool:
        self.program.assert_running()
        return b"Settings is ready" in self.program.log.read_bytes()

    def get(self, path: str) -> str:
        return ask(f"http://{LOOPBACK}:{self.port}", path).body.decode()

    def properties(self) -> str:
        """Return colour, db.host and db.user."""
        return self.get("/properties")

    def properties_and_reloads(self) -> tuple[str, str]:
        return self.properties(), self.get("/reloads")


def trust(site: Site) -> str:
    """Return the options with which Java trusts the site's certificate authority."""
    store = site.folder / "truststore"
    if not store.exists():
        words = ("-file", site.ca_file, "-keystore", store, "-storepass", "changeit")
        command = ("keytool", "-importcert", "-noprompt", *words)
        subprocess.run(command, check=True, capture_output=True, timeout=END_S)
    option = "-Djavax.net.ssl.trustStore"
    return f"{option}={store} {option}Password=changeit"


@pytest.mark.heavy
@pytest.mark.realtime
def test_spring_follows_its_keys(site: Site) -> None:
    (token,) = start_with_tokens(site, permissions_of(SECTION))
    shop = Application(site, token)
    write(site, {COLOUR: "red"})  # The folder was empty at the start.
    expect(shop.properties, "red absent absent")
    assert '"status":"UP"' in shop.get("/actuator/health")
    expect_within(
        PROMISED_S, slowest_change_s(site, shop.properties, CYCLE), "a reload"
    )

    before = shop.properties_and_reloads()
    write_unrelated_keys(site, FOLDER)
    expect_no_change(shop.properties_and_reloads, before)
    expect_outages_change_nothing(site, shop.properties_and_reloads)
    expect_within(
        PROMISED_S, slowest_change_s(site, shop.properties, CYCLE), "a reload"
    )

    write(site, {FOLDER: None})  # Spring does not reload for an empty folder.
    expect_no_change(shop.properties, "red absent absent")
    write(site, {FOLDER: ""})
    expect(shop.properties, "absent absent absent")


@pytest.mark.parametrize("has_leader", [True, False], ids=["leader", "no leader"])
@pytest.mark.parametrize("has_rights", [True, False], ids=["own folder", "no rights"])
def test_spring_starts_with_an_optional_import(
    site: Site, *, has_rights: bool, has_leader: bool
) -> None:
    rights = permissions_of(SECTION) if has_rights else 'discover = ["*"]'
    (token,) = start_with_tokens(site, rights)
    write(site, {COLOUR: "red", "config/application/db/host": "not for shop"})
    if not has_leader:
        for other in site.cluster.others(site.replica):
            other.kill()

    shop = Application(site, token, is_optional=True)

    colour = "red" if has_rights and has_leader else "absent"
    expect_no_change(shop.properties, f"{colour} absent absent")
    shop.program.assert_running()


def test_spring_gets_its_keys_once_there_is_a_leader(site: Site) -> None:
    (token,) = start_with_tokens(site, permissions_of(SECTION))
    write(site, {COLOUR: "red"})
    for other in site.cluster.others(site.replica):
        other.kill()
    shop = Application(site, token)
    assert shop.properties() == "absent absent absent"  # It takes a 500 for no keys.

    site.cluster.start()

    expect(shop.properties, "red absent absent")
