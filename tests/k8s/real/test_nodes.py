"""High availability on several nodes, with the commands of the manual.

The tests share a release with the page's values, and one drill, whose verdict comes
after the last test. The first node runs only the clients. Each test leaves three
replicas, and five nodes that may take one.
"""

import pytest

from tests.k8s.real.layout import FIRST_NODE, NODES
from tests.k8s.real.release import NAMESPACE, PAGE, UPGRADE
from tests.k8s.real.spread import (
    SHOP_POD,
    TEST_POD,
    drilled,
    installed_on,
    library_in_use,
    wait,
)
from tests.support.pages import replaced, steps

pytestmark = pytest.mark.kubernetes

RECOVERY = "docs/operations/recovery.md"
OWN_PODS_ONLY = """
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: own-pods-only, namespace: shop}
spec:
  podSelector: {}
  ingress: [{from: [{podSelector: {}}]}]
"""


@pytest.fixture(scope="module")
def installed(tmp_path_factory):
    with installed_on(tmp_path_factory.mktemp("nodes"), nodes=6) as blue:
        yield blue


@pytest.fixture(scope="module")
def blue(installed):
    with drilled(installed):
        yield installed


def test_replicas_are_in_three_zones_and_only_they_reach_the_raft_port(installed):
    nodes = installed.replicas(".spec.nodeName").values()
    assert len({NODES[node].zone for node in nodes}) == 3

    def connects(pod, address, port):
        code = (
            f"import socket; print(socket.socket().connect_ex(('{address}', {port})))"
        )
        return installed.paste(f'{pod} python -c "{code}"').strip() == "0"

    for address in installed.replicas(".status.podIP").values():
        assert connects(SHOP_POD, address, 8100)
        assert not connects(SHOP_POD, address, 8101)
        assert connects("kubectl -n $ns exec $name-0 --", address, 8101)


def test_policy_of_the_page_admits_checks_into_a_closed_namespace(installed):
    blue = installed
    (admit,) = steps("Network policy and service mesh", PAGE, "yaml")
    address = blue.paste("kubectl -n shop get pod payments -o jsonpath={.status.podIP}")
    register = f"register checked {address} 8000 --id checked --check tcp --interval 1s"
    blue.paste(f"{TEST_POD} registry {register} --ttl 0")

    def is_listed():
        return address in blue.paste(f"{TEST_POD} registry route checked || true")

    wait(is_listed, "a passing check")
    blue.apply(OWN_PODS_ONLY)
    wait(lambda: not is_listed(), "failed checks")
    why = blue.paste(f"{TEST_POD} registry why checked || true")
    assert "NetworkPolicy" in why

    blue.apply(replaced(admit, {".name: service-registry": f".name: {NAMESPACE}"}))
    wait(is_listed, "passing checks")
    blue.paste(f"{TEST_POD} registry deregister checked")


def test_no_request_fails_while_each_node_is_drained(blue, tell):
    (drain,) = steps("Drain a node", PAGE)
    before = blue.replicas(".metadata.uid")
    with library_in_use(blue, tell):
        # As a careless script would: only the disruption budget makes it wait.
        for node in sorted(set(blue.kubernetes.nodes.alive()) - {FIRST_NODE}):
            blue.paste(replaced(drain, {"NODE": node}))
            blue.paste(f"kubectl uncordon {node}")
        blue.wait_whole()
    assert not set(before.values()) & set(blue.replicas(".metadata.uid").values())


def test_no_request_fails_while_the_leader_dies_and_an_upgrade_is_refused(blue, tell):
    if blue.leader()[0] == "blue-2":
        # An upgrade begins with the last pod, so it would stop no second one.
        blue.paste("kubectl -n $ns delete pod $name-2")
        blue.wait_whole()
    pod, node = blue.leader()
    change = "--set settings.SERVICE_REGISTRY_LOG_LEVEL=debug"
    before = blue.replicas(".metadata.uid")
    with library_in_use(blue, tell):
        blue.kill(pod, node)
        assert "2 of 3 replicas answer" in blue.doctor()

        with pytest.raises(AssertionError, match="pre-upgrade hooks failed"):
            blue.paste(f"{UPGRADE.strip()} {change}")
        why = blue.paste("kubectl -n $ns logs job/$name-setup")
        assert f"would stop blue-2 while {pod} is down" in why

        blue.kubernetes.boot(node)
        blue.wait_whole()
        blue.paste(UPGRADE)
    assert blue.replicas(".metadata.uid") == before


def test_no_request_fails_from_three_replicas_to_five_and_back(blue, tell):
    grow, shrink = steps("From three replicas to five, and back", PAGE)

    def voters():
        return [one["votes"] for one in blue.status()["members"]]

    with library_in_use(blue, tell):
        blue.paste(grow)
        assert voters() == [True] * 5
        blue.wait_whole(5)
        blue.paste(shrink)
        assert voters() == [True] * 3
        blue.wait_whole()


def test_no_request_fails_while_a_node_with_leader_and_backups_is_replaced(blue, tell):
    (new_replica,) = steps("Helm or kustomize: one volume is lost", RECOVERY)
    (new_backups,) = steps("Replace a lost backup volume", PAGE)
    (save,) = steps("Backups", PAGE)
    kubernetes = blue.kubernetes
    spare = next(name for name in NODES if not (kubernetes.folder / name).exists())
    kubernetes.boot(spare)
    pod, node = blue.leader()
    with blue.only_on(node):
        blue.paste(new_backups)
    assert "saved" in blue.paste(save)

    with library_in_use(blue, tell):
        blue.kill(pod, node)
        # The next scheduled backup would wait for the node, and hold the claim.
        blue.paste("kubectl -n $ns create job stuck --from=cronjob/$name-backup")
        blue.paste(f"kubectl delete node {node}")
        blue.paste(replaced(new_replica, {"NUMBER": pod.rpartition("-")[2]}))
        blue.wait_whole()
        blue.paste(new_backups)
        assert "saved" in blue.paste(save)

    assert "payments" in blue.paste(f"kubectl -n $ns exec {pod} -- registry services")
