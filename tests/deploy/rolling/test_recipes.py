"""The recipes for systemd and Compose, beside a replica with tokens and TLS."""

import re
import shlex

import pytest

from bench.launchers.waiting import wait_until
from tests.deploy.booting import CREDENTIALS, booted
from tests.deploy.rolling.traffic import IMAGE, PAGE, WAIT_S, build, posting, shop
from tests.support.pages import Shell, block_with, replaced, steps

pytestmark = [pytest.mark.docker, pytest.mark.before_release]

LOGIN = (
    "SERVICE_REGISTRY_URL=https://host1:8100",
    "SERVICE_REGISTRY_TOKEN_FILE=/etc/shop/shop.token",
    "SERVICE_REGISTRY_CA_FILE=/etc/shop/ca.pem",
)
IMPATIENT = {"timeout 60": "timeout 10"}
TIMED_OUT = 124


@pytest.fixture
def machine():
    with booted() as one:
        one.run(f"cp -a {CREDENTIALS} /etc/shop; chmod a+rX /etc/shop{{,/ca.pem}}")
        yield one


def inside(machine):
    return "docker", "exec", "--interactive", machine.container.name, "env", *LOGIN


def listed(machine):
    return machine.run("registry services shop --output json").count('"service_id"')


def test_no_post_fails_under_systemd(machine, tmp_path, tell):
    def install(version):
        machine.run(f"install -D <(echo {shlex.quote(shop(version))}) /opt/shop/shop")

    (unit,) = steps("systemd", PAGE, "ini")
    start, deploy = steps("systemd", PAGE)
    install("1")
    machine.run(f"""
        mount --make-shared /run  # as on a real machine; credentials need it
        ln -s /opt/venv /opt/registry
        echo {shlex.quote(unit)} > /etc/systemd/system/shop@.service
        {start}
    """)
    wait_until(lambda: listed(machine) == 2, "both instances", deadline_s=WAIT_S)

    with posting(inside(machine), tmp_path) as results:
        install("broken")
        code, said = machine.tried(f"sh -c {shlex.quote(replaced(deploy, IMPATIENT))}")
        assert (code, listed(machine)) == (TIMED_OUT, 1), said
        install("2")
        machine.run(f"sh -c {shlex.quote(deploy)}")
        assert listed(machine) == 2, machine.run("registry why shop")

    tell(f"POSTs by their result: {dict(results)}")
    assert results.keys() == {"1", "2"}, results


@pytest.fixture
def project(machine, tmp_path):
    """A shell in the folder of the page's compose file."""
    dockerfile = block_with("dockerfile", "ENTRYPOINT", "docs/guides/languages.md")
    (entrypoint,) = re.findall("ENTRYPOINT.*", dockerfile)
    for version in ("1", "broken", "2"):
        build(IMAGE, version, f'{entrypoint}\nCMD ["--", "/shop"]')
    name = machine.container.name
    ours = {"YOUR.REGISTRY/shop": IMAGE, "service-registry_clients": name}
    (services,) = steps("Compose", PAGE, "yaml")
    (tmp_path / "compose.yaml").write_text(f"name: {name}\n{replaced(services, ours)}")
    for file in ("ca.pem", "shop.token"):
        (tmp_path / file).write_text(machine.run(f"cat /etc/shop/{file}"))
    # With the machine's labels, the network is removed together with the machine.
    labels = [f"--label={key}={text}" for key, text in machine.container.labels.items()]
    shell = Shell(tmp_path, run_s=2 * WAIT_S)
    shell.run(f"""
        docker network create --internal {shlex.join(labels)} {name}
        docker network connect --alias=host{{1,2,3}} {name} {name}
    """)
    yield shell
    shell.run("VERSION=2 docker compose down --volumes")


def test_no_post_fails_under_compose(machine, project, tmp_path, tell):
    (deploy,) = steps("Compose", PAGE)
    (tmp_path / "deploy.sh").write_text(deploy)
    (tmp_path / "impatient.sh").write_text(replaced(deploy, IMPATIENT))
    project.run("VERSION=1 sh deploy.sh")

    with posting(inside(machine), tmp_path) as results:
        code = project.run("VERSION=broken sh impatient.sh >&2 || echo $?")
        assert (int(code), listed(machine)) == (TIMED_OUT, 1)
        project.run("echo VERSION=2 > .env && sh deploy.sh && docker compose ps")
        assert listed(machine) == 2, machine.run("registry why shop")

    tell(f"POSTs by their result: {dict(results)}")
    assert results.keys() == {"1", "2"}, results
