"""Netflix's Eureka server on loopback, alone, as Spring's starter runs it."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from bench.launchers.ports import LOOPBACK, ReservedPorts
from bench.launchers.programs import INSTALLED, Program, spring_command
from bench.launchers.waiting import wait_until

# The caller checks that this program is installed.
SERVER = "eureka-server"
# A start takes about 10 s of a processor, and a busy machine gives it a small share.
START_S = 180.0
# Changes show at once, and an ended lease is noticed within half a second.
QUICK = {
    "eureka.server.use-read-only-response-cache": "false",
    "eureka.server.eviction-interval-timer-in-ms": "500",
    "eureka.server.enable-self-preservation": "false",
    # Otherwise one round removes at most 15 % of the instances.
    "eureka.server.renewal-percent-threshold": "0",
}
# Eureka's own: a cache of 30 s, an eviction every 60 s, self-preservation.
DEFAULTS: Mapping[str, str] = {}


@contextmanager
def eureka_server(folder: Path, settings: Mapping[str, str] = QUICK) -> Iterator[str]:
    """Run a server with its log in ``folder``; yield its URL, without `/eureka`."""
    ports = ReservedPorts()
    port = ports.take()
    url = f"http://{LOOPBACK}:{port}"
    alone = {
        "server.port": str(port),
        "eureka.instance.hostname": LOOPBACK,
        "eureka.client.register-with-eureka": "false",
        "eureka.client.fetch-registry": "false",
        # Its peers: only itself. By default it replicates to localhost:8761.
        "eureka.client.service-url.defaultZone": f"{url}/eureka/",
        "eureka.server.my-url": f"{url}/eureka/",
    }
    command = spring_command(
        INSTALLED / SERVER, "example.Eureka", folder, {**alone, **settings}
    )
    server = Program(command, {}, folder / f"eureka-{port}.log")

    def has_started() -> bool:
        server.assert_running()
        log = server.log.read_bytes()
        return b"Started Eureka Server" in log and b"Started Eureka in" in log

    try:
        wait_until(has_started, "Eureka's server", deadline_s=START_S)
        yield url
    finally:
        server.kill()
        ports.close()
