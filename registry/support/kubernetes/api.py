"""Sends requests about objects in a pod's namespace to the Kubernetes API server."""

import http.client
import time
from contextlib import closing
from dataclasses import dataclass
from http import HTTPStatus
from urllib.parse import urlsplit

import msgspec

from registry.support.kubernetes.pod import Pod

ANSWER_S = 10.0
# How long a failed request is retried. A new pod's network or a new RBAC role may take
# a moment to start working.
RETRY_FOR_S = 30.0
PAUSE_S = 1.0
# The size limit for a response. It is enough for a secret, which holds at most 1 MiB.
MAX_ANSWER_BYTES = 4 * 1024 * 1024


class ApiFailed(Exception):
    """The API server refused the request, or did not respond."""


class _Refusal(msgspec.Struct):
    message: str = ""


@dataclass(frozen=True, slots=True)
class Api:
    """A client for one Kubernetes API group, with the permissions of a pod."""

    pod: Pod
    group: str = "api/v1"
    retry_for_s: float = RETRY_FOR_S

    def ask[T](
        self, method: str, path: str, kind: type[T], body: object = None
    ) -> T | None:
        """Send a request, and return the object in the response.

        Returns None if the object is missing, or if a POST finds that it already
        exists. ``path`` begins after the namespace. Raises ApiFailed.
        """
        none_if = HTTPStatus.CONFLICT if method == "POST" else HTTPStatus.NOT_FOUND
        ends_s = time.monotonic() + self.retry_for_s
        while True:
            try:
                status, text = self._exchange(method, path, body)
                if status == none_if:
                    return None
                if status in (HTTPStatus.OK, HTTPStatus.CREATED):
                    return msgspec.json.decode(text, type=kind)
                refusal = msgspec.json.decode(text, type=_Refusal)
                reason = f"answered {status}: {refusal.message}"
            except (OSError, http.client.HTTPException, msgspec.DecodeError) as error:
                reason = f"could not be asked: {error}"
            if time.monotonic() >= ends_s:
                raise ApiFailed(f"the API server at {self.pod.api_url} {reason}")
            time.sleep(PAUSE_S)

    def _exchange(self, method: str, path: str, body: object) -> tuple[int, bytes]:
        pod = self.pod
        form = "merge-patch+json" if method == "PATCH" else "json"
        headers = {
            "Authorization": f"Bearer {pod.token()}",
            "Content-Type": f"application/{form}",
        }
        content = None if body is None else msgspec.json.encode(body)
        connection = http.client.HTTPSConnection(
            urlsplit(pod.api_url).netloc, timeout=ANSWER_S, context=pod.tls_context()
        )
        with closing(connection):
            place = f"/{self.group}/namespaces/{pod.namespace()}/{path}"
            connection.request(method, place, content, headers)
            with connection.getresponse() as response:
                return response.status, response.read(MAX_ANSWER_BYTES)
