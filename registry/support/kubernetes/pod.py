"""What Kubernetes gives a pod so that it can reach the API server."""

import ssl
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Self

from registry.support.outbound import client_tls

ACCOUNT_FOLDER = Path("/var/run/secrets/kubernetes.io/serviceaccount")
# These two names let a client test which revision of the Helm chart's pod template a
# replica runs. The chart puts a hash of the template into the environment variable
# REVISION_VARIABLE. The client sends the hash that it expects in REVISION_HEADER of
# `GET /ready`, and the response repeats that header if the two hashes match. The
# replica never reveals its hash otherwise, because the hashed template includes
# settings with passwords.
REVISION_VARIABLE = "CHART_REVISION"
REVISION_HEADER = "X-Registry-Revision"


@dataclass(frozen=True, slots=True)
class Pod:
    """A pod's access to the API server.

    The methods read their files each time, as the kubelet renews the files. The methods
    raise OSError if the pod does not mount its ServiceAccount's token.
    """

    api_url: str
    folder: Path = ACCOUNT_FOLDER

    @classmethod
    def here(cls, environ: Mapping[str, str]) -> Self | None:
        """Return the pod of this process; None outside Kubernetes."""
        host = environ.get("KUBERNETES_SERVICE_HOST")
        if not host:
            return None
        port = environ.get("KUBERNETES_SERVICE_PORT") or "443"
        host = f"[{host}]" if ":" in host else host
        return cls(f"https://{host}:{port}")

    def token(self) -> str:
        """Return the token of the pod's ServiceAccount."""
        return (self.folder / "token").read_text().strip()

    def namespace(self) -> str:
        """Return the pod's namespace."""
        return (self.folder / "namespace").read_text().strip()

    def tls_context(self) -> ssl.SSLContext:
        """Return a context that trusts only the cluster's certificate authority."""
        return client_tls.verifying(self.folder / "ca.crt")
