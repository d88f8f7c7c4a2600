"""The steps of kubernetes.md, on a real Kubernetes (`make test-kubernetes`).

The tests share a release with the page's values, and each leaves three replicas.
"""

import json
import re
import shlex
import shutil

import pytest
import yaml

from bench.launchers.waiting import wait_until
from deploy.version import VERSION
from tests.k8s.manifests import K8S
from tests.k8s.real.client import calling
from tests.k8s.real.cluster import running
from tests.k8s.real.release import (
    ANY,
    NAMESPACE,
    PAGE,
    ROLL_BACK,
    UPGRADE,
    VOLUMES_S,
    Release,
)
from tests.support.pages import replaced, steps

pytestmark = pytest.mark.kubernetes

RECOVERY = "docs/operations/recovery.md"
LOGIN = "Services log in with their ServiceAccount"
(FINALIZE,) = steps("Finalize in Kubernetes", "docs/operations/upgrades.md")
TRUST = "SERVICE_REGISTRY_CA_FILE=/run/secrets/tls/ca.crt"
# The commands of the manuals of 0.3.0 to 0.6.0.
FORMER_GROW = """
helm -n $ns upgrade $release k8s/chart --reuse-values --set replicas=5 &&
kubectl -n $ns exec $name-0 -- registry member add $name-3 --wait 120 &&
kubectl -n $ns exec $name-0 -- registry member add $name-4 --wait 120 &&
kubectl -n $ns rollout status statefulset/$name"""
FORMER_SHRINK = """
helm -n $ns upgrade $release k8s/chart --reuse-values --set stoppedReplicas=1 &&
kubectl -n $ns wait --for=delete --timeout=2m pod/$name-4 &&
kubectl -n $ns exec $name-0 -- registry member remove $name-4 &&
helm -n $ns upgrade $release k8s/chart --reuse-values --set stoppedReplicas=2 &&
kubectl -n $ns wait --for=delete --timeout=2m pod/$name-3 &&
kubectl -n $ns exec $name-0 -- registry member remove $name-3 &&
helm -n $ns upgrade $release k8s/chart --reuse-values \\
  --set replicas=3,stoppedReplicas=0 --wait &&
kubectl -n $ns delete pvc data-$name-3 data-$name-4"""
PICKS = """
from registry.client import Registry
with Registry("https://localhost:8100") as registry:
    print(*(registry.route("cart").instance.metadata["pod"] for _ in range(40)))
"""


@pytest.fixture(scope="module")
def blue(tmp_path_factory):
    (values,) = steps("Install", PAGE, "yaml")
    values = replaced(
        values, {"YOUR.REGISTRY/": "", "required": "preferred", "cpu: 1,": "cpu: 100m,"}
    )
    _, install = steps("Install", PAGE)
    with running(tmp_path_factory.mktemp("node")) as kubernetes:
        (kubernetes.folder / "values.yaml").write_text(values)
        release = Release(kubernetes, f"release=blue name=blue ns={NAMESPACE}")
        release.paste(
            "kubectl create namespace shop; kubectl create namespace $ns\n"
            "kubectl label namespace $ns pod-security.kubernetes.io/enforce=restricted"
        )
        release.paste(install.splitlines()[0])
        release.wait_well()
        release.paste(*steps(LOGIN, PAGE))
        yield release


