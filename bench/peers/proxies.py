"""`registry proxy`, Envoy and nginx in front of the same instances, on one core."""

import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from urllib.parse import urlsplit

from bench.launchers.ports import LOOPBACK
from bench.launchers.programs import INSTALLED, is_installed
from bench.launchers.replica import TOP, environment
from bench.peers.nginx import serving
from bench.peers.peer import NotHere, Server, Setting
from bench.peers.processes import READY_S, ports, process, wait_answers

REGISTRY = (sys.executable, "-m", "registry")
ENVOY = INSTALLED / "envoy/envoy/_bin/envoy"
NGINX_LOCATION = """location / {
    proxy_pass http://instances;
    proxy_http_version 1.1;
    proxy_set_header Connection "";
}"""


@contextmanager
def ours(
    setting: Setting,
    login: Mapping[str, str],
    caller: str = "proxy",
    program: Sequence[str] = REGISTRY,
) -> Iterator[Server]:
    """Run the proxy; ``login`` has the variables of a client of the replicas."""
    folder = setting.own_folder("proxy")
    with ports(1) as (port,):
        listen = f"{LOOPBACK}:{port}"
        command = [*program, "proxy", "--listen", listen, "--caller", caller]
        command.append("--by-host")  # All proxies get the same requests.
        settings = {**login, "XDG_CACHE_HOME": str(folder.absolute())}
        with process("proxy", command, folder, setting.cores, settings) as pid:
            yield Server(f"http://{listen}", (pid,))


@contextmanager
def envoy(
    setting: Setting, login: Mapping[str, str], xds_ports: Sequence[int], *more: str
) -> Iterator[Server]:
    """Run one worker with the file of `registry envoy-config` and ``more`` options."""
    # The replicas' certificate has this name, but not their advertised address.
    xds = ",".join(f"localhost:{port}" for port in xds_ports)
    with ports(2) as (port, admin):
        listen = f"{LOOPBACK}:{port}"
        options = ("--listen", listen, "--admin-port", str(admin), "--xds", xds)
        bootstrap = subprocess.check_output(
            [*REGISTRY, "envoy-config", *options, *more],
            cwd=TOP,
            env=environment(login),
            timeout=READY_S,
        )
        with running_envoy(setting, bootstrap, admin) as pid:
            yield Server(f"http://{listen}", (pid,))


@contextmanager
def running_envoy(setting: Setting, bootstrap: bytes, admin: int) -> Iterator[int]:
    """Run one worker; give its pid once the port ``admin`` says that it is ready."""
    if not is_installed("envoy"):
        raise NotHere("envoy: `make install-clients` gets it")
    folder = setting.own_folder("envoy")
    file = folder / "envoy.json"
    file.write_bytes(bootstrap)
    alone = ("--concurrency", "1", "--disable-hot-restart", "--log-level", "warn")
    command = [str(ENVOY), "-c", str(file), *alone]
    with process("envoy", command, folder, setting.cores) as pid:
        wait_answers("envoy", pid, admin, "/ready", folder)
        yield pid


@contextmanager
def nginx(setting: Setting, instances: Sequence[str]) -> Iterator[Server]:
    """Run one worker with a fixed list of URLs, to which it keeps its connections."""
    servers = " ".join(f"server {urlsplit(url).netloc};" for url in instances)
    upstream = f"upstream instances {{ {servers} keepalive 64; }}"
    folder = setting.own_folder("nginx")
    with serving(setting, folder, "/", NGINX_LOCATION, upstream) as server:
        yield server
