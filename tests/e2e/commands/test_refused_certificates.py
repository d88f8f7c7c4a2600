"""Keys and certificates that other replicas refuse, as `registry doctor` tells of them.

The files of real replicas are replaced as operators and cert-manager do it. Links that
are up hide such a mistake until the next restart.
"""

import shutil
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner
from cryptography.x509.oid import ExtendedKeyUsageOID

from bench.launchers.certificates import DAY, Authority
from bench.launchers.cluster import ProcessCluster, process_cluster
from bench.launchers.http import ask
from bench.launchers.waiting import wait_until
from cluster.transport.keys import generate_key
from cluster.transport.settings import Tls
from registry.commands.root import root
from registry.config.settings import ADMIN_SOCKET
from tests.programs.chaos.beds.shim import Control, Shim, compile_shim
from tests.support.processes.doctor import problems

pytestmark = [pytest.mark.e2e, pytest.mark.before_release]

IN_FORCE = "Changed Raft key or certificate is in force"
# Longer than the doctor warns before the end.
LIFE = 30 * DAY


def doctor(cluster: ProcessCluster) -> dict[str, str]:
    """Return the problems that the doctor finds, by code."""
    url = cluster.urls[0]
    said = CliRunner().invoke(root, ["doctor", "--url", url, "--output", "json"])
    return problems(said.stdout)


def wait_found(cluster: ProcessCluster, code: str, *words: str) -> None:
    """Wait until this is all that the doctor finds, with these words."""

    def is_found() -> bool:
        found = doctor(cluster)
        return [*found] == [code] and all(word in found[code] for word in words)

    wait_until(is_found, f"{code}: {words}; last {doctor(cluster)}")


def wait_well(cluster: ProcessCluster) -> None:
    """Wait until the doctor finds no problem."""
    wait_until(lambda: not doctor(cluster), "no problem")


class Machines:
    """The files of each replica, in a folder of its own, and an authority."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.authority = Authority(folder, left=2 * LIFE)
        self.files: dict[str, Tls] = {}

    def settings(self, node_id: str) -> Mapping[str, str]:
        """Make the files of a replica; return the settings that name them."""
        own = self.folder / f"files-{node_id}"
        own.mkdir()
        tls = self.files[node_id] = Tls(
            own / "tls.crt", own / "tls.key", own / "ca.crt"
        )
        self.put(node_id, self.issue(node_id), with_authority=True)
        return {
            "SERVICE_REGISTRY_RAFT_TLS_CERT_FILE": str(tls.cert_file),
            "SERVICE_REGISTRY_RAFT_TLS_KEY_FILE": str(tls.key_file),
            "SERVICE_REGISTRY_RAFT_TLS_CA_FILE": str(tls.ca_file),
        }

    def issue(self, node_id: str, by: Authority | None = None, **how: Any) -> Tls:
        """Make a certificate for a replica, but put it nowhere."""
        options: dict[str, Any] = {"dns": (node_id,), "left": LIFE} | how
        return (by or self.authority).issue("made", **options)

    def put(self, node_id: str, new: Tls, *, with_authority: bool = False) -> None:
        """Replace a replica's certificate and key, and its CA file if asked."""
        old = self.files[node_id]
        shutil.copy(new.cert_file, old.cert_file)
        shutil.copy(new.key_file, old.key_file)
        if with_authority:
            shutil.copy(new.ca_file, old.ca_file)


@pytest.fixture
def machines(tmp_path: Path) -> Machines:
    """Return the files of the replicas in ``cluster``."""
    return Machines(tmp_path)


@pytest.fixture
def cluster(machines: Machines, tmp_path: Path) -> Iterator[ProcessCluster]:
    """Run three replicas with certificates."""
    with process_cluster(tmp_path, settings=machines.settings) as running:
        yield running


def restart(cluster: ProcessCluster, *ids: str) -> None:
    """Kill and start replicas, one after the other."""
    for node_id in ids:
        cluster[node_id].kill()
        cluster[node_id].start()
        cluster.wait_ready()


@pytest.mark.parametrize("with_authority", [False, True])
def test_certificates_of_an_unknown_authority_do_not_cost_the_quorum(
    cluster: ProcessCluster, machines: Machines, with_authority: bool
) -> None:
    foreign = Authority(machines.folder, "foreign", left=2 * LIFE)
    wait_well(cluster)
    new = machines.issue("a", foreign)
    machines.put("a", new, with_authority=with_authority)

    wait_found(
        cluster, "raft_files_invalid", "a: its Raft key or cert", "its authority is not"
    )
    assert "raft_files_invalid" in str(ask(cluster["a"].url, "/health")["degraded"])
    assert not cluster["a"].logged(IN_FORCE)
    # Both dial the one with the wrong files again.
    restart(cluster, "b", "c")
    machines.put("a", machines.issue("a"), with_authority=True)
    wait_until(lambda: bool(cluster["a"].logged(IN_FORCE)), IN_FORCE)
    wait_well(cluster)
    restart(cluster, "a")


def test_cert_manager_renews_certificates_and_authority_pod_by_pod(
    cluster: ProcessCluster, machines: Machines
) -> None:
    new = Authority(machines.folder, "renewed", left=2 * LIFE)
    for node_id in "abc":
        machines.put(node_id, machines.issue(node_id, new), with_authority=True)
        if node_id != "c":
            wait_until(lambda: bool(doctor(cluster)), "a certificate that is refused")

    wait_until(lambda: all(one.logged(IN_FORCE) for one in cluster), IN_FORCE)
    wait_well(cluster)
    restart(cluster, "a", "b", "c")


