"""The Deployment of deploy.md, beside the chart with tokens and TLS."""

import shlex

import pytest

from bench.launchers.waiting import wait_until
from tests.deploy.rolling import traffic
from tests.deploy.rolling.traffic import PAGE, WAIT_S
from tests.k8s.real.cluster import running
from tests.support.pages import replaced, steps

pytestmark = pytest.mark.kubernetes

IMAGE = f"{traffic.IMAGE}-pod"
LOGIN = "Services log in with their ServiceAccount", "docs/operations/kubernetes.md"
INSTALL = """
name=service-registry ns=service-registry
kubectl create namespace shop
kubectl label namespace shop pod-security.kubernetes.io/enforce=restricted
helm -n $ns install $name k8s/chart --create-namespace --values values.yaml --wait \
  --set secure=true,sync.enabled=true,sync.cluster=prod --set 'sync.namespaces={shop}'
"""


@pytest.fixture
def kubernetes(tmp_path_factory):
    """A cluster with the images of shop, and the pod payments as their caller."""
    values, payments = steps(*LOGIN, "yaml")
    with running(tmp_path_factory.mktemp("node")) as made:
        for version in "12":
            traffic.build(IMAGE, version, 'ENTRYPOINT ["/shop"]')
        made.load(f"{IMAGE}:1", f"{IMAGE}:2")
        (made.folder / "values.yaml").write_text(values)
        made.paste(INSTALL + steps(*LOGIN)[0])
        apply(made, replaced(payments, {"YOUR.REGISTRY/": ""}))
        yield made


def apply(kubernetes, objects):
    kubernetes.paste(f"kubectl apply -f - <<< {shlex.quote(objects)}")


def test_no_post_fails_in_a_rollout(kubernetes, tmp_path, tell):
    def count(word, command):
        return kubernetes.paste(f"kubectl -n shop {command} || true").count(word)

    ours = {"YOUR.REGISTRY/shop": IMAGE}
    (objects,), (deploy,) = steps("Kubernetes", PAGE, "yaml"), steps("Kubernetes", PAGE)
    apply(kubernetes, replaced(objects, ours))
    listed = "exec payments -- registry services shop"
    wait_until(lambda: count(":9000", listed) == 2, "both pods", deadline_s=WAIT_S)
    inside = (
        f"{kubernetes.folder}/bin/kubectl",
        "-nshop",
        "exec",
        "-i",
        "payments",
        "--",
    )

    with traffic.posting(inside, tmp_path) as results:
        kubernetes.paste(replaced(deploy, ours))
        wait_until(
            lambda: count("pod/shop-", "get pods --output name") == 2,
            "the end of the old pods",
            deadline_s=WAIT_S,
        )

    tell(f"POSTs by their result: {dict(results)}")
    assert results.keys() == {"1", "2"}, results

    ask = "kubectl -n service-registry"
    kubernetes.paste(f"{ask} scale deployment/service-registry-sync --replicas 0")
    syncs = f"{ask} exec statefulset/service-registry -- registry sync list"
    wait_until(
        lambda: " gone " in kubernetes.paste(syncs), "its end", deadline_s=WAIT_S
    )
    again = replaced(deploy, {"YOUR.REGISTRY/shop:2": f"{IMAGE}:1"})
    kubernetes.paste(f"! {{\n{again}\n}}")
    assert count(f"{IMAGE}:2", "get deployment shop --output wide") == 1
