"""The commands of the manual that set up a cluster and prepare it for production."""

import re
import ssl
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from bench.launchers.http import try_ask
from bench.launchers.ports import LOOPBACK, ReservedPorts
from bench.launchers.waiting import wait_until
from registry.client import Refused, Registry
from tests.docs.manual import PAGES
from tests.support.pages import Shell, block_with, replaced, steps
from tests.support.strict_tls import strictly_trusting

pytestmark = [pytest.mark.e2e, pytest.mark.before_release]

DEPLOYMENT, SECURITY = "docs/operations/deployment.md", "docs/operations/security.md"
CHECKLIST = "docs/getting-started/before-production.md"
READY_S = 60.0
# The tokens of single sign-on name it. Nobody signs in here, so it need not respond.
ISSUER = """
[[issuer]]
name = "company"
url = "https://127.0.0.1:1"
client_id = "registry"
"""


@pytest.fixture
def shell(tmp_path: Path) -> Shell:
    folder = tmp_path / "shell"
    folder.mkdir()
    return Shell(folder)


def test_three_machines_found_a_cluster_with_a_key(
    tmp_path: Path, shell: Shell
) -> None:
    shell.run(block_with("bash", "registry keygen", DEPLOYMENT))
    ports = ReservedPorts()
    raft = {node_id: ports.take() for node_id in "abc"}
    http = {node_id: ports.take() for node_id in "abc"}
    script = block_with("bash", "export SERVICE_REGISTRY_NODE_ID=a", DEPLOYMENT)
    running = []
    try:
        for node_id in "abc":
            own = replaced(
                script,
                {
                    "NODE_ID=a ": f"NODE_ID={node_id} ",
                    "host1:8101": f"{LOOPBACK}:{raft['a']}",
                    "host2:8101": f"{LOOPBACK}:{raft['b']}",
                    "host3:8101": f"{LOOPBACK}:{raft['c']}",
                    "/var/lib/service-registry": str(tmp_path / node_id),
                    "\nregistry serve": "\nexec registry serve",
                },
            )
            log = tmp_path / f"{node_id}.log"
            bind = f"{LOOPBACK}:{http[node_id]}"
            running.append(shell.begin(own, log, SERVICE_REGISTRY_BIND=bind))
        for port in http.values():
            wait_until(
                lambda port=port: is_ready(f"http://{LOOPBACK}:{port}"),  # type: ignore[misc]
                "a ready replica",
                deadline_s=READY_S,
            )
    finally:
        for process in running:
            process.terminate()
        codes = [process.wait(timeout=60) for process in running]
        ports.close()

    assert codes == [0, 0, 0]


def test_new_cluster_with_tokens_and_certificates(tmp_path: Path, shell: Shell) -> None:
    """Three replicas with tokens, https and certificates between them, as shown."""
    shell.run(*steps("Set up tokens and certificates", SECURITY))
    trust = strictly_trusting(shell.folder / "ca.pem")
    ports = ReservedPorts()
    raft = {node_id: ports.take() for node_id in "abc"}
    http = {node_id: ports.take() for node_id in "abc"}
    peers = ",".join(f"{k}={LOOPBACK}:{port}" for k, port in raft.items())
    (script,) = steps("Without systemd", SECURITY)
    urls = [f"https://localhost:{port}" for port in http.values()]
    running = []
    try:
        for node_id in "abc":
            own = script.replace("=a.", f"={node_id}.") + "exec registry serve"
            running.append(
                shell.begin(
                    own,
                    tmp_path / f"{node_id}.log",
                    SERVICE_REGISTRY_NODE_ID=node_id,
                    SERVICE_REGISTRY_PEERS=peers,
                    SERVICE_REGISTRY_BIND=f"{LOOPBACK}:{http[node_id]}",
                    SERVICE_REGISTRY_ADVERTISE=f"https://localhost:{http[node_id]}",
                    SERVICE_REGISTRY_DATA_DIR=str(tmp_path / node_id),
                )
            )
        for url in urls:
            wait_until(
                lambda url=url: status_of(f"{url}/ready", trust) == 200,  # type: ignore[misc]
                "a ready replica",
                deadline_s=READY_S,
            )
        (operator,) = steps("Use the secured cluster", SECURITY)
        create, service = steps("Give a team a token", SECURITY)
        hosts = {f"https://host{n}:8100": url for n, url in enumerate(urls, start=1)}
        operator = replaced(operator, hosts)
        assert '"members":' in shell.run(operator + create + service)
        listing = block_with("bash", "registry token list", "docs/reference/tokens.md")
        assert "web-*" in shell.run(operator + listing)
        as_shop = {"cat ops.token": "cat shop.token", "/cluster": "/services/shop"}
        assert '"host":"10.0.0.9"' in shell.run(replaced(operator, as_shop))
        assert status_of(f"{urls[1]}/services/shop", trust) == 401
        beside = {"SERVICE_REGISTRY_DATA_DIR": str(tmp_path / "a")}
        assert "shop: 1 of 1 healthy" in shell.run("registry why shop", **beside)
        beside["SERVICE_REGISTRY_TLS_CERT_FILE"] = "a.pem"
        alone = shell.run("registry doctor || true", **beside)
        assert "b, c: not asked, as we have no token that they know" in alone
        with_token = (
            "SERVICE_REGISTRY_TOKEN_FILE=/dev/stdin registry doctor < ops.token"
        )
        whole = shell.run(f"{with_token} || true", **beside)
        assert "3 of 3 replicas answer" in whole
        assert "not asked" not in whole
        saved = shell.run(
            f"registry snapshot save catalog --url {urls[2]} 2>&1",
            SERVICE_REGISTRY_TOKEN_FILE="backup.token",
            SERVICE_REGISTRY_CA_FILE="ca.pem",
        )
        assert saved.startswith("saved catalog")
        token = (shell.folder / "shop.token").read_text().strip()
        with Registry(urls, token=token, tls=trust) as registry:
            with registry.registered("shop", port=9001, drain_s=0):
                assert {i.port for i in registry.discover("shop")} == {9000, 9001}
            with pytest.raises(Refused, match="register"):
                registry.register("billing", "10.0.0.9", 9000)
    finally:
        for process in running:
            process.terminate()
        codes = [process.wait(timeout=60) for process in running]
        ports.close()

    assert codes == [0, 0, 0]


