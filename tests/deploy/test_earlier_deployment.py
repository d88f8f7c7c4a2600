"""The earlier registry's documented Deployment, run unchanged but for the image's name.

Its three replicas have neither names nor disks of their own: each would keep a catalog
for itself, and clients would find a third of the services.
"""

import os
import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
import yaml
from testcontainers.core.container import DockerContainer

from bench.launchers.http import try_ask
from bench.launchers.ports import LOOPBACK, ReservedPorts
from bench.launchers.waiting import wait_until
from tests.programs.chaos.beds import container_engine as engine

pytestmark = pytest.mark.docker

FILE = Path(__file__).parent / "earlier" / "deployment.yaml"
ENDS_S = 30.0
FROM_KUBERNETES = {
    "KUBERNETES_SERVICE_HOST": "10.96.0.1",
    # Of the Service that clients know it by. They begin like our settings.
    "SERVICE_REGISTRY_SERVICE_HOST": "10.96.0.7",
    "SERVICE_REGISTRY_SERVICE_PORT": "8100",
    "SERVICE_REGISTRY_PORT": "tcp://10.96.0.7:8100",
    "SERVICE_REGISTRY_PORT_8100_TCP": "tcp://10.96.0.7:8100",
    "SERVICE_REGISTRY_PORT_8100_TCP_ADDR": "10.96.0.7",
    "SERVICE_REGISTRY_PORT_8100_TCP_PORT": "8100",
    "SERVICE_REGISTRY_PORT_8100_TCP_PROTO": "tcp",
}

Stanza = dict[str, Any]

OPEN = "Every client that reaches this port may register services"


@pytest.fixture(scope="module")
def stanza() -> Stanza:
    """Return the one container of its pods."""
    document = yaml.safe_load(FILE.read_text())
    (found,) = document["spec"]["template"]["spec"]["containers"]
    return dict(found)


@contextmanager
def pod(stanza: Stanza, **settings: str) -> Iterator[tuple[Any, str]]:
    """Run one as the kubelet would; yield the container and its URL."""
    engine.build_images()
    run = f"registry-{os.urandom(4).hex()}"
    ports = ReservedPorts()
    port = ports.take()
    given = {one["name"]: one["value"] for one in stanza["env"]}
    made = DockerContainer(engine.IMAGE).with_name(run)
    made.with_envs(**FROM_KUBERNETES, **given, **settings)
    (own,) = stanza["ports"]
    made.ports[f"{own['containerPort']}/tcp"] = (LOOPBACK, port)  # type: ignore[assignment]
    made.with_kwargs(labels=engine.labels(run), hostname="service-registry-5d8f-x2x7")
    try:
        made.start()
        yield made.get_wrapped_container(), f"http://{LOOPBACK}:{port}"
    finally:
        made.stop()
        ports.close()


def passes(url: str, probe: Stanza) -> bool:
    """True if the kubelet would accept the answer to this probe."""
    reply = try_ask(
        url, probe["httpGet"]["path"], timeout_s=probe.get("timeoutSeconds", 1)
    )
    return reply is not None and 200 <= reply.status < 400


def test_an_unchanged_deployment_fails_and_names_the_replacement(
    stanza: Stanza,
) -> None:
    with pod(stanza) as (container, _):
        code = container.wait(timeout=ENDS_S)["StatusCode"]
        said = container.logs().decode()

    assert code == 2
    assert "k8s/" in said
    assert "SERVICE_REGISTRY_SINGLE=1" in said
    assert len(said.splitlines()) == 2


def test_the_liveness_probe_of_the_earlier_deployment_passes(stanza: Stanza) -> None:
    probe = stanza["livenessProbe"]
    with pod(stanza, SERVICE_REGISTRY_SINGLE="1") as (container, url):
        wait_until(
            lambda: passes(url, probe),
            "a passing probe",
            deadline_s=probe["initialDelaySeconds"] + probe["periodSeconds"],
        )
        # It answers probes before it has written all lines of its start.
        wait_until(lambda: OPEN in container.logs().decode(), "the last line")
        said = container.logs().decode()

    # No other warning: none of the variables looks wrong.
    warnings = re.findall(r'"level":"(?:warning|error)".*"message":"(.*?)"', said)
    assert warnings == [OPEN]