def test_second_release_in_the_namespace_is_a_cluster_of_its_own(blue):
    """Its name suits no Service, and its user id is one that OpenShift might choose."""
    name = "2.registry-of-the-green-team-with-a-name-of-53-letter"
    values = {
        "openshift": True,
        "podSecurityContext": {"runAsUser": 1000660000, "fsGroup": 1000660000},
        "dns": {"enabled": True},
        "xds": {"enabled": True},
        "config": {"dns": {"zone": "green"}},
        "monitoring": {"serviceMonitor": True, "alerts": True, "dashboard": True},
    }
    given = shlex.quote(json.dumps(values))
    install = f"helm -n $ns install {name} k8s/chart --wait --values - <<< {given}"
    green = Release(blue.kubernetes, blue.paste(install).splitlines()[-1])
    green.wait_well()
    green.paste(f"{ANY} registry register lime 10.1.2.3 4 --ttl 0")
    assert not blue.lists("lime")
    address = green.paste("kubectl -n $ns get svc $name-dns -o jsonpath={..clusterIP}")
    for way in ("+notcp", "+tcp"):
        dig = ("dig", f"@{address}", "+short", way, "lime.service.green")
        assert blue.paste(shlex.join(blue.kubernetes.inside(*dig))) == "10.1.2.3\n"

    uninstall = "helm -n $ns uninstall $release --wait --cascade foreground"
    green.paste(uninstall)
    green.paste(install)
    assert green.lists("lime")

    green.paste(uninstall)
    green.paste(*steps("Uninstall", PAGE))
    kinds = "all,pvc,secret,configmap,serviceaccount,role,rolebinding"
    assert "green" not in blue.paste(f"kubectl -n $ns get {kinds} -o name")
    assert "3 of 3 replicas answer" in blue.doctor()


def test_pod_registers_only_the_name_of_its_service_account(blue):
    entries, pod = steps(LOGIN, PAGE, "yaml")
    with (blue.kubernetes.folder / "values.yaml").open("a") as values:
        values.write(entries)
    blue.paste(UPGRADE)
    blue.refresh_volumes()
    host = {"service-registry.service-registry": f"blue.{NAMESPACE}"}
    pod = replaced(pod, {"YOUR.REGISTRY/": ""} | host)
    blue.paste(f"kubectl apply -f - <<< {shlex.quote(pod)}")

    wait_until(lambda: blue.lists("payments"), "the pod", deadline_s=VOLUMES_S)
    # Each replica gets the new entry, and then the issuer's keys, in its own time.
    for command, said in (
        ("services payments", "healthy"),
        ("register orders a 80", "may not do this for orders"),
    ):
        line = f"kubectl -n shop exec payments -- registry {command} 2>&1 || true"
        wait_until(
            lambda line=line, said=said: said in blue.paste(line),
            said,
            deadline_s=VOLUMES_S,
        )


def test_sync_lists_a_pod_and_lets_it_call_a_registered_service(blue):
    page, back = "docs/guides/sync-kubernetes.md", "Call registered services from pods"
    blue.paste(
        f"kubectl -n shop run web --image=service-registry:{VERSION} --port=8000"
        " --expose --command -- python -m http.server 8000"
    )
    install, label = steps("List the pods of a Service", page)
    blue.paste(install)
    blue.paste(steps(back, page)[0])
    blue.refresh_volumes()
    blue.paste(label.splitlines()[0])
    wait_until(lambda: blue.lists("web"), "the pod", deadline_s=VOLUMES_S)
    assert "kubernetes-prod" in blue.paste(label)

    # The pod's own server stands in for a virtual machine.
    address = blue.paste("kubectl -n shop get pod web -o jsonpath={.status.podIP}")
    blue.paste(f"{ANY} registry register Billing_v2 {address} 8000 --ttl 0")
    blue.paste(f"kubectl apply -f - <<< {shlex.quote(*steps(back, page, 'yaml'))}")
    code = (
        "import urllib.request as r; print(r.urlopen('http://billing', None, 3).code)"
    )
    call = f'kubectl -n shop exec web -- python -c "{code}" 2>&1 || true'
    wait_until(lambda: blue.paste(call).strip() == "200", "a call by the name")

    blue.paste("kubectl -n $ns rollout restart deployment/$name-sync")
    blue.paste("kubectl -n $ns rollout status deployment/$name-sync")
    assert blue.lists("web")
    blue.paste("kubectl -n shop delete pod web --wait=false")
    wait_until(lambda: not blue.lists("web"), "the end of the copy")
    blue.paste(*steps("Turn it off", page))
    blue.wait_well()


