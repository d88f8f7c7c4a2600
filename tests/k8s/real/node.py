"""The first process in the node's namespaces: starts the programs and watches them."""

import json
import os
import secrets
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

from bench.launchers.http import try_ask
from bench.launchers.waiting import wait_until
from registry.support.certificates.authority import issue, new_authority
from tests.k8s.real.layout import (
    API,
    API_SERVICE,
    CONTAINERD,
    NODE,
    NODE_ADDRESS,
    PAUSE_IMAGE,
    PODS,
    SERVICES,
    access_file,
    cgroups,
    started_file,
)

START_S = 120.0
LINES = 20
ETCD = "http://127.0.0.1:2379"
# The kubelet wants these values, and else writes them for the whole machine. It gets to
# see files of ours.
KERNEL = {
    "vm/overcommit_memory": "1",
    "vm/panic_on_oom": "0",
    "kernel/panic": "10",
    "kernel/panic_on_oops": "1",
}
CONTAINERD_CONFIG = """
version = 2
root = "{folder}/containerd"
state = "/run/containerd"
[grpc]
  address = "{socket}"
[plugins."io.containerd.internal.v1.opt"]
  path = "{folder}/opt"
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "{pause}"
  # So that it needs neither CAP_SYS_RESOURCE nor AppArmor.
  restrict_oom_score_adj = true
  disable_apparmor = true
  disable_hugetlb_controller = true
  [plugins."io.containerd.grpc.v1.cri".cni]
    bin_dir = "{plugins}"
    conf_dir = "{folder}/cni"
"""
# Names of replaced pods stay in the cache for 30 s, as on usual clusters.
COREDNS_CONFIG = """
cluster.local {{
  bind {address}
  errors
  kubernetes {{
    kubeconfig {access}
    ttl 30
  }}
  cache 30
}}
"""


