"""Reads and creates the secrets of a pod's namespace. It never updates a secret."""

from collections.abc import Mapping
from urllib.parse import quote

import msgspec

from registry.support.kubernetes.api import RETRY_FOR_S, Api, ApiFailed
from registry.support.kubernetes.pod import Pod


class _Secret(msgspec.Struct):
    # Like Kubernetes, msgspec encodes bytes in base64.
    data: dict[str, bytes] = {}


class Secrets:
    """The secrets in our namespace. The methods raise ApiFailed."""

    def __init__(
        self, pod: Pod, labels: Mapping[str, str], retry_for_s: float = RETRY_FOR_S
    ) -> None:
        """``labels`` are put on each new secret."""
        self._api = Api(pod, retry_for_s=retry_for_s)
        self._labels = labels

    def read(self, name: str) -> Mapping[str, bytes] | None:
        """Return the files of a secret; None if it does not exist."""
        found = self._api.ask("GET", f"secrets/{quote(name, safe='')}", _Secret)
        return None if found is None else found.data

    def create(self, name: str, files: Mapping[str, bytes]) -> Mapping[str, bytes]:
        """Create a secret unless it exists; return the files that it holds."""
        secret = {
            "metadata": {"name": name, "labels": self._labels},
            "type": "kubernetes.io/tls" if "tls.crt" in files else "Opaque",
            "data": files,
        }
        made = self._api.ask("POST", "secrets", _Secret, secret)
        stored = self.read(name) if made is None else made.data
        if stored is None:
            raise ApiFailed(f"another program has just deleted the secret {name}")
        return stored