SERVER_ONLY = (ExtendedKeyUsageOID.SERVER_AUTH,)


@pytest.mark.parametrize(
    ("flaw", "code", "reason"),
    [
        ({"left": -DAY / 2}, "raft_certificate_ends", "it expires on"),
        ({"since": -DAY / 2}, "raft_certificate_refused", "not valid yet"),
        ({"usage": SERVER_ONLY}, "raft_certificate_refused", "both server and client"),
        ({}, "raft_certificate_refused", "its authority is not"),
    ],
    ids=["expired", "too early", "purpose", "authority"],
)
def test_replica_that_starts_with_a_refused_certificate_is_named(
    cluster: ProcessCluster,
    machines: Machines,
    flaw: dict[str, object],
    code: str,
    reason: str,
) -> None:
    foreign = None if flaw else Authority(machines.folder, "foreign", left=2 * LIFE)
    cluster["c"].kill()
    machines.put("c", machines.issue("c", foreign, **flaw))
    cluster["c"].start()

    def is_named() -> bool:
        found = doctor(cluster)
        told = found.get(code, "")
        # Nothing blames the network or the list of peers, or advises to wait.
        wrong = {"no_link", "replica_down", "not_authenticated", "not_caught_up"}
        is_right = wrong.isdisjoint(found)
        return is_right and told.startswith("c: ") and reason in told

    wait_until(is_named, f"{code}: {reason}")
    machines.put("c", machines.issue("c"))
    cluster.wait_ready()
    wait_well(cluster)


def test_other_side_names_the_certificate_that_it_refuses(
    cluster: ProcessCluster, machines: Machines
) -> None:
    """``c`` finds nothing wrong with its own: its CA file has the same authority."""
    foreign = Authority(machines.folder, "foreign", left=2 * LIFE)
    cluster["c"].kill()
    machines.put("c", machines.issue("c", foreign))
    with machines.files["c"].ca_file.open("ab") as file:
        file.write(foreign.ca_file.read_bytes())
    cluster["c"].start()

    wait_until(
        lambda: (
            "c: its certificate for the other replicas is refused by a, b"
            in doctor(cluster).get("certificate_refused", "")
        ),
        "the refused certificate",
    )
    assert "no_link" not in doctor(cluster)


def test_wrong_clock_of_one_machine_is_named(
    cluster: ProcessCluster, tmp_path: Path
) -> None:
    """For ``c`` all certificates have expired."""
    library = compile_shim(tmp_path)
    if library is None:
        pytest.skip("no C compiler")
    c = cluster["c"]
    c.kill()
    (tmp_path / "c" / ADMIN_SOCKET).unlink(missing_ok=True)
    shim = Shim(library, tmp_path / "c")
    shim.control = Control(clock_s=2 * LIFE.total_seconds())
    # A copy of this process would not load the library.
    c.is_forked, c.settings = False, c.settings | shim.environment
    c.start()

    def is_named() -> bool:
        found = doctor(cluster)
        told = found.get("refuses_certificates", "")
        return (
            told.startswith("c refuses") and "clock" in told and "no_link" not in found
        )

    wait_until(is_named, "the replica with the wrong clock")
    assert "clock_skew" in doctor(cluster)
    shim.control = Control()
    cluster.wait_ready()
    wait_until(lambda: "refuses_certificates" not in doctor(cluster), "a right clock")


def exposed(file: Path) -> None:
    file.chmod(0o644)


def emptied(file: Path) -> None:
    file.write_text("")


def made_a_directory(file: Path) -> None:
    file.unlink()
    file.mkdir()


def removed(file: Path) -> None:
    file.unlink()


def changed_here_alone(file: Path) -> None:
    file.write_text(generate_key())


def replaced_by_junk(file: Path) -> None:
    file.write_text("srk1:half")


def test_broken_key_file_is_reported_until_it_is_mended(tmp_path: Path) -> None:
    key = generate_key()

    def settings(node_id: str) -> Mapping[str, str]:
        file = tmp_path / f"{node_id}.key"
        write(file)
        return {"SERVICE_REGISTRY_RAFT_KEY_FILE": str(file)}

    def write(file: Path) -> None:
        new = replace_file(file)
        new.write_text(key)
        new.replace(file)

    breaks: tuple[Callable[[Path], None], ...] = (
        exposed, emptied, made_a_directory, removed, changed_here_alone,
        replaced_by_junk,
    )  # fmt: skip
    with process_cluster(tmp_path, settings=settings) as cluster:
        wait_well(cluster)
        file = tmp_path / "a.key"
        for broken in breaks:
            broken(file)
            health = ask(cluster["a"].url, "/health")
            assert "raft_files" in str(health["degraded"]), broken
            wait_found(cluster, "raft_files_invalid", "a: ")
            if file.is_dir():
                file.rmdir()
            # One broken file after the other is no success.
            emptied(file)
            wait_found(cluster, "raft_files_invalid", "a: ")
            write(file)
            wait_well(cluster)
        restart(cluster, "a")


def replace_file(file: Path) -> Path:
    """Return a new, private file beside this one."""
    new = file.with_suffix(".new")
    new.touch(0o600)
    return new
