"""CoreDNS: the records of our service from a zone file, with no other plugin."""

from collections.abc import Iterator
from contextlib import contextmanager

from bench.launchers.ports import LOOPBACK
from bench.peers.peer import SERVICE, Peer, Server, Setting
from bench.peers.processes import ports, process, program, wait_answers
from bench.peers.words import ConstantWords

NAME = "coredns"
HOSTS = tuple(f"10.0.0.{number}" for number in range(5))
COREFILE = """
consul:{port} {{
    bind {host}
    health {host}:{health}
    file {folder}/zone
}}
"""
APEX = """$ORIGIN consul.
@ 0 SOA ns hostmaster 1 3600 600 86400 0
"""
INSTANCE = """{service}.service 0 A {host}
{service}.service 0 SRV 1 65535 8080 {label}.addr
{label}.addr 0 A {host}
"""


@contextmanager
def coredns(setting: Setting) -> Iterator[Peer]:
    """Serve the zone. The URL of its server is that of DNS."""
    binary = program(setting, NAME)
    folder = setting.own_folder(NAME)
    records = (
        INSTANCE.format(service=SERVICE, host=host, label=f"0a0000{number:02x}")
        for number, host in enumerate(HOSTS)
    )
    (folder / "zone").write_text(APEX + "".join(records))
    with ports(2) as (port, health):
        text = COREFILE.format(host=LOOPBACK, port=port, health=health, folder=folder)
        (folder / "Corefile").write_text(text)
        command = [binary, "-conf", str(folder / "Corefile")]
        threads = {"GOMAXPROCS": str(len(setting.cores))}
        with process(NAME, command, folder, setting.cores, threads) as pid:
            wait_answers(NAME, pid, health, "/health", folder)
            server = Server(f"dns://{LOOPBACK}:{port}", (pid,))
            yield Peer(NAME, (server,), ConstantWords(b""))
