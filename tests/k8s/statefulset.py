"""The StatefulSet, with the test as its controller."""

import copy
import random
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from dataclasses import dataclass

from tests.k8s.manifests import Document, Manifests
from tests.k8s.node import Node, running_node
from tests.k8s.pods import NAMESPACE, Pod
from tests.support.processes.background import Background
from tests.support.processes.ports import ReservedPorts
from tests.support.processes.waiting import wait_until

NAME = "service-registry"
MAX_PODS = 5
LOOK_EVERY_S = 0.05
# For a rollout of all pods.
SETTLED_S = 240.0


@dataclass(frozen=True, slots=True)
class Wanted:
    """What users have applied."""

    manifests: Manifests
    replicas: int

    @property
    def spec(self) -> Document:
        """The specification of the StatefulSet."""
        return spec_of(self.manifests)


class StatefulSet(Background):
    """Makes, deletes and updates pods in the background, as the controller does.

    All missing pods are made at once, and all that are too many are deleted at once
    (``podManagementPolicy: Parallel``). Updates go from the last pod to the first, each
    when all later ones are ready. It leaves out the pause of ``minReadySeconds``, which
    would only make it easier for the replicas.
    """

    def __init__(self, manifests: Manifests, node: Node, ports: Sequence[int]) -> None:
        super().__init__("controller")
        self.node = node
        self.pods: tuple[Pod, ...] = ()
        self.wanted = Wanted(manifests, spec_of(manifests)["replicas"])
        self._all = [
            Pod(f"{NAME}-{number}", port, node) for number, port in enumerate(ports)
        ]
        # While it is set, no pod is made: there is no node for one.
        self._is_full = threading.Event()
        # Why this controller has ended.
        self._failure: BaseException | None = None

    @property
    def urls(self) -> list[str]:
        """Where the replicas answer."""
        return [pod.url for pod in self.pods]

    def pick(self) -> tuple[str, str]:
        """Return the name and URL of one endpoint of the service for clients."""
        endpoints = [pod for pod in self.pods if pod.is_endpoint]
        if not endpoints:
            raise ConnectionRefusedError("no replica is ready")
        pod = random.choice(endpoints)
        return pod.name, pod.url

    # -- what users do; all of it returns at once

    def apply(self, manifests: Manifests) -> None:
        """Want what the manifests say."""
        self.wanted = Wanted(manifests, spec_of(manifests)["replicas"])

    def scale(self, replicas: int) -> None:
        """Want another number of pods."""
        self.wanted = Wanted(self.wanted.manifests, replicas)

    def restart(self) -> None:
        """Want new pods from the same template."""
        changed = Manifests(copy.deepcopy(self.wanted.manifests.documents))
        notes = spec_of(changed)["template"]["metadata"].setdefault("annotations", {})
        notes["kubectl.kubernetes.io/restartedAt"] = str(time.time())
        self.wanted = Wanted(changed, self.wanted.replicas)

    @contextmanager
    def lost(self, *pods: Pod) -> Iterator[None]:
        """Lose pods with their nodes; there are new ones when the block ends."""
        self._is_full.set()
        try:
            for pod in pods:
                pod.remove()
            yield
        finally:
            self._is_full.clear()

    # -- what users wait for

    def wait_settled(self) -> None:
        """Wait until there is what is wanted, like ``kubectl rollout status``."""
        self.wait(self._is_settled, "the end of the rollout")

    def wait(self, condition: Callable[[], bool], what: str) -> None:
        """Wait for something that the controller does."""

        def is_over() -> bool:
            return self._failure is not None or condition()

        try:
            wait_until(is_over, what, deadline_s=SETTLED_S)
        except AssertionError as error:
            logs = "\n".join(f"{pod.name}:\n{pod.logs()}" for pod in self.pods)
            raise AssertionError(f"{error}\n{logs}") from None
        if self._failure is not None:
            raise self._failure

    # -- the controller

    def run(self) -> None:
        """See Background."""
        try:
            while not self.is_over:
                self._step()
                self.pause(LOOK_EVERY_S)
        except BaseException as error:
            self._failure = error

    def _step(self) -> None:
        wanted = self.wanted
        condemned = self.pods[wanted.replicas :]
        if condemned:
            delete_all(condemned)
        self.pods = tuple(self._all[: wanted.replicas])
        template = wanted.spec["template"]
        for pod in self.pods:
            if not pod.is_there and not self._is_full.is_set():
                pod.start(wanted.manifests, template)
        for pod in reversed(self.pods):
            if pod.is_there and pod.template != template:
                pod.delete()
                return
            if not pod.ready_for_s:
                return

    def _is_settled(self) -> bool:
        wanted = self.wanted
        return len(self.pods) == wanted.replicas and all(
            pod.template == wanted.spec["template"] and pod.ready_for_s > 0
            for pod in self.pods
        )


def delete_all(pods: Sequence[Pod]) -> None:
    """Delete pods at the same time; return when the last has ended."""
    with ThreadPoolExecutor(len(pods)) as threads:
        list(threads.map(Pod.delete, pods))


def spec_of(manifests: Manifests) -> Document:
    """Return the specification of the StatefulSet."""
    maker = manifests.find("StatefulSet", NAME)
    assert maker is not None
    return dict(maker["spec"])


@contextmanager
def running(
    manifests: Manifests, secrets: Mapping[str, Mapping[str, str]]
) -> Iterator[StatefulSet]:
    """Run the StatefulSet of an overlay until it is ready; in the end remove all."""
    spec = spec_of(manifests)
    group = spec["template"]["spec"]["securityContext"]["fsGroup"]
    with (
        running_node(spec["serviceName"], NAMESPACE, group) as node,
        closing(ReservedPorts()) as ports,
    ):
        for name, files in secrets.items():
            node.volumes.create_secret(name, files)
        numbers = [ports.take() for _ in range(MAX_PODS)]
        replicas = StatefulSet(manifests, node, numbers)
        try:
            with replicas:
                replicas.wait_settled()
                yield replicas
        finally:
            for pod in replicas.pods:
                pod.remove()
