"""A real API server of Kubernetes on loopback, without a kubelet."""

import json
import secrets
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import httpx
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa

from bench.launchers.certificates import Authority
from bench.launchers.http import TIMEOUT_S
from bench.launchers.ports import LOOPBACK, reserved_port
from bench.launchers.programs import INSTALLED, Program
from bench.launchers.waiting import wait_until
from registry.support.kubernetes.pod import Pod
from registry.support.outbound import client_tls

ISSUER = "https://kubernetes.default.svc.cluster.local"


class ApiServer:
    """``http`` sends requests as the administrator, and takes paths."""

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        self._programs, self._stack = INSTALLED / "conda" / "bin", stack
        port, etcd_port, peer_port = (reserved_port() for _ in range(3))
        # As in some clusters: `ca.crt` is an intermediate, without key identifiers.
        authority = Authority(folder, parent=Authority(folder, "root"), is_old=True)
        tls = authority.issue("api", dns=("localhost",))
        self.url = f"https://localhost:{port}"
        # As a pod has them.
        self.environ = {
            "KUBERNETES_SERVICE_HOST": "localhost",
            "KUBERNETES_SERVICE_PORT": str(port),
        }
        self.ca_file = tls.ca_file
        self.admin_token = secrets.token_hex(16)
        self.signing_key = rsa.generate_private_key(65537, 2048)
        self._folder = folder
        (folder / "users.csv").write_text(f"{self.admin_token},admin,1,system:masters")
        (folder / "signing.key").write_bytes(
            self.signing_key.private_bytes(
                serialization.Encoding.PEM,
                serialization.PrivateFormat.PKCS8,
                serialization.NoEncryption(),
            )
        )

        etcd = f"http://{LOOPBACK}:{etcd_port}"
        self._etcd = self._run(
            "etcd",
            "--data-dir=etcd",
            "--unsafe-no-fsync",
            f"--listen-client-urls={etcd}",
            f"--advertise-client-urls={etcd}",
            f"--listen-peer-urls=http://{LOOPBACK}:{peer_port}",
        )
        self._options = (
            f"--etcd-servers={etcd}",
            f"--bind-address={LOOPBACK}",
            f"--advertise-address={LOOPBACK}",
            f"--secure-port={port}",
            "--endpoint-reconciler-type=none",
            "--authorization-mode=RBAC",
            "--token-auth-file=users.csv",
            "--service-cluster-ip-range=10.96.0.0/16",
            f"--tls-cert-file={tls.cert_file}",
            f"--tls-private-key-file={tls.key_file}",
            f"--service-account-issuer={ISSUER}",
            "--service-account-key-file=signing.key",
            "--service-account-signing-key-file=signing.key",
        )
        self.http = stack.enter_context(
            httpx.Client(
                base_url=self.url,
                verify=client_tls.verifying(self.ca_file),
                headers={"Authorization": f"Bearer {self.admin_token}"},
                timeout=TIMEOUT_S,
                trust_env=False,
            )
        )
        self.start()

    def _run(self, name: str, *options: str) -> Program:
        log = self._folder / f"{name}.log"
        program = Program([self._programs / name, *options], {}, log)
        self._stack.callback(program.kill)
        return program

    def start(self) -> None:
        """Start the API server, also after ``program.kill()``."""
        self.program = self._run("kube-apiserver", *self._options)
        wait_until(self._is_ready, "a ready API server")

    def start_controllers(self) -> Program:
        """Start the controllers that make EndpointSlices and collect garbage."""
        cluster = {"server": self.url, "certificate-authority": str(self.ca_file)}
        config = {
            "clusters": [{"name": "a", "cluster": cluster}],
            "users": [{"name": "a", "user": {"token": self.admin_token}}],
            "contexts": [{"name": "a", "context": {"cluster": "a", "user": "a"}}],
            "current-context": "a",
        }
        (self._folder / "kubeconfig").write_text(json.dumps(config))
        return self._run(
            "kube-controller-manager",
            "--kubeconfig=kubeconfig",
            "--leader-elect=false",
            "--secure-port=0",
            "--controllers=endpoint,endpointslice,endpointslicemirroring,garbagecollector",
        )

    def patch(self, path: str, **fields: object) -> None:
        """Merge fields into an object; None removes one."""
        headers = {"Content-Type": "application/merge-patch+json"}
        reply = self.http.patch(path, json=fields, headers=headers)
        assert reply.is_success, reply.text

    def _is_ready(self) -> bool:
        self._etcd.assert_running()
        self.program.assert_running()
        try:
            return self.http.get("/readyz").is_success
        except httpx.TransportError:
            return False

    def create(self, path: str, name: str, **fields: object) -> Any:
        """Create an object unless it exists, and return the answer."""
        reply = self.http.post(path, json={"metadata": {"name": name}, **fields})
        assert reply.status_code in (201, 409), reply.text
        return reply.json()

    def token(self, account: str, *audiences: str) -> str:
        """Return the token of a pod of NAMESPACE/NAME, and create what is missing.

        Without an audience, it is for the API server.
        """
        namespace, name = account.split("/")
        path = f"/api/v1/namespaces/{namespace}"
        self.create("/api/v1/namespaces", namespace)
        self.create(f"{path}/serviceaccounts", name)
        pod = {"serviceAccountName": name, "containers": [{"name": "a", "image": "a"}]}
        self.create(f"{path}/pods", name, spec=pod)
        spec = {"audiences": audiences, "boundObjectRef": {"kind": "Pod", "name": name}}
        made = self.create(f"{path}/serviceaccounts/{name}/token", name, spec=spec)
        return str(made["status"]["token"])

    def pod(self, account: str) -> Pod:
        """Write the files that the kubelet gives to a pod of NAMESPACE/NAME."""
        folder = self._folder / "pods" / account
        folder.mkdir(parents=True, exist_ok=True)
        (folder / "token").write_text(self.token(account))
        (folder / "namespace").write_text(account.partition("/")[0])
        (folder / "ca.crt").write_bytes(self.ca_file.read_bytes())
        return Pod(self.url, folder)


@contextmanager
def api_server(folder: Path) -> Iterator[ApiServer]:
    """Run an API server with its files in ``folder``. It starts within some seconds.

    The caller checks that the programs of "conda" are installed.
    """
    with ExitStack() as stack:
        yield ApiServer(folder, stack)
