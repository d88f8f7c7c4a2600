"""Follows the labels of all pods in some namespaces, for ``--read-pods``.

If this watch fails, the source still works: the slices still say which pods there are.
"""

from collections.abc import Callable, Iterable

from registry.sync.kubernetes.api import Api, path_of
from registry.sync.kubernetes.lives import Pod
from registry.sync.kubernetes.objects import Key
from registry.sync.kubernetes.pod_labels import LabelledPod, Labels, PodMetadata
from registry.sync.kubernetes.watch import Watch
from registry.sync.source import NOT_READ


class PodWatch:
    """Watches pod labels. After a failure, pods keep their last known labels."""

    def __init__(
        self,
        api: Api,
        namespaces: Iterable[str],
        on_labels: Callable[[str], None],
        on_state: Callable[[], None],
    ) -> None:
        """Prepare a watch for each of ``namespaces``, where '' means all namespaces.

        When a pod's labels change, ``on_labels`` is called with the pod's namespace.
        """
        self.watches = {
            one: Watch(api, path_of("pods", one), LabelledPod, self._on_pod, on_state)
            for one in namespaces
        }
        self._on_labels = on_labels
        self._pods: dict[Key, PodMetadata] = {}
        # The namespaces in which ``labels`` was asked about a pod that this watch had
        # not seen yet. When a new pod arrives in such a namespace, we call
        # ``on_labels``, because a slice may be waiting for its labels. In other
        # namespaces that call is unnecessary, since no slice has the new pod yet.
        self._missed: set[str] = set()

    def labels(self, namespace: str, pod: Pod) -> Labels | None:
        """Return the labels of a pod in a slice, if they are known."""
        about = self._pods.get((namespace, pod.name))
        # Compare the uid, because a StatefulSet reuses pod names. A slice written by
        # hand may lack the uid, and ``pod.uid`` is then the name.
        if about is not None and pod.uid in (about.uid, about.name):
            return about.own
        self._missed.add(namespace)
        return None

    def error(self, namespace: str) -> str:
        """Return why the labels in a namespace may be outdated; empty if current."""
        return (self.watches.get(namespace) or self.watches[""]).error

    def problems(self) -> list[str]:
        """Return the problems that an operator should fix."""
        return [
            f"--read-pods: new pods{f' in the namespace {one}' if one else ''} get no"
            f" version, and no tags or weight of their own: {watch.error}"
            for one, watch in self.watches.items()
            if watch.error not in ("", NOT_READ)
        ]

    def _on_pod(self, former: LabelledPod | None, new: LabelledPod | None) -> None:
        if new is None:
            assert former is not None
            del self._pods[former.metadata.key]
            return
        about = self._pods[new.metadata.key] = new.metadata
        is_changed = former is not None and former.metadata.own != about.own
        is_new = former is None or former.metadata.uid != about.uid
        if is_changed or (is_new and about.namespace in self._missed):
            self._missed.discard(about.namespace)
            self._on_labels(about.namespace)
