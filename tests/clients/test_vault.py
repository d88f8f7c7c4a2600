"""Two Vault servers with their storage in the registry, configured as in the docs."""

import time

import pytest

from bench.launchers.http import Reply, ask, try_ask
from bench.launchers.ports import LOOPBACK
from bench.launchers.waiting import wait_until
from tests.clients.lock_site import BALANCER_S, LockSite
from tests.clients.running import installed

pytestmark = pytest.mark.clients

LOCK_KEY = "vault/core/lock"
# What sys/health answers.
ACTIVE, STANDBY, NOT_INITIALIZED, SEALED = 200, 429, 501, 503
# Longer than a session lives without a renewal.
SESSION_S = 35.0
SETTINGS = """
listener "tcp" {{
  address         = "{api}"
  cluster_address = "{cluster}"
  tls_disable     = true
}}
api_addr      = "http://{api}"
cluster_addr  = "https://{cluster}"
disable_mlock = true
# Each read then goes to the registry.
disable_cache = true
"""
SECRETS = {
    **{f"team{n % 3}/secret{n}": f"value {n}" for n in range(30)},
    "large": "x" * 300_000,
}


class Vault:
    def __init__(self, site: LockSite, url: str) -> None:
        self.port, self.token = site.ports.take(), ""
        api, cluster = f"{LOOPBACK}:{self.port}", f"{LOOPBACK}:{site.ports.take()}"
        self._url, file = f"http://{api}", site.folder / f"vault-{self.port}.hcl"
        own = SETTINGS.format(api=api, cluster=cluster)
        file.write_text(site.snippet("Vault", "hcl", url) + own)
        self.program = site.run(
            installed("vault") / "bin" / "vault",
            *("server", f"-config={file}"),
            HOME=str(site.folder),
            # A library of Vault would start a message bus that outlives it.
            DBUS_SESSION_BUS_ADDRESS="disabled:",
        )

    def send(self, method: str, path: str, body: object = None) -> Reply:
        headers = {"X-Vault-Token": self.token}
        return ask(self._url, f"/v1/{path}", method=method, body=body, headers=headers)

    def ask(self, method: str, path: str, body: object = None) -> Reply:
        reply = self.send(method, path, body)
        assert reply.status in (200, 204), reply.body
        return reply

    @property
    def state(self) -> int:
        self.program.assert_running()
        reply = try_ask(self._url, "/v1/sys/health", timeout_s=10)
        return 0 if reply is None else reply.status

    def expect(self, state: int) -> None:
        wait_until(lambda: self.state == state, f"Vault's {state}", deadline_s=90)

    def secrets(self, folder: str = "") -> dict[str, str]:
        found = {}
        for name in self.ask("LIST", f"kv/{folder}")["data"]["keys"]:
            if (path := folder + name).endswith("/"):
                found |= self.secrets(path)
            else:
                found[path] = self.ask("GET", f"kv/{path}")["data"]["value"]
        return found


def start_servers(site: LockSite, url: str, standby_url: str) -> tuple[Vault, Vault]:
    """Return the active server, which has stored the secrets, and its standby."""
    active = Vault(site, url)
    active.expect(NOT_INITIALIZED)
    made = active.ask("PUT", "sys/init", {"secret_shares": 1, "secret_threshold": 1})
    standby = Vault(site, standby_url)
    for vault, state in ((active, ACTIVE), (standby, STANDBY)):
        vault.expect(SEALED)
        vault.token = made["root_token"]
        vault.ask("PUT", "sys/unseal", {"key": made["keys"][0]})
        vault.expect(state)
    active.ask("POST", "sys/mounts/kv", {"type": "kv"})
    for path, value in (SECRETS | {"deleted": "soon"}).items():
        active.ask("PUT", f"kv/{path}", {"value": value})
    active.ask("DELETE", "kv/deleted")
    return active, standby


def expect_take_over(site: LockSite, vault: Vault) -> None:
    began_s = time.monotonic()
    vault.expect(ACTIVE)
    site.tell(f"the standby was active after {time.monotonic() - began_s:.1f} s")
    assert vault.secrets() == SECRETS
    site.expect_listed("vault", "active", vault.port)


def test_standby_takes_over_after_step_down_and_after_a_kill(
    lock_site: LockSite,
) -> None:
    site = lock_site
    site.start_for("Vault")
    first, second = start_servers(site, site.replica.url, site.other_replica.url)
    site.expect_listed("vault", "active", first.port)
    site.expect_listed("vault", "standby", second.port)
    too_large = first.send("PUT", "kv/huge", {"value": "x" * 600_000})
    assert b"too large" in too_large.body

    first.ask("PUT", "sys/step-down")
    expect_take_over(site, second)
    site.expect_listed("vault", "standby", first.port)

    second.program.kill()
    expect_take_over(site, first)

    first.program.process.terminate()
    first.program.assert_succeeds()
    listed = site.ask("GET", "/v1/catalog/service/vault").body.decode()
    assert f":{first.port}" not in listed


def test_active_server_steps_down_only_when_its_replica_loses_the_majority(
    lock_site: LockSite,
) -> None:
    site = lock_site
    site.start_for("Vault")
    active, standby = start_servers(site, site.replica.url, site.other_replica.url)
    session = site.holder(LOCK_KEY)

    site.kill_leader()
    site.heal()
    keep_writing(active, SESSION_S)
    assert site.holder(LOCK_KEY) == session

    cut_s = time.monotonic()
    site.cut_off(site.replica)
    wait_until(lambda: "leadership lost" in active.program.log.read_text(), "the loss")
    site.tell(f"it stepped down {time.monotonic() - cut_s:.1f} s after the cut")
    assert standby.state == STANDBY
    expect_take_over(site, standby)

    site.heal()
    active.expect(STANDBY)
    site.expect_listed("vault", "standby", active.port)
    site.expect_listed("vault", "active", standby.port)


def test_vault_behind_the_balancer_survives_the_loss_of_any_replica(
    lock_site: LockSite,
) -> None:
    site = lock_site
    site.start_for("Vault")
    url = site.balancer()
    active, _ = start_servers(site, url, url)
    session = site.holder(LOCK_KEY)

    site.restart_all()
    site.lose_each_replica(lambda: time.sleep(BALANCER_S))
    assert site.holder(LOCK_KEY) == session
    assert active.secrets() == SECRETS
    site.expect_listed("vault", "active", active.port)


def keep_writing(vault: Vault, seconds: float) -> None:
    end_s = time.monotonic() + seconds
    while time.monotonic() < end_s:
        vault.ask("PUT", "cubbyhole/time", {"value": time.monotonic()})
        time.sleep(0.5)