def test_canary_gets_its_share_by_the_labels_of_its_pod(blue):
    # The name of a sync that an administrator has removed is not free at once.
    page, other_name = "docs/guides/sync-kubernetes.md", {"prod": "canary"}
    for version in ("v1", "v2"):
        blue.paste(
            f"kubectl -n shop run cart-{version} --image=service-registry:{VERSION}"
            f" --labels=app=cart,app.kubernetes.io/version={version}"
            " --command -- python -m http.server 8000"
        )
    blue.paste(
        "kubectl -n shop create service clusterip cart --tcp=80:8000\n"
        "kubectl -n shop label service cart service-registry/{sync=true,version=v9}"
    )
    may = (
        "kubectl -n shop auth can-i list pods --as=system:serviceaccount:$ns:$name-sync"
    )
    blue.paste(replaced(steps("List the pods of a Service", page)[0], other_name))
    assert blue.paste(f"{may} || true") == "no\n"
    blue.paste(*steps("Versions and tags of pods", page))
    blue.refresh_volumes()

    def versions():
        said = blue.paste(f"{ANY} registry services cart --output json || echo {{}}")
        found = json.loads(said).get("instances", ())
        return {one["metadata"]["pod"]: one.get("version") for one in found}

    def picked():
        said = blue.paste(f"{ANY} env {TRUST} python -c {shlex.quote(PICKS)}")
        return set(said.split())

    wanted = {"cart-v1": "v1", "cart-v2": "v2"}
    wait_until(lambda: versions() == wanted, "the versions", deadline_s=VOLUMES_S)
    for pct, pods in ((0, {"cart-v1"}), (50, set(wanted)), (100, {"cart-v2"})):
        shares = {"v1": 100 - pct, "v2": pct}
        split = [{"subset": {"version": v}, "pct": n} for v, n in shares.items()]
        policy = shlex.quote(json.dumps({"routes": [{"split": split}]}))
        blue.paste(
            f"kubectl -n $ns exec -i $name-0 -- registry policy cart set - <<< {policy}"
        )
        wait_until(lambda pods=pods: picked() == pods, f"calls to {pods}")

    blue.paste("kubectl -n shop delete service,pod --selector app=cart --wait=false")
    blue.paste(replaced(*steps("Turn it off", page), other_name))
    blue.wait_well()


def test_the_test_pod_runs_a_load_test_and_a_drill(blue, tell):
    page = "docs/operations/testing.md"
    start, bench, drill, delete, _ = steps("In Kubernetes", page)
    small = "bench --yes --up-to 500 --for 15 --checked 50 --p99-ms 2000"
    blue.paste(start)

    said = blue.paste(
        replaced(bench, {" -it": "", "registry bench": f"registry {small}"})
    )
    assert "carries 500 instances" in said
    assert said.strip() in (blue.kubernetes.folder / "bench.html").read_text()

    said = blue.paste(f"""
        {replaced(drill.strip(), {" -it": ""})} --yes 2> drill.log &
        until grep -q "is running" drill.log; do kill -0 $!; sleep 1; done
        leader=$(grep -oP "leader is '\\K[^']+" drill.log)
        {replaced(delete, {"LEADER": "$leader"})}
        wait $!
        tail -2 drill.log
    """)
    tell(said)
    for words in ("Passed 1 fault", "took the lead from", "was away"):
        assert words in said
    blue.paste(UPGRADE)
    assert "blue-test" not in blue.paste("kubectl -n $ns get deployments")
    blue.wait_well()


def test_no_request_fails_in_an_upgrade_and_a_rollback(blue, tmp_path, tell):
    """The client logs in as a ServiceAccount, so each new pod needs keys at once."""
    chart = shutil.copytree(K8S / "chart", tmp_path / "chart")
    about = yaml.safe_load((chart / "Chart.yaml").read_text())
    (chart / "Chart.yaml").write_text(yaml.safe_dump(about | {"version": "99.0.0"}))
    entry = {"name": "load", "service_account": "default/default", "admin": True}
    allowed = shlex.quote(f"--set-json=tokens.entries=[{json.dumps(entry)}]")
    blue.paste(f"{UPGRADE.strip()} {allowed}")
    blue.refresh_volumes()
    token = blue.paste(
        "kubectl -n default create token default --audience=service-registry"
    )
    doctor = f"{ANY} env SERVICE_REGISTRY_TOKEN={token.strip()} registry doctor || true"
    wait_until(lambda: "3 of 3" in blue.paste(doctor), "logins", deadline_s=VOLUMES_S)
    secrets = blue.secrets()
    images = "kubectl -n $ns get pod $name-{0,1,2} -o jsonpath={..containers[0].image}"

    with calling(blue.kubernetes, 1, f"blue -n {NAMESPACE}", token.strip()) as seen:
        newer = f"{chart} --set image.tag=dev {allowed}"
        blue.paste(replaced(UPGRADE, {"k8s/chart": newer}))
        assert blue.paste(images).split() == ["service-registry:dev"] * 3
        blue.paste(ROLL_BACK)
        assert blue.paste(images).split() == [f"service-registry:{VERSION}"] * 3

    assert not seen.has_failed, seen.verdict
    tell(seen.verdict)
    assert blue.secrets() == secrets
    assert "no upgrade is pending" in blue.paste(FINALIZE)


