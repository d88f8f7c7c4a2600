"""The pod of sidecar.md, beside the chart with tokens and TLS, on a real Kubernetes."""

import shlex

import pytest

from bench.launchers.waiting import wait_until
from tests.deploy.sidecar import application
from tests.deploy.sidecar.application import CART, WHOLE_LOG
from tests.k8s.real.cluster import running
from tests.support.pages import example, replaced, steps

pytestmark = pytest.mark.kubernetes

LOGIN = "Services log in with their ServiceAccount", "docs/operations/kubernetes.md"
REPLICAS = "statefulset/service-registry"
INSTALL = f"""
name=service-registry ns=service-registry
kubectl create namespace shop
helm -n $ns install $name k8s/chart --create-namespace --values values.yaml --wait \
  --set secure=true,sync.enabled=true,sync.cluster=prod --set 'sync.namespaces={{shop}}'
kubectl -n shop run shop --image={application.IMAGE} --port=8000 --expose
kubectl -n shop label service shop service-registry/sync=true
# For these, Kubernetes injects variables such as SERVICE_REGISTRY_PORT=tcp://...
kubectl -n shop create service clusterip service-registry --tcp=8100
kubectl -n shop create service clusterip service-registry-proxy --tcp=8180
"""


class Checkout:
    """The page's pod, and the cluster around it."""

    def __init__(self, kubernetes):
        self.kubernetes = kubernetes

    def kubectl(self, words):
        return self.kubernetes.paste(f"kubectl -n shop {words}")

    def registry(self, words):
        return self.kubernetes.kubectl(f"exec {REPLICAS} -- registry {words} || true")

    def create(self):
        images = {"YOUR.REGISTRY/checkout": application.IMAGE, "YOUR.REGISTRY/": ""}
        objects = replaced(example("sidecar_pod.yaml"), images)
        self.kubectl(f"apply -f - <<< {shlex.quote(objects)}")
        _wait(lambda: self.status("podIP"), "the pod's address")

    def delete(self):
        """Return the application's whole log."""
        # The application may answer before the kubelet knows that it has started.
        _wait(lambda: self.status("phase") == "Running", "a running pod")
        follow = "logs --follow checkout -c checkout"
        delete = "kubectl -n shop delete pod checkout > /dev/null"
        return self.kubectl(f'{follow} | (read line; echo "$line"; {delete}; cat)')

    def status(self, field):
        return self.kubectl(f"get pod checkout -o jsonpath={{.status.{field}}}")

    def get(self, port, path="/", *options):
        """Ask from the node, as the kubelet does."""
        url = f"http://{self.status('podIP')}:{port}{path}"
        curl = self.kubernetes.inside("curl", "-s", "-m10", "--noproxy", "*", *options)
        return self.kubernetes.paste(f"{shlex.join(curl)} {url} || echo -n curl $?")

    def code(self, path):
        return self.get(8181, path, "-o/dev/null", "-w%{http_code}")


def _wait(condition, what):
    wait_until(condition, what, deadline_s=180.0)


@pytest.fixture(scope="module")
def pod(tmp_path_factory):
    application.build()
    with running(tmp_path_factory.mktemp("node")) as kubernetes:
        kubernetes.load(application.IMAGE)
        (kubernetes.folder / "values.yaml").write_text(steps(*LOGIN, "yaml")[0])
        kubernetes.paste(INSTALL + steps(*LOGIN)[0])
        pod = Checkout(kubernetes)
        _wait(lambda: ":8000" in pod.registry("services shop"), "shop")
        yield pod


def test_application_has_its_sidecar_from_start_to_end(pod):
    pod.create()
    address = f"{pod.status('podIP')}:8000"
    _wait(lambda: address in pod.registry("services checkout"), "the registration")
    assert pod.get(8000) == CART
    _wait(lambda: "checkout" in pod.registry("callers shop"), "the caller")
    assert "SERVICE_REGISTRY_PORT=tcp" in pod.kubectl("exec checkout -c proxy -- env")
    assert 'calls_total{status="2xx"} 2\n' in pod.get(8181, "/-/metrics")
    assert pod.code("/shop/cart") == "404"
    assert pod.get(8180, "/shop/cart") == "curl 7"  # connection refused

    pod.kubectl("exec checkout -c proxy -- sh -c 'kill 1' || true")
    restarts = "initContainerStatuses[0].restartCount"
    _wait(lambda: pod.status(restarts) == "1", "a new sidecar")
    _wait(lambda: pod.get(8000) == CART, "a call through the new sidecar")
    assert pod.status("containerStatuses[0].restartCount") == "0"

    assert pod.delete() == WHOLE_LOG


def test_pod_outlasts_an_outage_and_a_new_pod_waits_for_its_end(pod):
    pod.create()
    _wait(lambda: pod.get(8000) == CART, "a call")
    pod.kubernetes.kubectl(f"scale {REPLICAS} --replicas=0")
    _wait(lambda: "No replica" in pod.kubectl("logs checkout -c proxy"), "the outage")
    assert (pod.get(8000), pod.code("/-/ready")) == (CART, "200")
    assert pod.delete() == WHOLE_LOG

    pod.create()
    _wait(lambda: pod.code("/-/ready") == "503", "a proxy without lists")
    assert pod.status("phase") == "Pending"
    pod.kubernetes.kubectl(f"scale {REPLICAS} --replicas=3")
    _wait(lambda: pod.get(8000) == CART, "a call after the outage")
    assert pod.status("initContainerStatuses[0].restartCount") == "0"
    assert pod.delete() == WHOLE_LOG
