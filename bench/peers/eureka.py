"""Netflix's Eureka server for speed: one server, in memory, without TLS or passwords.

`make install-clients` installs it. `--peer eureka=PROGRAM` names the `java` to use.
"""

from collections.abc import Iterator
from contextlib import contextmanager

from bench.launchers.eureka_server import SERVER, START_S
from bench.launchers.ports import LOOPBACK
from bench.launchers.programs import INSTALLED, spring_command
from bench.launchers.waiting import wait_until
from bench.peers.clients import EurekaClient
from bench.peers.peer import SERVICE, NotHere, Peer, Server, Setting
from bench.peers.processes import ports, process, program
from bench.peers.words import ConstantWords

NAME = "eureka"
# The tests trade the JVM's speed for a quick start. These options undo that.
FULL_SPEED = ("-XX:TieredStopAtLevel=4", "-Xms1g")


def version() -> str:
    """Return the installed version, or an empty string."""
    jars = (INSTALLED / SERVER / "lib").glob("eureka-core-[0-9]*.jar")
    return next((jar.stem for jar in jars), "")


@contextmanager
def eureka(setting: Setting) -> Iterator[Peer]:
    """Run the server with its default caches."""
    if not version():
        raise NotHere(f"{NAME}: `make install-clients` gets it")
    java = program(setting, NAME, on_path="java")
    folder = setting.own_folder(NAME)
    with ports(1) as (port,):
        url = f"http://{LOOPBACK}:{port}"
        settings = {
            "server.port": str(port),
            "server.tomcat.basedir": str(folder),
            # By default, Tomcat closes a connection after 100 requests.
            "server.tomcat.max-keep-alive-requests": "-1",
            "eureka.instance.hostname": LOOPBACK,
            "eureka.client.register-with-eureka": "false",
            "eureka.client.fetch-registry": "false",
            # It is its only peer, so it replicates nothing.
            "eureka.client.service-url.defaultZone": f"{url}/eureka/",
            "eureka.server.my-url": f"{url}/eureka/",
        }
        usual = spring_command(INSTALLED / SERVER, "example.Eureka", folder, settings)
        at = usual.index("-classpath")
        command = [java, *usual[1:at], *FULL_SPEED, *usual[at:]]

        def has_started() -> bool:
            log = (folder / "log").read_bytes()
            return b"Started Eureka Server" in log and b"Started Eureka in" in log

        with process(NAME, command, folder, setting.cores) as pid:
            wait_until(has_started, "Eureka's server", deadline_s=START_S)
            words = ConstantWords(EurekaClient().read(SERVICE))
            yield Peer(NAME, (Server(url, (pid,)),), words)
