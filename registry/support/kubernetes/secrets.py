"""Reads and creates the secrets of a pod's namespace. It never changes one."""

import http.client
import time
from collections.abc import Mapping
from contextlib import closing
from http import HTTPStatus
from urllib.parse import quote, urlsplit

import msgspec

from registry.support.kubernetes.pod import Pod

ANSWER_S = 10.0
# A new pod's network, and a new role, may take a moment to work.
RETRY_FOR_S = 30.0
PAUSE_S = 1.0
# A secret holds at most 1 MiB.
MAX_ANSWER_BYTES = 4 * 1024 * 1024


class ApiFailed(Exception):
    """The API server has refused, or did not answer."""


class _Answer(msgspec.Struct):
    # msgspec reads and writes bytes as base64, as Kubernetes does.
    data: dict[str, bytes] = {}
    message: str = ""


class Secrets:
    """The methods raise ApiFailed."""

    def __init__(
        self, pod: Pod, labels: Mapping[str, str], retry_for_s: float = RETRY_FOR_S
    ) -> None:
        """``labels``: those of new secrets."""
        self._pod = pod
        self._labels = labels
        self._retry_for_s = retry_for_s

    def read(self, name: str) -> Mapping[str, bytes] | None:
        """Return the files of a secret; None if it does not exist."""
        return self._ask("GET", f"/{quote(name, safe='')}", None, HTTPStatus.NOT_FOUND)

    def create(self, name: str, files: Mapping[str, bytes]) -> Mapping[str, bytes]:
        """Return the files of the secret: other ones if it was created meanwhile."""
        secret = {
            "metadata": {"name": name, "labels": self._labels},
            "type": "kubernetes.io/tls" if "tls.crt" in files else "Opaque",
            "data": files,
        }
        body = msgspec.json.encode(secret)
        stored = self._ask("POST", "", body, HTTPStatus.CONFLICT) or self.read(name)
        if stored is None:
            raise ApiFailed(f"another program has just deleted the secret {name}")
        return stored

    def _ask(
        self, method: str, path: str, body: bytes | None, none_if: HTTPStatus
    ) -> Mapping[str, bytes] | None:
        ends_s = time.monotonic() + self._retry_for_s
        while True:
            try:
                status, answer = self._exchange(method, path, body)
            except (OSError, http.client.HTTPException, msgspec.DecodeError) as error:
                reason = f"could not be asked: {error}"
            else:
                if status == none_if:
                    return None
                if status in (HTTPStatus.OK, HTTPStatus.CREATED):
                    return answer.data
                reason = f"answered {status}: {answer.message}"
            if time.monotonic() >= ends_s:
                raise ApiFailed(f"the API server at {self._pod.api_url} {reason}")
            time.sleep(PAUSE_S)

    def _exchange(
        self, method: str, path: str, body: bytes | None
    ) -> tuple[int, _Answer]:
        pod = self._pod
        headers = {
            "Authorization": f"Bearer {pod.token()}",
            "Content-Type": "application/json",
        }
        connection = http.client.HTTPSConnection(
            urlsplit(pod.api_url).netloc, timeout=ANSWER_S, context=pod.tls_context()
        )
        with closing(connection):
            secrets = f"/api/v1/namespaces/{pod.namespace()}/secrets"
            connection.request(method, secrets + path, body, headers)
            with connection.getresponse() as response:
                text = response.read(MAX_ANSWER_BYTES)
        return response.status, msgspec.json.decode(text, type=_Answer)
