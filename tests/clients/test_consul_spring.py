"""An application with Spring Cloud Consul, configured as in the docs."""

import pytest

from bench.launchers.http import ask
from bench.launchers.ports import LOOPBACK
from bench.launchers.programs import Program, spring_command
from bench.launchers.waiting import wait_until
from registry.http.access.grants import Permission
from tests.clients.running import SPRING_START_S, installed
from tests.clients.site import TTL_S, Site, answering
from tests.support.pages import block_with, replaced

pytestmark = [pytest.mark.clients, pytest.mark.heavy]

# The ttl of the load balancer's cache.
POLLING_S = 1.0
DISCOVERY = "--spring.cloud.consul.discovery"


def has_started(program: Program) -> bool:
    program.assert_running()
    return b"Started Shop" in program.log.read_bytes()


@pytest.mark.realtime
def test_spring_registers_and_calls_the_listed_instances(site: Site) -> None:
    folder = installed("spring")
    token = site.start(Permission.REGISTER, Permission.DISCOVER)
    host, _, port = site.address.partition(":")
    ours = {"localhost": host, "8100": port, "TOKEN": token}
    shown = block_with("yaml", "acl-token", "docs/guides/spring.md")
    (site.folder / "application.yaml").write_text(replaced(shown, ours))

    def start(port: int, *options: str) -> Program:
        return site.run(
            *spring_command(folder, "example.Shop", site.folder, {}),
            f"--server.port={port}",
            f"{DISCOVERY}.ip-address={LOOPBACK}",
            *options,
        )

    def set_status(status: str) -> None:
        reply = ask(
            f"http://{LOOPBACK}:{checked}",
            "/actuator/serviceregistry",
            method="POST",
            body={"status": status},
            headers={"Content-Type": "application/json"},
        )
        assert reply.status < 300, reply.body

    # One passes a TTL check; the other has Spring's default, an HTTP check.
    beating, checked = site.ports.take(), site.ports.take()
    first = start(beating)
    second = start(
        checked,
        f"{DISCOVERY}.heartbeat.enabled=false",
        f"{DISCOVERY}.health-check-interval=1s",
        "--management.endpoints.web.exposure.include=health,serviceregistry",
    )
    wait_until(
        lambda: has_started(first) and has_started(second),
        "Spring",
        deadline_s=SPRING_START_S,
    )
    uses, both = answering(beating, "/call"), {beating, checked}
    site.expect(uses, both)
    site.expect_failure_is_noticed(uses, both, polling_s=POLLING_S)
    site.assert_fast("/v1/health/service/")
    site.assert_fast("/v1/agent/check/pass/")

    set_status("OUT_OF_SERVICE")  # Consul's maintenance
    site.expect(uses, {beating})
    set_status("UP")
    site.expect(uses, both)

    site.kill_leader()
    site.expect_no_change(uses, both, TTL_S + 1)
    site.expect_failure_is_noticed(uses, both, polling_s=POLLING_S)

    second.process.terminate()
    site.expect(uses, {beating})
    site.expect_deregistered(checked)