@pytest.fixture
def as_operator(shell: Shell) -> Iterator[dict[str, str]]:
    """The operator's settings for one replica with tokens."""
    shell.run(*steps("Set up tokens and certificates", SECURITY))
    with (shell.folder / "tokens.toml").open("a") as tokens:
        tokens.write(ISSUER)
    ops = (shell.folder / "ops.token").read_text().strip()
    secured = (
        "SERVICE_REGISTRY_DATA_DIR=data SERVICE_REGISTRY_TOKENS_FILE=tokens.toml"
        " SERVICE_REGISTRY_BIND=127.0.0.1:8200 registry serve"
    )
    with serving(shell, secured) as url:
        yield {"SERVICE_REGISTRY_URL": url, "SERVICE_REGISTRY_TOKEN": ops}


def test_every_token_of_the_manual_can_be_created(
    shell: Shell, as_operator: dict[str, str]
) -> None:
    manual = "".join(page.read_text() for page in PAGES).replace("\\\n", "")
    shown = re.findall(r"(?m)^ *(registry token create (--name \S+).*)", manual)

    assert shown
    for create, name in shown:
        shell.run(f"{create}\nregistry token remove {name}", **as_operator)


def test_a_team_keeps_to_its_prefix_and_a_backup_is_tried(
    shell: Shell, as_operator: dict[str, str]
) -> None:
    url, ops = (
        as_operator["SERVICE_REGISTRY_URL"],
        as_operator["SERVICE_REGISTRY_TOKEN"],
    )
    shell.run(block_with("bash", "--name payments", CHECKLIST), **as_operator)
    team = (shell.folder / "payments.token").read_text().strip()
    with (
        Registry(url, token=ops) as operator,
        Registry(url, token=team) as payments,
    ):
        operator.register("shop-api", LOOPBACK, 9000)
        payments.register("payments-api", LOOPBACK, 9001)
        assert [one.port for one in payments.discover("shop-api")] == [9000]
        with pytest.raises(Refused, match="register"):
            payments.register("shop-api", LOOPBACK, 9002)
        with pytest.raises(Refused, match="discover"):
            payments.discover("shop-db")
        save = f"mkdir backups; registry snapshot save backups --url {url}"
        shell.run(save, SERVICE_REGISTRY_TOKEN=ops)

    trial = block_with("bash", "snapshot restore", CHECKLIST)
    with serving(
        shell, replaced(trial, {"/var/backups/service-registry": "backups"})
    ) as url:
        assert "payments-api" in shell.run(f"registry services --url {url}")


@contextmanager
def serving(shell: Shell, script: str) -> Iterator[str]:
    """Run a script whose last command is a replica at port 8200; yield its URL."""
    ports = ReservedPorts()
    address = f"{LOOPBACK}:{ports.take()}"
    words = {"127.0.0.1:8200": address, "registry serve": "exec registry serve"}
    process = shell.begin(replaced(script, words), shell.folder / "replica.log")
    url = f"http://{address}"
    try:
        wait_until(lambda: is_ready(url), "a ready replica", deadline_s=READY_S)
        yield url
    finally:
        process.terminate()
        process.wait(timeout=60)
        ports.close()


def status_of(url: str, trust: ssl.SSLContext) -> int:
    """Return the status of an answer over TLS; 0: there is none."""
    try:
        with urllib.request.urlopen(url, timeout=2.0, context=trust) as answer:
            return int(answer.status)
    except urllib.error.HTTPError as error:
        with error:
            return error.code
    except OSError:
        return 0


def is_ready(url: str) -> bool:
    """Tell if the replica says so."""
    reply = try_ask(url, "/ready")
    return reply is not None and reply.status == 200
