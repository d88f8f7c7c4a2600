"""Names and addresses that both sides of the node's namespaces use."""

from pathlib import Path

NODE = "node"
NODE_ADDRESS = "10.99.0.1"
API = "https://localhost:6443"
PODS = "10.244.0.0/16"
SERVICES = "10.96.0.0/16"
# Where pods reach the API server.
API_SERVICE = "10.96.0.1"
STORAGE_CLASS = "tests"
# Keeps the network of a pod.
PAUSE_IMAGE = "service-registry-pause:test"
CONTAINERD = "/run/containerd/containerd.sock"


def cgroups(name: str) -> list[Path]:
    """Return the folders of a cgroup: one, or with version 1 one per controller."""
    top = Path("/sys/fs/cgroup")
    tops = [top] if (top / "cgroup.procs").exists() else top.iterdir()
    return [each / name for each in tops if (each / "cgroup.procs").exists()]


def access_file(folder: Path) -> Path:
    """Return the administrator's configuration of kubectl."""
    return folder / "kubeconfig"


def started_file(folder: Path) -> Path:
    """Return the file that is there once all programs have been started."""
    return folder / "started"