@pytest.mark.parametrize(
    ("options", "reason"),
    [
        ("--set image.tag=dev", "would turn tokens off"),
        ("--reuse-values --set tokens.entries[0].name=x", r"token 1 \('x'\) needs"),
        ("--reuse-values --set tls.extraNames={a.example}", "does not name a.example"),
        ("--reuse-values --set settings.SERVICE_TTL=soon", "SERVICE_TTL = 'soon'"),
        ("--reuse-values --set config.log_level=loud", "log_level = 'loud'"),
    ],
)
def test_harmful_upgrade_changes_nothing(blue, options, reason):
    objects = "statefulset/$name configmap/$name-tokens"
    state = f"kubectl -n $ns get {objects} -o jsonpath={{..generation}}{{..data}}"
    before = blue.paste(state)
    with pytest.raises(AssertionError, match=reason):
        blue.paste(f"helm -n $ns upgrade $release k8s/chart {options}")
    assert blue.paste(state) == before


def test_volumes_are_enlarged_while_the_pods_run(blue):
    pods = "kubectl -n $ns get pod $name-{0,1,2} -o jsonpath={.items[*].metadata.uid}"
    before = blue.paste(pods)
    blue.paste(*steps("Memory and disk", PAGE))
    blue.paste("kubectl -n $ns rollout status statefulset/$name")
    sizes = "kubectl -n $ns get pvc data-$name-{0,1,2} -o jsonpath={..requests.storage}"
    assert blue.paste(sizes).split() == ["20Gi"] * 3
    assert blue.paste(pods) == before


def test_cluster_continues_from_one_volume_after_a_wrong_choice(blue):
    blue.paste(f"{ANY} registry register kept 10.1.2.3 4 --ttl 0")
    blue.paste("kubectl -n $ns delete pvc --wait=false data-$name-0 data-$name-1")
    blue.paste("kubectl -n $ns delete pod $name-0 $name-1")
    ready = "kubectl -n $ns get pod $name-0 -o jsonpath={..started} || true"
    wait_until(lambda: blue.paste(ready) == "true", "an empty replica", deadline_s=120)
    (recover,) = steps("Helm: most volumes are lost", RECOVERY)

    with pytest.raises(AssertionError, match="timed out"):
        blue.paste(replaced(recover, {"NUMBER": "0"}))
    blue.paste(replaced(recover, {"NUMBER": "2"}))

    assert blue.lists("kept")
    assert "3 of 3 replicas answer" in blue.doctor()


def test_cluster_returns_from_a_backup_only_if_there_is_one(blue):
    blue.paste(f"{ANY} registry register saved 10.1.2.3 5 --ttl 0")
    said = blue.paste(*steps("Backups", PAGE))
    file = said.partition("saved /backups/")[2].partition(": ")[0]
    assert file in blue.paste(*steps("List the backups", PAGE))
    blue.paste(f"{ANY} registry register too-late 10.1.2.3 8 --ttl 0")
    (restore,) = steps("Helm: all volumes are lost", RECOVERY)

    with pytest.raises(AssertionError, match="timed out"):
        blue.paste(replaced(restore, {"snapshot=": "snapshot=missing"}))
    assert blue.lists("too-late")
    assert f"restoring {file}" in blue.paste(restore)

    assert blue.lists("saved")
    assert not blue.lists("too-late")
    assert "3 of 3 replicas answer" in blue.doctor()


