"""The commands of security.md and certificates.md that change a cluster in use.

test_setting_up.py runs those that set up a new one.
"""

import shutil
import ssl
from collections.abc import Mapping
from itertools import product
from pathlib import Path

import pytest

from bench.launchers.certificates import DAY, Authority
from bench.launchers.cluster import ProcessCluster, process_cluster
from bench.launchers.http import metric
from bench.launchers.waiting import wait_until
from registry.client import Refused, Registry, RegistryError
from registry.client.authorities import CA_SETTING
from registry.client.credentials import FILE_SETTING
from registry.commands.asking.all_replicas import cluster_state
from registry.commands.diagnose.doctor.command import findings_of
from tests.integration.registry.commands.own_replica import run
from tests.support.machine import prometheus
from tests.support.machine.systemd import Machines, addresses, by_machine
from tests.support.pages import TOP, Shell, block_with, replaced, sections, steps
from tests.support.processes.background import Background
from tests.support.processes.in_use import in_use
from tests.support.strict_tls import strict_by_default

pytestmark = [pytest.mark.e2e, pytest.mark.before_release]

PAGE, CERTIFICATES = "docs/operations/security.md", "docs/operations/certificates.md"
ENDS = "raft_certificate_ends"
IN_FORCE = "Changed Raft key or certificate is in force"
KEY_IS_GONE = "The Raft key file is gone: new connections need a certificate"
READ_AGAIN = "Files read again"
REJECTED = "registry_raft_links_rejected_total"
# More of them in 10 minutes raise the alert RegistryStrangersAtRaftPort.
QUIET_REJECTIONS = 10
WITHOUT_KEY_USAGE = (
    "openssl req -x509 -newkey rsa:2048 -nodes -days 3650 -subj /CN=registry-ca"
    " -keyout ca.key -out ca.pem -addext basicConstraints=critical,CA:TRUE"
)


class Caller(Background):
    """Another service, which keeps looking for the shop."""

    def __init__(self, registry: Registry) -> None:
        super().__init__("caller")
        self.found = 0
        self.problems: list[str] = []
        self._registry = registry

    def run(self) -> None:
        while not self.is_over:
            try:
                ports = [one.port for one in self._registry.discover("shop")]
            except RegistryError as error:
                self.problems.append(str(error))
            else:
                self.found += 1
                if 9001 not in ports:
                    self.problems.append(f"only {ports}")
            self.pause(0.05)