class Node:
    """The programs of one node with its control plane."""

    def __init__(self, folder: Path, name: str) -> None:
        """``folder``: all data. ``name``: that of its cgroups."""
        self._folder = folder
        self._name = name
        self._log = folder / "log"
        self._programs: dict[int, str] = {}

    def start(self) -> None:
        """Start all programs, in the order in which they need each other."""
        self._hide_the_machine()
        self._connect()
        self._write_configs()
        folder, access = self._folder, f"--kubeconfig={access_file(self._folder)}"
        self._run("containerd", f"--config={folder}/containerd.toml")
        self._run(
            *("etcd", f"--data-dir={folder}/etcd", "--unsafe-no-fsync"),
            *(f"--listen-client-urls={ETCD}", f"--advertise-client-urls={ETCD}"),
            "--listen-peer-urls=http://127.0.0.1:2380",
        )
        self._wait("etcd", lambda: try_ask(ETCD, "/health") is not None)
        self._run(
            *("kube-apiserver", f"--etcd-servers={ETCD}", "--authorization-mode=RBAC"),
            *(f"--advertise-address={NODE_ADDRESS}", "--secure-port=6443"),
            f"--service-cluster-ip-range={SERVICES}",
            f"--token-auth-file={folder}/tokens.csv",
            f"--tls-cert-file={folder}/server.crt",
            f"--tls-private-key-file={folder}/server.key",
            "--service-account-issuer=https://kubernetes.default.svc",
            f"--service-account-key-file={folder}/server.crt",
            f"--service-account-signing-key-file={folder}/server.key",
            "--kubelet-preferred-address-types=InternalIP",
        )
        self._wait("the API server", self._is_api_ready)
        self._run(
            *("kube-controller-manager", access, "--leader-elect=false"),
            f"--root-ca-file={folder}/ca.pem",
            f"--service-account-private-key-file={folder}/server.key",
        )
        self._run("kube-scheduler", access, "--leader-elect=false")
        self._run("kube-proxy", f"--config={folder}/proxy.json")
        self._run("coredns", f"-conf={folder}/Corefile")
        self._run(sys.executable, "-m", "tests.k8s.real.provider", str(folder))
        self._wait("containerd", Path(CONTAINERD).exists)
        self._run(
            *("kubelet", access, f"--config={folder}/kubelet.json"),
            *(f"--hostname-override={NODE}", f"--node-ip={NODE_ADDRESS}"),
            *(f"--root-dir={folder}/kubelet", f"--cert-dir={folder}/kubelet/pki"),
        )
        started_file(folder).touch()

    def wait_end(self) -> str:
        """Return the last words of the first program that ends."""
        while True:
            pid, _ = os.wait()  # This also ends orphans of the programs for good.
            if program := self._programs.get(pid):
                return self._last_words(program)

    def _run(self, *command: str) -> None:
        name = Path(command[0]).name
        with (self._log / name).open("wb") as log:
            process = subprocess.Popen(command, stdout=log, stderr=log)
        self._programs[process.pid] = name

    def _wait(self, what: str, condition: Callable[[], bool]) -> None:
        def holds() -> bool:
            pid, _ = os.waitpid(-1, os.WNOHANG)
            assert pid not in self._programs, self._last_words(self._programs[pid])
            return condition()

        wait_until(holds, what, deadline_s=START_S)

    def _last_words(self, program: str) -> str:
        log = (self._log / program).read_text(errors="replace").splitlines()
        return "\n".join([f"{program} has ended:", *log[-LINES:]])

    def _is_api_ready(self) -> bool:
        access = f"--kubeconfig={access_file(self._folder)}"
        asked = subprocess.run(
            ["kubectl", access, "get", "--raw=/readyz"], capture_output=True
        )
        return asked.returncode == 0

    def _hide_the_machine(self) -> None:
        """Put something else where programs write, whatever their settings say."""
        for place in ("/run", "/var/lib/cni"):
            Path(place).mkdir(exist_ok=True)
            _do("mount", "-t", "tmpfs", "tmpfs", place)
        self._log.mkdir()
        _do("mount", "--bind", self._log, "/var/log")
        for place, value in KERNEL.items():
            file = self._folder / place.replace("/", ".")
            file.write_text(f"{value}\n")
            _do("mount", "--bind", file, f"/proc/sys/{place}")
        for folder in cgroups(self._name):
            folder.mkdir()

    def _connect(self) -> None:
        """Give the node an address. It reaches nothing but its pods."""
        _do("ip", "link", "set", "lo", "up")
        _do("ip", "link", "add", "node0", "up", "type", "bridge")
        _do("ip", "address", "add", f"{NODE_ADDRESS}/24", "dev", "node0")
        _do("ip", "route", "add", SERVICES, "dev", "node0")
        _do("ip", "route", "add", "unreachable", "default")
        Path("/proc/sys/net/ipv4/ip_forward").write_text("1")

    def _write_configs(self) -> None:
        folder, access = self._folder, access_file(self._folder)
        names = ("localhost", "kubernetes.default.svc", API_SERVICE)
        files = issue(new_authority("cluster"), "server", names)
        (folder / "ca.pem").write_bytes(files["ca.crt"])
        (folder / "server.crt").write_bytes(files["tls.crt"])
        (folder / "server.key").write_bytes(files["tls.key"])
        token = secrets.token_hex()
        (folder / "tokens.csv").write_text(f'{token},admin,admin,"system:masters"\n')
        self._write(access.name, _access(folder / "ca.pem", token))
        access.chmod(0o600)
        kubelet = shutil.which("kubelet")
        assert kubelet is not None
        plugins = os.environ.get("CNI_PATH") or Path(kubelet).parents[1] / "lib" / "cni"
        config = CONTAINERD_CONFIG.format(
            folder=folder, socket=CONTAINERD, pause=PAUSE_IMAGE, plugins=plugins
        )
        (folder / "containerd.toml").write_text(config)
        config = COREDNS_CONFIG.format(address=NODE_ADDRESS, access=access)
        (folder / "Corefile").write_text(config)
        (folder / "cni").mkdir()
        addresses = {
            "type": "host-local",
            "ranges": [[{"subnet": PODS}]],
            "routes": [{"dst": "0.0.0.0/0"}],
        }
        self._write(
            "cni/pods.conflist",
            {
                "cniVersion": "1.0.0",
                "name": "pods",
                "plugins": [{"type": "ptp", "ipam": addresses}],
            },
        )
        self._write(
            "proxy.json",
            {
                "apiVersion": "kubeproxy.config.k8s.io/v1alpha1",
                "kind": "KubeProxyConfiguration",
                "mode": "iptables",
                "clientConnection": {"kubeconfig": str(access)},
                "clusterCIDR": PODS,
                "hostnameOverride": NODE,
                "oomScoreAdj": 0,
                "conntrack": {"maxPerCore": 0},
            },
        )
        (folder / "resolv.conf").touch()
        self._write("kubelet.json", self._kubelet())

    def _kubelet(self) -> dict[str, object]:
        return {
            "apiVersion": "kubelet.config.k8s.io/v1beta1",
            "kind": "KubeletConfiguration",
            # Only the node and its pods reach it.
            "authentication": {"anonymous": {"enabled": True}},
            "authorization": {"mode": "AlwaysAllow"},
            "containerRuntimeEndpoint": f"unix://{CONTAINERD}",
            "cgroupDriver": "cgroupfs",
            "cgroupRoot": f"/{self._name}",
            "failCgroupV1": False,
            "failSwapOn": False,
            "clusterDNS": [NODE_ADDRESS],
            "clusterDomain": "cluster.local",
            "resolvConf": str(self._folder / "resolv.conf"),
            "volumePluginDir": str(self._folder / "plugins"),
            "enforceNodeAllocatable": [],
            # The disk of the machine may be as full as it is.
            "evictionHard": {"memory.available": "1Mi"},
            "imageGCHighThresholdPercent": 100,
            "oomScoreAdj": 0,
        }

    def _write(self, file: str, document: dict[str, object]) -> None:
        (self._folder / file).write_text(json.dumps(document))


def _access(authority: Path, token: str) -> dict[str, object]:
    cluster = {"server": API, "certificate-authority": str(authority)}
    return {
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": "tests", "cluster": cluster}],
        "users": [{"name": "admin", "user": {"token": token}}],
        "contexts": [
            {"name": "tests", "context": {"cluster": "tests", "user": "admin"}}
        ],
        "current-context": "tests",
    }


def _do(*command: str | Path) -> None:
    subprocess.run(command, check=True)


if __name__ == "__main__":
    assert os.getpid() == 1, "this mounts over folders of the machine: see cluster.py"
    node = Node(Path(sys.argv[1]), sys.argv[2])
    node.start()
    sys.exit(node.wait_end())
