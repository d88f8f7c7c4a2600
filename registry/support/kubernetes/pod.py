"""What Kubernetes gives a pod so that it can reach the API server."""

import ssl
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Self

from registry.support.outbound import client_tls

ACCOUNT_FOLDER = Path("/var/run/secrets/kubernetes.io/serviceaccount")
# The Helm chart gives each replica a hash of its pod template in REVISION_VARIABLE. If
# a `GET /ready` request has the same hash in REVISION_HEADER, the response echoes that
# header. The replica never reveals the hash otherwise, because the hash covers settings
# with passwords.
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
