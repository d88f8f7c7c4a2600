"""A real Podman with its own storage, network and processes. It needs root."""

import os
import shlex
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from bench.launchers.replica import TOP
from bench.launchers.waiting import wait_until

# `make install-podman` puts it there.
PREFIX = Path(os.environ.get("PODMAN_PREFIX") or TOP / ".venv/podman")
RUN_S = 120.0
# Its firewall rules stay in its own network, and all its containers end with it.
SEPARATE = ("--net", "--mount", "--pid", "--fork", "--mount-proc", "--kill-child")
SPACES = {"net": "net", "mount": "mnt", "pid": "pid_for_children"}
SETTINGS = """
[containers]
default_ulimits = []
log_driver = "k8s-file"
[network]
firewall_driver = "iptables"
network_config_dir = "/run/networks"
[engine]
cgroup_manager = "cgroupfs"
events_logger = "file"
lock_type = "file"
runtime = "runc"
helper_binaries_dir = ["{prefix}/lib/podman", "{prefix}/libexec/podman"]
infra_image = "pause"
"""
# Its storage is in memory. The shell stays the first process, to collect ended ones.
SERVICE = """
mount -t tmpfs none /run && mount -t tmpfs none /var/lib && ip link set lo up || exit
podman system service --time=0 unix://{socket} & wait
"""


class Podman:
    def __init__(self, pid: int, socket: Path, environment: dict[str, str]) -> None:
        self._pid, self._environment = pid, environment
        self.host = f"unix://{socket}"

    def inside(self, *command: str) -> list[str]:
        """Return a command line that runs ``command`` beside Podman."""
        at = f"/proc/{self._pid}/ns"
        return ["nsenter", *(f"--{k}={at}/{v}" for k, v in SPACES.items()), *command]

    def __call__(self, words: str, **options) -> str:
        """Run `podman WORDS` as a user does, not through the socket."""
        done = subprocess.run(
            self.inside("podman", *shlex.split(words)),
            env=self._environment,
            capture_output=True,
            text=True,
            timeout=RUN_S,
            check=False,
            **options,
        )
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()

    def load(self, image: str) -> None:
        """Copy an image from docker. It also serves to keep the network of a pod."""
        with subprocess.Popen(("docker", "save", image), stdout=subprocess.PIPE) as tar:
            self("load --quiet", stdin=tar.stdout)
        self(f"create --name seed {image}")
        self("""commit --change 'ENTRYPOINT ["sleep", "infinity"]' seed pause""")


@contextmanager
def podman_service(folder: Path) -> Iterator[Podman]:
    """The path of ``folder`` must be short enough for a socket."""
    socket, settings = folder / "s", folder / "containers.conf"
    settings.write_text(SETTINGS.format(prefix=PREFIX))
    shutil.copytree(
        PREFIX / "etc/containers", folder / ".config/containers", dirs_exist_ok=True
    )
    environment = os.environ | {
        "HOME": str(folder),
        "PATH": f"{PREFIX}/bin:{os.environ['PATH']}:/usr/sbin",
        "CONTAINERS_CONF_OVERRIDE": str(settings),
    }
    command = ("unshare", *SEPARATE, "bash", "-c", SERVICE.format(socket=socket))
    with subprocess.Popen(command, env=environment) as process:
        try:
            wait_until(socket.exists, "Podman's socket")
            yield Podman(process.pid, socket, environment)
        finally:
            process.kill()