def test_running_cluster_gets_tokens_without_downtime(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The service stays listed, and clients without a token are out at the end."""
    with (
        process_cluster(tmp_path, with_key=True, start=False) as cluster,
        Machines(tmp_path / "m", by_machine(cluster), addresses(cluster)) as made,
    ):
        cluster.start()
        made.run(block_with("bash", "--name ops", PAGE))
        add, give, close = steps("Secure a running cluster", PAGE)
        replace_in_file, copy = steps("Change the file of tokens", PAGE)
        (move,) = steps("Move tokens from the file into the cluster", PAGE)
        (operator,) = steps("Use the secured cluster", PAGE)
        made.run(add)
        token = tmp_path / "token"
        shutil.copy(made.folder / "shop.token", token)
        monkeypatch.setenv(FILE_SETTING, str(token))
        trust = ssl.create_default_context(cafile=str(made.folder / "ca.pem"))
        urls = [replica.url.replace("http:", "https:") for replica in cluster]
        register = "registry register shop 10.0.0.9 9000"
        with (
            Registry([*urls, *cluster.urls], tls=trust) as registry,
            registry.registered("shop", port=9001, ttl_s=6, drain_s=0),
            Caller(registry) as caller,
        ):
            made.run(f"{give}\n{register}")
            made.run(close)
            made.run(f"{give}\n{register}")
            made.run(operator + move + copy)
            wait_read(cluster, 1)
            made.run(operator + steps("Replace a token", PAGE)[0])
            made.run(f"{give}\n{register}")  # The old secret still works.
            (made.folder / "new.token").replace(token)
            found = caller.found
            wait_until(lambda: caller.found > found + 5, "calls with the new token")

        assert caller.problems == []
        wait_scraped(made.folder, urls)
        files = token, made.folder / "shop.token", made.folder / "backup.token"
        stolen = [file.read_text().strip() for file in files]
        revoke, audit = steps("Revoke a leaked token", PAGE)
        assert "/register" in made.run(operator + revoke + audit)
        made.run(replace_in_file + copy)
        wait_read(cluster, 2)
        for url, secret in product(urls, stolen):
            with (
                Registry(url, token=secret, tls=trust) as thief,
                pytest.raises(Refused, match="removed"),
            ):
                thief.discover("shop")
        made.run(f"mv new.token shop.token\n{give}\n{register}")
        made.run(f"{operator}registry snapshot save saved --token-file backup.token")
        monkeypatch.delenv(FILE_SETTING)
        with (
            Registry(urls, tls=trust) as stranger,
            pytest.raises(Refused, match="token"),
        ):
            stranger.discover("shop")


def test_the_raft_key_is_rotated_and_then_replaced_by_certificates(
    tmp_path: Path,
) -> None:
    with (
        process_cluster(tmp_path, with_key=True, start=False) as cluster,
        Machines(tmp_path / "m", by_machine(cluster), addresses(cluster)) as made,
    ):
        cluster.start()
        lives = [replica.pid for replica in cluster]
        (rotate,) = steps("Rotate the Raft key", CERTIFICATES)
        with in_use(cluster):
            made.run(rotate)
            assert [replica.pid for replica in cluster] == lives
            cluster["c"].kill()
            cluster["c"].start()
            cluster.wait_ready()

        # Once another replica has accepted it.
        wait_until(
            lambda: all(cluster[node_id].logged(IN_FORCE) for node_id in "ab"),
            "the new key to be in force",
        )
        assert (made.folder / "host1/etc/raft.key").read_text().startswith("srk1:")
        made.run(block_with("bash", "--name ops", PAGE))
        add, delete = steps("From the shared key to certificates", CERTIFICATES)
        with in_use(cluster):
            made.run(add)
            cluster.wait_ready()
            assert accepted(cluster) == [["certificate", "key"]] * 3
            wait_until(
                lambda: advised(cluster) == ["raft_key_left"],
                "the advice to delete the key",
            )
            assert all(metric(one.url, REJECTED) < QUIET_REJECTIONS for one in cluster)
            made.run("ssh host3 mv /etc/service-registry/raft.crt lost.crt")
            wait_until(
                lambda: advised(cluster) == ["raft_files_invalid"],
                "the advice to correct the files",
            )
            made.run("ssh host3 mv lost.crt /etc/service-registry/raft.crt")
            wait_until(
                lambda: advised(cluster) == ["raft_key_left"],
                "the files to be used again",
            )
            made.run(delete)
            assert accepted(cluster) == [["certificate"]] * 3
            assert advised(cluster) == []
            wait_until(
                lambda: all(replica.logged(KEY_IS_GONE) for replica in cluster),
                "the log to say that the key is gone",
            )
            cluster["b"].kill()
            cluster["b"].start()
            cluster.wait_ready()


def test_certificates_and_their_authority_are_renewed(tmp_path: Path) -> None:
    """Nothing restarts, and a replica with a new certificate is let in."""
    old = Authority(tmp_path, "ca")

    def settings(node_id: str) -> Mapping[str, str]:
        tls = old.issue(node_id, dns=(node_id,), left=DAY / 24)
        return {
            "SERVICE_REGISTRY_RAFT_TLS_CERT_FILE": str(tls.cert_file),
            "SERVICE_REGISTRY_RAFT_TLS_KEY_FILE": str(tls.key_file),
            "SERVICE_REGISTRY_RAFT_TLS_CA_FILE": str(tls.ca_file),
        }

    with (
        process_cluster(tmp_path, settings=settings, start=False) as cluster,
        Machines(tmp_path / "m", by_machine(cluster), addresses(cluster)) as made,
    ):
        cluster.start()
        assert degraded(cluster) == [[ENDS]] * 3
        assert metric(cluster["a"].url, "registry_certificate_ends_soon") == 1
        shutil.copy(old.ca_file, made.folder)
        shutil.copy(old.write_key(), made.folder)
        for node_id in "abc":
            shutil.copy(tmp_path / f"{node_id}.crt", made.folder / f"{node_id}.pem")
        sign, install = steps("Renew the certificates", PAGE)
        trust_both, trust_new = steps("Change the authority", CERTIFICATES)
        with in_use(cluster):
            for step in (sign, install, trust_both, sign, install):
                made.run(step)
            both = (made.folder / "ca.pem").read_text()
            wait_until(
                lambda: degraded(cluster) == [[]] * 3,
                "the new certificates",
                deadline_s=30.0,
            )
            made.run(trust_new)
            cluster["c"].kill()
            cluster["c"].start()
            cluster.wait_ready()

        assert all(cluster[one].logged(IN_FORCE) for one in "ab")
        assert degraded(cluster) == [[]] * 3
        newest = (made.folder / "host3/etc/ca.pem").read_text()
        assert both == newest + old.ca_file.read_text()
        made.run(*steps("Add a replica or a name", CERTIFICATES))
        made.run("openssl verify -x509_strict -CAfile host3/etc/ca.pem a.pem d.pem")


def test_authority_without_key_usage_works_and_is_signed_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The released manual made such an authority, and Python 3.13 refuses it."""
    shell, ca_file = Shell(tmp_path), tmp_path / "ca.pem"
    shell.run(f"{WITHOUT_KEY_USAGE}\nregistry certificate create a=host1")
    strict_by_default(monkeypatch)
    settings = {
        "SERVICE_REGISTRY_TLS_CERT_FILE": str(tmp_path / "a.pem"),
        "SERVICE_REGISTRY_TLS_KEY_FILE": str(tmp_path / "a.key"),
        CA_SETTING: str(ca_file),
    }
    with process_cluster(
        tmp_path, size=1, settings=lambda _: settings, start=False
    ) as cluster:
        (replica,) = cluster
        replica.start()
        url = replica.url.replace("http://127.0.0.1", "https://localhost")
        named = {CA_SETTING: str(ca_file)}
        wait_until(lambda: run(url, "services", **named).exit_code == 0, "an answer")
        with monkeypatch.context() as changed:
            changed.setenv(CA_SETTING, str(ca_file))
            with Registry(url) as registry:
                registry.register("shop", "10.0.0.9", 9000)
        assert "shop" in run(url, "services", SSL_CERT_FILE=str(ca_file)).output
        strict_client = "openssl verify -x509_strict -CAfile ca.pem a.pem 2>&1"
        assert "key usage" in shell.run(f"{strict_client} || true")

        shell.run("mkdir other && (cd other && registry certificate create b=host2)")
        shell.run("cat other/ca.pem >> ca.pem")

        shell.run(*steps("An authority without key usage", PAGE))

        shell.run("openssl verify -CAfile ca.pem other/b.pem")
        shell.run(strict_client)
        assert "shop" in run(url, "services", **named).output
        assert CA_SETTING not in replica.log.read_text()


@pytest.mark.parametrize("page", [PAGE, CERTIFICATES])
def test_every_section_with_commands_is_run(page: str) -> None:
    """A new section needs a test here, or in test_setting_up.py."""
    here = Path(__file__)
    tests = here.read_text() + here.with_name("test_setting_up.py").read_text()
    shown = {title for title, blocks in sections(page).items() if blocks}

    assert {title for title in shown if title not in tests} == set()


def degraded(cluster: ProcessCluster) -> list[object]:
    """Return what each replica says is wrong with it."""
    return [one.state()["degraded"] for one in cluster]


def accepted(cluster: ProcessCluster) -> list[object]:
    """Return by what each replica lets the others in."""
    return [replica.told("raft_security") for replica in cluster]


def advised(cluster: ProcessCluster) -> list[str]:
    """Return what the doctor finds about the key between the replicas."""
    findings = findings_of(cluster_state([cluster["a"].url]))
    return [found.code for found in findings if found.code.startswith("raft_")]


def wait_scraped(folder: Path, urls: list[str]) -> None:
    """Wait for Prometheus to get in, with the lines that its configuration shows."""
    files = TOP / "deploy" / "prometheus"
    text = (files / "prometheus.yaml").read_text()
    _, _, shown = text.partition("If the cluster uses tokens")
    told = [line[4:] for line in shown.splitlines() if line.startswith("#   ")]
    first, second = (
        "".join(f"{by}{one}\n" for one in told) for by in ("    ", "        ")
    )
    at = [url.removeprefix("https://") for url in urls]
    words = {
        "  - job_name: service-registry\n": f"  - job_name: service-registry\n{first}",
        "a:8100, b:8100, c:8100": ", ".join(at),
        "http://registry:8100/sd/prometheus\n": f"{urls[0]}/sd/prometheus\n"
        + second.replace("        scheme: https\n", ""),
        "interval: 15s": "interval: 1s",
    }
    (folder / "prometheus.yaml").write_text(replaced(text, words))
    shutil.copy(files / "alerts.yaml", folder)
    shutil.copy(folder / "ops.token", folder / "prometheus.token")
    with prometheus.running(folder / "prometheus.yaml") as found:
        replicas = 'sum(up{job="service-registry"}) == 3'
        wait_until(lambda: bool(found.query(replicas)), "the replicas' metrics")
        shop = 'up{job="registered-services", service="shop"}'
        wait_until(lambda: bool(found.query(shop)), "the services to be found")


def wait_read(cluster: ProcessCluster, times: int) -> None:
    """Wait until all replicas have read so many new token files."""
    wait_until(
        lambda: all(len(one.logged(READ_AGAIN)) >= times for one in cluster),
        "tokens that are read again",
    )