def test_no_request_fails_while_the_raft_key_is_rotated(blue, tell):
    (rotate,) = steps("Rotate the Raft key", PAGE)
    sooner = """
      kubectl -n $ns annotate pod --all --overwrite seen=$keys; changes=$((changes + 1))
      for pod in $name-{0,1,2}; do
        until [ $(kubectl -n $ns logs $pod | grep -c 'is in force') = $changes ]
        do sleep 1; done
      done"""
    secrets = blue.secrets()
    with blue.under_load(2) as seen:
        blue.paste("changes=0\n" + replaced(rotate, {"sleep 200": sooner}))
    assert not seen.has_failed, seen.verdict
    tell(seen.verdict)
    assert blue.secrets() != secrets


def test_no_request_fails_to_certificates_and_five_replicas_and_back(blue, tell):
    page = steps("From three replicas to five, and back", PAGE)
    with blue.under_load(3) as seen:
        blue.paste(*steps("From the Raft key to certificates", PAGE))
        for grow, shrink in (page, (FORMER_GROW, FORMER_SHRINK)):
            blue.paste(grow)
            assert "5 of 5 replicas answer" in blue.doctor()
            with pytest.raises(AssertionError, match="5 replicas run"):
                blue.paste(UPGRADE)
            blue.paste(shrink)
    assert not seen.has_failed, seen.verdict
    tell(seen.verdict)
    assert "3 of 3 replicas answer" in blue.doctor()


def test_reused_values_do_not_undo_a_growth_that_has_timed_out(blue):
    upgrade = "helm -n $ns upgrade $release k8s/chart --reuse-values"
    blue.paste(f"{upgrade} --set replicas=3")
    with pytest.raises(AssertionError, match="not ready"):
        blue.paste(f"{upgrade} --set replicas=5 --wait --timeout 30s")
    blue.paste("kubectl -n $ns rollout status statefulset/$name")

    with pytest.raises(AssertionError, match="would undo that") as refused:
        blue.paste(upgrade)

    override = re.search(r"upgradeAnyway=undo\d+", str(refused.value))[0]
    blue.paste(f"{upgrade} --set {override} --wait")
    assert "3 of 3 replicas answer" in blue.doctor()


def test_reused_values_do_not_bring_back_a_revoked_token(blue):
    upgrade = "helm -n $ns upgrade $release k8s/chart --reuse-values"
    entry = {"name": "leaked", "sha256": "a" * 64, "discover": ["*"]}
    blue.paste(f"{upgrade} --set-json 'tokens.entries={json.dumps([entry])}'")
    # The test pod never becomes ready, as a replica on a dead node would not.
    revoke = f"{upgrade} --set-json tokens.entries=[]"
    stuck = "--set testPod.enabled=true,testPod.resources.requests.cpu=1000"
    for _ in range(2):
        with pytest.raises(AssertionError, match="not ready"):
            blue.paste(f"{revoke} {stuck} --wait --timeout 30s")

    with pytest.raises(AssertionError, match="would undo that"):
        blue.paste(upgrade)

    blue.paste(revoke)
    blue.paste(upgrade)
    assert "leaked" not in blue.paste("kubectl -n $ns get cm $name-tokens -o yaml")


def test_replica_with_a_lost_volume_gets_the_catalog_again(blue):
    blue.paste(f"{ANY} registry register copied 10.1.2.3 6 --ttl 0")
    (replace,) = steps("Helm or kustomize: one volume is lost", RECOVERY)
    blue.paste(replaced(replace, {"NUMBER": "1"}))
    blue.paste("kubectl -n $ns rollout status statefulset/$name")
    assert "copied" in blue.paste("kubectl -n $ns exec $name-1 -- registry services")


def test_new_install_does_not_open_the_kept_catalog(blue):
    blue.paste("helm -n $ns uninstall $release --wait --cascade foreground")
    with pytest.raises(AssertionError, match="former release of this name had tokens"):
        blue.paste("helm -n $ns install $release k8s/chart")
    blue.paste("helm -n $ns install $release k8s/chart --values values.yaml --wait")
    blue.wait_well()
