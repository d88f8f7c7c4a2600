"""A running StatefulSet is changed by the steps of docs/kubernetes.md.

The pods are containers, and the test stands for Kubernetes. "No request fails" means
those of a client that keeps its connections and repeats nothing.
"""

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from cluster.links.keys import generate_key
from tests.k8s.cert_manager import issued
from tests.k8s.kubectl import Kubectl, kubectl_for
from tests.k8s.manifests import K8S, render, render_with
from tests.k8s.pods import Ended
from tests.k8s.statefulset import StatefulSet, Wanted, delete_all, running
from tests.support.figures import FIGURE
from tests.support.pages import steps
from tests.support.processes.duties import listed, register, wait_listed
from tests.support.processes.http import ask
from tests.support.processes.strict_client import StrictClient
from tests.support.processes.waiting import wait_until

pytestmark = pytest.mark.docker

PAGE = "docs/kubernetes.md"
FOURTH = "service-registry-3"
KEY_SECRET = "service-registry-raft"
# Within 3 s on an idle machine. Without the new address it takes as long as the old one
# stays in the caches: 30 s.
WRITES_AGAIN_S = 15.0
# A removed replica turns unready at once, and answers reads for 10 s more.
UNREADY_S = 5.0
ENDS_S = 60.0

Tell = Callable[[str, str], None]


@pytest.fixture(scope="module")
def replicas() -> Iterator[StatefulSet]:
    """Run the overlay for production."""
    key = {"raft.key": generate_key() + "\n"}
    with running(render(K8S / "overlays" / "prod"), {KEY_SECRET: key}) as made:
        yield made


@pytest.fixture(scope="module")
def kubectl(replicas: StatefulSet) -> Iterator[Kubectl]:
    """Run commands of the page."""
    with kubectl_for(replicas) as made:
        yield made


def test_no_request_fails_in_a_rolling_restart(
    replicas: StatefulSet, record_property: Tell
) -> None:
    with StrictClient(replicas.pick, replicas.urls) as client:
        replicas.restart()
        replicas.wait_settled()
        client.wait_used()
    record_property(FIGURE, client.check(replicas.urls))


def test_no_request_fails_from_three_replicas_to_five_and_back(
    replicas: StatefulSet, kubectl: Kubectl, tmp_path: Path, record_property: Tell
) -> None:
    grow, *shrink, clean_up = steps("From three replicas to five, and back", PAGE)
    with StrictClient(replicas.pick, replicas.urls) as client:
        render_with("prod", ("five",), tmp_path)
        kubectl.run(grow, overlay=tmp_path)
        assert _members(replicas) == 5
        for block in shrink:
            kubectl.run(block)
        render_with("prod", (), tmp_path)
        kubectl.run(clean_up, overlay=tmp_path)
        replicas.wait_settled()
        client.wait_used()
    assert _members(replicas) == 3
    record_property(FIGURE, client.check(replicas.urls))


def test_two_replicas_that_are_replaced_at_once_soon_take_writes(
    replicas: StatefulSet, record_property: Tell
) -> None:
    others = replicas.pods[1:]
    with StrictClient(replicas.pick, replicas.urls) as client:
        delete_all(others)
        replicas.wait(lambda: all(pod.is_there for pod in others), "two new pods")
        started_s = max(pod.started_s for pod in others)
        wait_until(lambda: client.first_write_s(started_s) is not None, "a write")
        replicas.wait_settled()
    write_s = client.first_write_s(started_s)
    assert write_s is not None
    record_property(FIGURE, f"writes after {write_s - started_s:.1f} s")
    assert write_s - started_s < WRITES_AGAIN_S
    client.check_reads()


def test_the_last_replica_stays_ready(replicas: StatefulSet) -> None:
    survivor, *others = replicas.pods
    service_id = register(survivor.url, "last", "10.1.2.3", 80, ttl_seconds=0)
    wait_listed(replicas.urls, "last", {service_id})
    with replicas.lost(*others):
        assert survivor.passes("livenessProbe")
        assert survivor.passes("readinessProbe")
        assert listed(survivor.url, "last") == {service_id}

    replicas.wait_settled()
    register(survivor.url, "last", "10.1.2.4", 80, ttl_seconds=0)


