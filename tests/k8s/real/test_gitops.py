"""The chart as Argo CD applies it, without tokens (`make test-kubernetes`).

Argo CD renders with `helm template`, so no template sees the cluster. It runs the hooks
before every sync, also before a rollback, and applies the rest if they succeed.
"""

import json
import re
import shlex

import pytest
import yaml

from bench.launchers.waiting import wait_until
from tests.k8s.real.client import calling
from tests.k8s.real.cluster import running
from tests.k8s.real.release import Release
from tests.support.pages import replaced, steps

pytestmark = pytest.mark.kubernetes

DEBUG = {"settings": {"SERVICE_REGISTRY_LOG_LEVEL": "debug"}}
RECOVERY = "docs/operations/recovery.md"
FIRST = "kubectl -n $ns exec $name-0 --"


class Refused(Exception):
    pass


@pytest.fixture(scope="module")
def red(tmp_path_factory):
    with running(tmp_path_factory.mktemp("node")) as kubernetes:
        release = Release(kubernetes, "release=red name=red ns=git")
        release.paste("kubectl create namespace $ns")
        sync(release, {})
        yield release


def apply(release, objects):
    (release.kubernetes.folder / "objects.yaml").write_text(yaml.safe_dump_all(objects))
    release.paste("kubectl -n $ns apply -f objects.yaml")


def run_hooks(release, values):
    """Return the objects that are no hooks."""
    given = shlex.quote(json.dumps(values))
    text = release.paste(f"helm -n $ns template $release k8s/chart -f - <<< {given}")
    by_hook = {}
    for one in filter(None, yaml.safe_load_all(text)):
        hook = one["metadata"].get("annotations", {}).get("helm.sh/hook", "")
        by_hook.setdefault(hook, []).append(one)
    release.paste("kubectl -n $ns delete job,role $name-setup --ignore-not-found")
    apply(release, by_hook["pre-install,pre-upgrade"])
    ended = (
        "kubectl -n $ns get job $name-setup -o jsonpath={.status.conditions[*].type}"
    )
    wait_until(lambda: release.paste(ended), "the end of the job", deadline_s=300)
    if "Fail" in release.paste(ended):
        raise Refused(release.paste("kubectl -n $ns logs job/$name-setup"))
    return by_hook[""]


def sync(release, values, *, waits=True):
    apply(release, run_hooks(release, values))
    if waits:
        release.paste("kubectl -n $ns rollout status statefulset/$name")


def voters(release):
    said = json.loads(release.paste(f"{FIRST} registry member list --output json"))
    return [one["votes"] for one in said["members"]]


def test_one_value_grows_and_shrinks_the_cluster_also_after_an_interruption(red, tell):
    with calling(red.kubernetes, 1, "red -n git") as seen:
        run_hooks(red, {"replicas": 5})
        assert voters(red) == [True] * 3 + [False] * 2
        red.paste(f"{FIRST} registry member add vm")
        sync(red, {"replicas": 3})
        assert voters(red) == [True] * 3 + [False]
        red.paste(f"{FIRST} registry member remove vm")

        sync(red, {"replicas": 5})
        assert voters(red) == [True] * 5
        with pytest.raises(Refused, match="5 replicas run, but these values do not"):
            sync(red, {})

        run_hooks(red, {"replicas": 3})
        sync(red, {"replicas": 3})
        assert voters(red) == [True] * 3
    assert not seen.has_failed, seen.verdict
    tell(seen.verdict)


def test_upgrade_is_refused_only_if_it_would_stop_a_second_replica(red):
    # A claim that never binds keeps the first pod down.
    claim = {
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "metadata": {"name": "data-red-0"},
        "spec": {
            "accessModes": ["ReadWriteOnce"],
            "storageClassName": "none",
            "resources": {"requests": {"storage": "1Gi"}},
        },
    }
    red.paste("kubectl -n $ns delete statefulset $name --cascade=orphan")
    red.paste("kubectl -n $ns delete pod/$name-0 pvc/data-$name-0")
    apply(red, [claim])
    sync(red, {}, waits=False)

    with pytest.raises(Refused, match="stop red-2 while red-0 is down") as refused:
        sync(red, DEBUG)
    (revision,) = re.findall(r"upgradeAnyway=(\w+)", str(refused.value))
    run_hooks(red, DEBUG | {"upgradeAnyway": revision})

    (replace,) = steps("Helm or kustomize: one volume is lost", RECOVERY)
    red.paste(replaced(replace, {"NUMBER": "0"}))
    red.paste("kubectl -n $ns rollout status statefulset/$name")


def test_sync_repairs_the_pod_that_the_sync_before_it_has_broken(red):
    sync(red, {"resources": {"requests": {"cpu": "1000"}}}, waits=False)
    phase = "kubectl -n $ns get pod $name-2 -o jsonpath={..reason} || true"
    wait_until(lambda: "Unschedulable" in red.paste(phase), "a pod", deadline_s=60)
    sync(red, DEBUG)
    assert "3 of 3 replicas answer" in red.doctor()
