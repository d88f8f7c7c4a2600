"""Read replicas come and go on several nodes, with the commands of the manual.

The library would fall back on the members if the Service were empty. So a strict client
runs, too, which repeats nothing.
"""

import itertools
from contextlib import contextmanager

import pytest

from tests.k8s.real.release import ANY, PAGE, ROLL_BACK, UPGRADE
from tests.k8s.real.spread import TEST_POD, drilled, installed_on, library_in_use, wait
from tests.support.pages import replaced, steps

pytestmark = pytest.mark.kubernetes

WITH_READERS = f"{UPGRADE.strip()} --values read.yaml"
ONE = f"{WITH_READERS} --set readReplicas.replicas=1"
RECOVERY = "docs/operations/recovery.md"
_clients = itertools.count(1)


@pytest.fixture(scope="module")
def blue(tmp_path_factory):
    with installed_on(tmp_path_factory.mktemp("nodes"), nodes=4, cpu="100m") as blue:
        (values,) = steps("Read replicas", PAGE, "yaml")
        (blue.kubernetes.folder / "read.yaml").write_text(values)
        yield blue


@contextmanager
def in_use(blue, tell):
    with library_in_use(blue, tell), blue.under_load(next(_clients)) as seen:
        yield
    assert not seen.has_failed, seen.verdict
    tell(seen.verdict)


def wait_served_by(blue, count, component="read-replica"):
    """Wait until the Service leads to these pods alone, and return their ids."""

    def pods():
        return blue.replicas(".metadata.uid", component)

    def serve():
        return len(found := pods()) == count and {*blue.endpoints()} == {*found}

    wait(serve, f"{count} pods of {component} in the Service")
    return {*pods().values()}


def test_no_request_fails_from_none_to_four_to_one_and_through_an_upgrade(blue, tell):
    debug = "--set settings.SERVICE_REGISTRY_LOG_LEVEL=debug"
    members = wait_served_by(blue, 3, "replica")
    with drilled(blue), in_use(blue, tell):
        with pytest.raises(AssertionError, match="pre-upgrade hooks failed"):
            blue.paste(f"{WITH_READERS} {debug}")

        blue.paste(WITH_READERS)
        four = wait_served_by(blue, 4)
        assert len({*blue.replicas(".spec.nodeName", "read-replica").values()}) == 3
        blue.wait_well()
        assert "saved" in blue.paste(*steps("Backups", PAGE))

        blue.paste(ONE)
        assert wait_served_by(blue, 1) < four
        assert {*blue.replicas(".metadata.uid").values()} == members

        blue.paste(f"{ONE} {debug}")
        assert wait_served_by(blue, 1).isdisjoint(four)

        blue.paste(f"{UPGRADE.strip()} {debug}")
        assert wait_served_by(blue, 3, "replica").isdisjoint(members)
    tell((blue.kubernetes.folder / "drill.log").read_text())


def test_members_go_on_serving_if_read_replicas_do_not_start(blue, tell):
    keep = "helm -n $ns upgrade $release k8s/chart --reuse-values --wait"
    on = f"{keep} --set readReplicas.enabled=true"
    broken = f"{on} --set readReplicas.existingSecret=missing"
    with in_use(blue, tell):
        with pytest.raises(AssertionError, match="UPGRADE FAILED"):
            blue.paste(f"{broken} --timeout 40s")
        with pytest.raises(AssertionError, match="pre-upgrade hooks failed"):
            blue.paste(f"{broken} --set podAnnotations.restart=now")
        wait_served_by(blue, 3, "replica")

        blue.paste(f"{on} --set readReplicas.maxReplicas=3")
        wait_served_by(blue, 2)

        blue.paste(f"{keep} --set readReplicas.enabled=false")
        wait_served_by(blue, 3, "replica")
        blue.paste(ROLL_BACK)
        blue.paste(keep)
        wait_served_by(blue, 2)


def test_no_request_fails_with_a_new_raft_key_and_then_with_certificates(blue, tell):
    (rotate,) = steps("Rotate the Raft key", PAGE)
    sooner = "kubectl -n $ns annotate pod --all --overwrite seen=$keys; sleep 20"
    on = "--reuse-values --wait --set readReplicas.enabled=true"
    blue.paste(f"helm -n $ns upgrade $release k8s/chart {on}")
    read_key = (
        "kubectl -n $ns exec deployment/$name-read -- cat /run/secrets/raft/raft.key"
    )
    before, first = blue.paste(read_key), wait_served_by(blue, 2)
    with in_use(blue, tell):
        blue.paste(replaced(rotate, {"sleep 200": sooner}))
        assert blue.paste(read_key) != before
        assert wait_served_by(blue, 2) == first

        blue.paste(*steps("From the Raft key to certificates", PAGE))
        assert wait_served_by(blue, 2).isdisjoint(first)
        blue.refresh_volumes()
        blue.wait_well()


def test_new_install_has_read_replicas_that_start_over_after_a_restore(blue):
    blue.paste("helm -n $ns uninstall $release --wait --cascade foreground")
    blue.paste(*steps("Uninstall", PAGE))
    blue.paste(replaced(WITH_READERS, {" upgrade ": " install "}))
    wait_served_by(blue, 4)
    blue.wait_well()

    blue.paste(f"{ANY} registry register saved 10.1.2.3 5 --ttl 0")
    assert "saved" in blue.paste(*steps("Backups", PAGE))
    blue.paste(f"{TEST_POD} registry register too-late 10.1.2.3 8 --ttl 0")
    blue.paste(*steps("Helm: all volumes are lost", RECOVERY))
    wait(lambda: "read replicas: 4" in blue.doctor(), "all read replicas")
    wait_served_by(blue, 4)
    listed = blue.paste(f"{TEST_POD} registry services").split()
    assert {*listed} & {"saved", "too-late"} == {"saved"}
