"""The compose file of sidecar.md, beside three replicas with tokens and TLS."""

import json
import os

import pytest
import yaml

from bench.launchers.waiting import wait_until
from deploy.version import VERSION
from tests.deploy.compose import composed
from tests.deploy.sidecar import application
from tests.deploy.sidecar.application import CART, PAGE, WHOLE_LOG
from tests.programs.chaos.beds import container_engine as engine
from tests.support.pages import TOP, Shell, example, replaced, steps

pytestmark = [pytest.mark.docker, pytest.mark.before_release]

HOSTS = {"a": "host1", "b": "host2", "c": "host3"}
SECURE = steps("Set up tokens and certificates", "docs/operations/security.md")[0]
# Compose prints this even without a terminal.
ERASE_LINE = "\x1b[2K"


def _surroundings(folder, network):
    """Return what deploy/compose.yaml lacks: tokens, TLS, shop and a visitor."""
    services = {
        "shop": {"image": application.IMAGE, "networks": ["clients"]},
        "visitor": {
            "image": engine.IMAGE,
            "entrypoint": ["sleep", "infinity"],
            "init": True,
            "healthcheck": {"test": "true"},
            "networks": ["clients"],
        },
    }
    for replica, host in HOSTS.items():
        files = {
            "SERVICE_REGISTRY_TOKENS_FILE": "tokens.toml",
            "SERVICE_REGISTRY_TLS_CERT_FILE": f"{replica}.pem",
            "SERVICE_REGISTRY_TLS_KEY_FILE": f"{replica}.key",
        }
        for file in files.values():
            (folder / file).chmod(0o644)
        services[replica] = {
            "environment": {name: f"/run/{file}" for name, file in files.items()}
            | {"SERVICE_REGISTRY_ADVERTISE": f"https://{host}:8100"},
            "volumes": [f"{folder / file}:/run/{file}:ro" for file in files.values()],
            "networks": {"clients": {"aliases": [host]}},
        }
    # Internal, so that a dead replica's name cannot lead to another machine.
    clients = {"name": network, "internal": True}
    return {"services": services, "networks": {"clients": clients}}


@pytest.fixture
def projects(tmp_path):
    """The project of the registry, and that of the page."""
    application.build()
    shell = Shell(tmp_path)
    shell.run(SECURE)
    network = f"registry-{os.urandom(4).hex()}"
    names = {
        f"YOUR.REGISTRY/service-registry:{VERSION}": engine.IMAGE,
        "YOUR.REGISTRY/checkout": application.IMAGE,
        "service-registry_clients": network,
    }
    page, changes = tmp_path / "compose.yaml", tmp_path / "cluster" / "changes.yaml"
    page.write_text(replaced(example("sidecar_compose.yaml"), names))
    changes.parent.mkdir()
    changes.write_text(yaml.safe_dump(_surroundings(tmp_path, network)))
    ours, ports = TOP / "deploy" / "compose.yaml", dict.fromkeys(HOSTS, 8100)
    with composed(ours, ports, changes.parent, changes) as cluster:
        cluster.wait_healthy()
        inside = f"docker exec {cluster.container('a')} registry token"
        shell.run(replaced(steps("Compose", PAGE)[0], {"registry token": inside}))
        cluster.execute("a", "registry", "register", "shop", "shop", "8000", "--ttl=0")
        with composed(page, {}, tmp_path) as project:
            project.wait_healthy()
            yield cluster, project


def test_application_without_python_calls_through_its_sidecar(projects):
    cluster, project = projects

    def visit(url="http://checkout:8000"):
        curl = f"curl --silent --max-time 10 {url} || echo -n curl $?"
        return cluster.execute("visitor", "sh", "-c", curl)

    def ask(path):
        curl = ("curl", "--silent", "--unix-socket", "/data/admin.sock")
        return cluster.execute("a", *curl, f"http://localhost{path}")

    def listed():
        found = json.loads(ask("/services/checkout")).get("instances", ())
        return [f"{one['host']}:{one['port']}" for one in found]

    def readiness():
        curl = "curl -s -o /dev/null -w %{http_code} http://sidecar:8180/-/ready"
        return project.execute("proxy", "sh", "-c", f"{curl} || true")

    wait_until(lambda: listed() == ["checkout:8000"], "the registration")
    assert visit() == CART
    wait_until(lambda: "checkout" in ask("/services/shop/callers"), "the caller")
    assert visit("http://proxy:8180/shop/cart") == "curl 7"  # connection refused

    cluster.run("kill", *HOSTS)
    wait_until(lambda: "No replica" in project.run("logs", "proxy"), "the outage")
    assert (visit(), readiness()) == (CART, "200")

    project.run("restart", "--no-deps", "proxy")
    wait_until(lambda: readiness() == "200", "a proxy with its lists from disk")
    assert visit() == CART

    project.execute("proxy", "rm", "-r", "/data/lists")
    project.run("restart", "--no-deps", "proxy")
    wait_until(lambda: readiness() == "503", "a proxy without lists")
    with pytest.raises(AssertionError, match="proxy-1 is unhealthy"):
        project.run("up", "--detach")
    cluster.wait_healthy()
    wait_until(lambda: readiness() == "200", "the lists")
    assert visit() == CART

    wait_until(listed, "the registration after the outage")
    project.run("stop")
    assert not listed(), project.run("logs", "registration")
    log = project.run("logs", "--no-log-prefix", "checkout")
    assert log.replace(ERASE_LINE, "") == WHOLE_LOG
    assert project.run("ps", "--all", "--format={{.ExitCode}}", "proxy") == "0\n"
