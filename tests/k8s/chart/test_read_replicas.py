"""What the chart renders for read replicas."""

import pytest

from cluster.members import READER_ID
from registry.commands.operate.chart.read_replicas import SERVES
from tests.k8s.chart.rendering import rendered
from tests.k8s.manifests import volume_files

pytestmark = pytest.mark.clients

ON = {"enabled": True}
WITHOUT = {
    "secure": True,
    "backup": ON,
    "dns": ON,
    "monitoring": {"serviceMonitor": True},
}
WITH = WITHOUT | {"readReplicas": ON}


@pytest.fixture(scope="module")
def release():
    return rendered(WITH, "a", "space")


def read_replicas(manifests):
    (pods,) = manifests.chosen({"app.kubernetes.io/component": "read-replica"})
    return pods


def test_members_do_not_change(release):
    before = rendered(WITHOUT, "a", "space")
    for kind in ("StatefulSet", "PodDisruptionBudget", "ServiceMonitor"):
        assert release.find(kind, "a") == before.find(kind, "a")


def test_clients_reach_the_read_replicas_and_backups_the_members(release):
    def selected(selector):
        return [pods.maker["metadata"]["name"] for pods in release.chosen(selector)]

    for name in ("a", "a-dns"):
        selector = release.find("Service", name)["spec"]["selector"]
        assert (selected(selector), selector[SERVES]) == (["a-read"], "true")
    assert selected(release.find("Service", "a-headless")["spec"]["selector"]) == ["a"]
    for name, budget in release.of("PodDisruptionBudget"):
        assert selected(budget["spec"]["selector"]["matchLabels"]) == [
            name.partition("/")[2]
        ]
    (backup,) = release.chosen({"app.kubernetes.io/component": "backup"})
    urls = backup.spec["containers"][0]["args"][-1].split(",")
    assert urls == [f"https://a-{n}.a-headless.space.svc:8100" for n in range(3)]


def test_read_replicas_have_a_scrape_job_of_their_own(release):
    monitor = release.find("ServiceMonitor", "a-read")["spec"]
    assert monitor["endpoints"][0]["relabelings"][0]["replacement"] == "space/a-read"
    labels = release.find("Service", "a-read")["metadata"]["labels"]
    assert monitor["selector"]["matchLabels"].items() <= labels.items()
    annotations = read_replicas(release).template["metadata"]["annotations"]
    assert "prometheus.io/scrape" not in annotations


@pytest.mark.parametrize(
    ("values", "secret"),
    [
        ({}, "a-read-key"),
        ({"raft": {"certificates": True}}, "a-raft-read"),
        ({"readReplicas": ON | {"existingSecret": "own"}}, "own"),
    ],
)
def test_read_replicas_get_nothing_that_can_vote_and_no_token(values, secret):
    pods = read_replicas(rendered(WITH | values, "a"))
    files = [file for volume in pods.spec["volumes"] for file in volume_files(volume)]
    sources = {name for name, path, _ in files if not str(path).endswith(".toml")}
    assert sources == {secret, "a-tls", "a-tokens"}


def test_their_certificate_names_no_member():
    values = WITH | {"raft": {"certificates": True}, "certManager": ON}
    spec = rendered(values, "a").find("Certificate", "a-raft-read")["spec"]
    assert (spec["dnsNames"], spec["issuerRef"]) == ([READER_ID], {"name": "a-raft"})


def test_autoscaler_owns_the_number_and_no_drain_evicts_the_only_pod(release):
    assert read_replicas(release).maker["spec"]["replicas"] == 2
    assert not list(release.of("HorizontalPodAutoscaler"))
    scaled = rendered({"readReplicas": ON | {"replicas": 1, "maxReplicas": 8}}, "a")
    assert "replicas" not in read_replicas(scaled).maker["spec"]
    spec = scaled.find("HorizontalPodAutoscaler", "a-read")["spec"]
    assert (spec["minReplicas"], spec["maxReplicas"]) == (1, 8)
    assert scaled.find("PodDisruptionBudget", "a-read")["spec"]["minAvailable"] == 1


def test_resources_of_the_members_are_the_default():
    own = {"resources": {"requests": {"cpu": 1}}}
    values = {"resources": {"limits": {"memory": "2Gi"}}, "readReplicas": ON | own}
    assert read_replicas(rendered(values)).spec["containers"][0]["resources"] == {
        "requests": {"cpu": 1, "memory": "256Mi"},
        "limits": {"memory": "2Gi"},
    }