def test_a_cluster_continues_from_one_volume_of_three(
    replicas: StatefulSet, kubectl: Kubectl, tmp_path: Path
) -> None:
    survivor, *others = replicas.pods
    volumes = replicas.node.volumes
    service_id = register(survivor.url, "kept", "10.1.2.5", 80, ttl_seconds=0)
    wait_listed(replicas.urls, "kept", {service_id})
    # One more replica was a member for a while, and its volume was not deleted.
    assert _add_a_fourth(replicas, tmp_path).code == 0
    volumes.rename_claim(f"data-{FOURTH}", "former")

    (recover,) = steps("When two of three volumes are lost", PAGE)
    with replicas.lost(*others):
        replicas.scale(0)
        replicas.wait(lambda: not replicas.pods, "the end of the survivor")
        volumes.rename_claim(f"data-{survivor.name}", "elsewhere")
        failed = kubectl.paste(recover)
        assert failed.code != 0
        assert "there is no catalog in it" in failed.said
        assert replicas.wanted.replicas == 0
        volumes.delete_claim(f"data-{survivor.name}")
        volumes.rename_claim("elsewhere", f"data-{survivor.name}")
    kubectl.run(recover)
    replicas.wait_settled()
    wait_listed(replicas.urls, "kept", {service_id})

    volumes.rename_claim("former", f"data-{FOURTH}")
    refused = _add_a_fourth(replicas, tmp_path)
    assert refused.code != 0
    assert "its data directory is of another cluster" in refused.said


def test_no_request_fails_from_the_key_to_certificates(
    replicas: StatefulSet, kubectl: Kubectl, tmp_path: Path, record_property: Tell
) -> None:
    switch, end = steps("From the Raft key to certificates", PAGE)
    overlay = tmp_path / "overlay"
    overlay.mkdir()
    manifests = render_with("prod", ("raft-tls",), overlay)
    for name, files in issued(manifests, tmp_path).items():
        replicas.node.volumes.create_secret(name, files)
    with StrictClient(replicas.pick, replicas.urls) as client:
        kubectl.run(switch, overlay=overlay)
        advice = f"the secret {KEY_SECRET}"
        wait_until(lambda: advice in _doctor(replicas), "the advice to end the switch")
        kubectl.run(end)
        wait_until(lambda: _take_certificates_alone(replicas), "the end of the switch")
        client.wait_used()
    record_property(FIGURE, client.check(replicas.urls))


def test_no_read_fails_at_a_replica_that_is_removed_while_it_runs(
    replicas: StatefulSet, record_property: Tell
) -> None:
    first, *_, removed = replicas.pods
    with StrictClient(replicas.pick, replicas.urls) as client:
        done = first.execute("registry", "member", "remove", removed.name)
        assert done.code == 0, done.said
        wait_until(
            lambda: not removed.passes("readinessProbe"),
            "an unready replica",
            deadline_s=UNREADY_S,
        )
        removed.wait_end(ENDS_S)
        assert f"registry member add {removed.name}" in removed.logs()
    record_property(FIGURE, client.check_reads())


def _add_a_fourth(replicas: StatefulSet, folder: Path) -> Ended:
    """Add a replica to the cluster, and remove it; return how adding it went."""
    first, three = replicas.pods[0], replicas.wanted
    replicas.wanted = Wanted(render_with("prod", ("five",), folder), 4)
    replicas.wait(lambda: len(replicas.pods) == 4, "one more pod")
    added = first.execute("registry", "member", "add", FOURTH, "--wait", "120")
    replicas.wanted = three
    # The update of another pod may have begun, and two of four members are no majority.
    replicas.wait_settled()
    removed = first.execute("registry", "member", "remove", FOURTH)
    assert removed.code == 0, removed.said
    return added


def _doctor(replicas: StatefulSet) -> str:
    return replicas.pods[0].execute("registry", "doctor").said


def _take_certificates_alone(replicas: StatefulSet) -> bool:
    states = [ask(url, "/cluster") for url in replicas.urls]
    return all(state["raft_security"] == ["certificate"] for state in states)


def _members(replicas: StatefulSet) -> int:
    members = ask(replicas.pods[0].url, "/cluster")["members"]
    assert isinstance(members, list)
    return len(members)
