"""A strict client of the Service, on the node.

It is a process of its own there, which ends when its input does.
"""

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

import orjson

from tests.k8s.manifests import K8S
from tests.k8s.real.cluster import Kubernetes
from tests.support.processes.strict_client import StrictClient

RUNS = b"running\n"
JUDGED_S = 180.0


@dataclass(slots=True)
class Seen:
    """What a client has seen, once its ``with`` block has ended."""

    verdict: str = ""
    has_failed: bool = False
    # When writes were acknowledged, by the clock of `time.monotonic`.
    acknowledged_s: list[float] = field(default_factory=list)


@contextmanager
def calling(
    kubernetes: Kubernetes,
    number: int,
    service: str = "service-registry -n service-registry",
    token: str = "",
) -> Iterator[Seen]:
    """Let a client read and write all the while. ``number``: no other may have it.

    With a token it uses https, and trusts ca.crt in the cluster's folder.
    """
    address = kubernetes.paste(
        f"kubectl get service {service} --output jsonpath='{{.spec.clusterIP}}'"
    )
    url = f"https://{token}@{address}:8100" if token else f"http://{address}:8100"
    program = (sys.executable, "-m", __name__, url, str(number))
    seen = Seen()
    with subprocess.Popen(
        kubernetes.inside(*program),
        cwd=K8S.parent,
        env=os.environ | {"SSL_CERT_FILE": str(kubernetes.folder / "ca.crt")},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    ) as process:
        try:
            assert process.stdout is not None
            assert process.stdout.readline() == RUNS
            yield seen
            said, _ = process.communicate(timeout=JUDGED_S)
        except BaseException:
            process.kill()
            raise
    seen.verdict, seen.has_failed, seen.acknowledged_s = orjson.loads(said)


def main(url: str, number: int) -> None:
    with StrictClient(lambda: ("the service", url), [url], number=number) as client:
        client.wait_used()
        sys.stdout.buffer.write(RUNS)
        sys.stdout.flush()
        sys.stdin.read()
        client.wait_used()
    try:
        verdict, has_failed = client.check([url]), False
    except AssertionError as error:
        verdict, has_failed = str(error), True
    seen = (verdict, has_failed, client.acknowledged_s)
    sys.stdout.buffer.write(orjson.dumps(seen))


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]))
