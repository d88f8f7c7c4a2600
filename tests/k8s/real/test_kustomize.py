"""The steps of kustomize.md, on a real Kubernetes (`make test-kubernetes`).

The tests share one cluster, and each leaves three replicas. "No request fails" means
those of a client that keeps its connections and repeats nothing.
"""

import json
import re
import shlex
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from bench.launchers.deadlines import expect_within
from bench.launchers.waiting import wait_until
from registry.http.access import token_file
from tests.k8s.manifests import (
    COMPONENTS,
    K8S,
    OVERLAYS,
    Document,
    Pods,
    render,
    render_with,
)
from tests.k8s.real.client import calling
from tests.k8s.real.cluster import Kubernetes, running
from tests.support.figures import FIGURE
from tests.support.pages import replaced, steps
from tests.support.registrations import registration

pytestmark = pytest.mark.kubernetes

PAGE = "docs/operations/kustomize.md"
RECOVERY = "docs/operations/recovery.md"
SETTLE = "rollout status statefulset/service-registry"
ANY = "exec statefulset/service-registry --"
REGISTER = f"{ANY} curl --fail --silent localhost:8100/register --data"
# A secret that was deleted is gone from the pods a minute or two later.
SECRETS_S = 240.0
# It is 3 s on an idle machine. Python starts slowly on a busy one.
WRITES_AGAIN_S = 15.0
OTHERS = "service-registry-1 service-registry-2"

Tell = Callable[[str, str], None]


@pytest.fixture(scope="module")
def kubernetes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Kubernetes]:
    """Install the registry as the page says."""
    install, *_ = steps("Install", PAGE)
    with running(tmp_path_factory.mktemp("node")) as made:
        made.paste(replaced(install, {"k8s/overlays/prod": "k8s/overlays/dev"}))
        yield made


def test_the_api_server_accepts_all_manifests(
    kubernetes: Kubernetes, tmp_path: Path
) -> None:
    """Also each pod: the template of a StatefulSet is checked only when it is used."""
    space = render(K8S / "overlays" / "dev").find("Namespace", "service-registry")
    assert space is not None
    space["metadata"]["name"] = "checked"
    _send(kubernetes, [space], "create")
    all_of = [render_with(overlay, COMPONENTS, tmp_path) for overlay in OVERLAYS]
    all_of += [render(K8S / folder) for folder in ("restore", "recover")]
    for manifests in all_of:
        objects = [d for d in manifests.documents if d["kind"] != "Namespace"]
        for one in objects:
            one["metadata"]["namespace"] = "checked"
        # These need the service account that is there.
        objects += [_pod(pods, f"pod-{n}") for n, pods in enumerate(manifests.pods())]
        _send(kubernetes, objects, "create --dry-run=server")


def test_no_request_fails_in_a_rolling_restart(
    kubernetes: Kubernetes, record_property: Tell
) -> None:
    with calling(kubernetes, 1) as seen:
        kubernetes.kubectl("rollout restart statefulset/service-registry")
        kubernetes.kubectl(SETTLE)
    assert not seen.has_failed, seen.verdict
    record_property(FIGURE, seen.verdict)


def test_no_request_fails_from_three_replicas_to_five_and_back(
    kubernetes: Kubernetes, tmp_path: Path, record_property: Tell
) -> None:
    grow, *shrink, clean_up = steps("From three replicas to five, and back", PAGE)
    with calling(kubernetes, 2) as seen:
        render_with("dev", ("five",), tmp_path)
        kubernetes.paste(grow, overlay=tmp_path)
        assert _doctor_says(kubernetes, "5 of 5 replicas answer")
        for block in shrink:
            kubernetes.paste(block)
        render_with("dev", (), tmp_path)
        kubernetes.paste(clean_up, overlay=tmp_path)
        kubernetes.kubectl(SETTLE)
    assert _doctor_says(kubernetes, "3 of 3 replicas answer")
    assert not seen.has_failed, seen.verdict
    record_property(FIGURE, seen.verdict)


@pytest.mark.realtime
def test_two_replicas_that_are_replaced_at_once_soon_take_writes(
    kubernetes: Kubernetes, record_property: Tell
) -> None:
    """Their names lead to the former addresses for 30 s."""
    with calling(kubernetes, 3) as seen:
        kubernetes.kubectl(f"delete pod {OTHERS}")
        running = "--for=jsonpath='{.status.phase}'=Running"
        kubernetes.kubectl(f"wait --for=create pod {OTHERS}")
        kubernetes.kubectl(f"wait {running} --timeout=60s pod {OTHERS}")
        started_s = time.monotonic()
        kubernetes.kubectl(SETTLE)
    write_s = min(at_s for at_s in seen.acknowledged_s if at_s > started_s)
    record_property(FIGURE, f"writes after {write_s - started_s:.1f} s")
    expect_within(WRITES_AGAIN_S, write_s - started_s, "the first write")
    assert not re.match(r"[1-9]\d* of \d+ reads failed", seen.verdict), seen.verdict


def test_the_last_replica_stays_ready(kubernetes: Kubernetes) -> None:
    kubernetes.kubectl(f"{REGISTER} {_registration('last')}")
    kubernetes.kubectl("scale statefulset/service-registry --replicas=1")
    kubernetes.kubectl(f"wait --for=delete --timeout=2m pod {OTHERS}")

    def status(path: str) -> str:
        curl = "curl --silent --output /dev/null --write-out '%{http_code}'"
        return kubernetes.kubectl(f"{ANY} {curl} 'localhost:8100{path}'")

    wait_until(lambda: status("/ready?leader=1") == "503", "the loss of the leader")
    assert status("/ready") == status("/health") == "200"
    assert _lists(kubernetes, "last")
    kubernetes.kubectl("scale statefulset/service-registry --replicas=3")
    kubernetes.kubectl(SETTLE)


def test_a_cluster_continues_from_one_volume_of_three(kubernetes: Kubernetes) -> None:
    kubernetes.kubectl(f"{REGISTER} {_registration('kept')}")
    lost = "data-service-registry-1 data-service-registry-2"
    kubernetes.kubectl(f"delete pvc --wait=false {lost}")
    kubernetes.kubectl(f"delete pod {OTHERS}")

    (recover,) = steps("kustomize: most volumes are lost", RECOVERY)
    kubernetes.paste(recover)

    kubernetes.kubectl(SETTLE)
    assert _lists(kubernetes, "kept")


def test_a_cluster_returns_from_a_backup_after_a_failed_try(
    kubernetes: Kubernetes, tmp_path: Path
) -> None:
    kubernetes.kubectl(f"{REGISTER} {_registration('saved')}")
    render_with("dev", ("backup",), tmp_path)
    with (tmp_path / "kustomization.yaml").open("a") as file:
        file.write("images: [{name: service-registry, newTag: dev}]\n")
    kubernetes.paste("kubectl apply -k YOUR/OVERLAY", overlay=tmp_path)
    kubernetes.kubectl(SETTLE)
    (restore,) = steps("kustomize: all volumes are lost", RECOVERY)
    volumes = "get pvc --output jsonpath='{.items[*].metadata.uid}'"
    before = kubernetes.kubectl(volumes)

    with pytest.raises(AssertionError, match="holds no snapshot"):
        kubernetes.paste(restore)
    assert kubernetes.kubectl(volumes) == before
    assert _lists(kubernetes, "saved")

    kubernetes.kubectl("create job saving --from=cronjob/service-registry-backup")
    kubernetes.kubectl("wait --for=condition=complete --timeout=60s job/saving")
    kubernetes.kubectl(f"{REGISTER} {_registration('later')}")
    kubernetes.paste(restore)

    kubernetes.kubectl(SETTLE)
    assert _lists(kubernetes, "saved")
    assert not _lists(kubernetes, "later")


def test_a_renamed_cluster_with_certificates_and_tokens_returns_from_a_backup(
    kubernetes: Kubernetes, tmp_path: Path
) -> None:
    name, kubectl = "blue-service-registry", "kubectl -n platform"
    image = {"name": "service-registry", "newTag": "dev"}
    own = {"namePrefix": "blue-", "namespace": "platform", "images": [image]}

    def paste(block: str) -> str:
        block = block.replace("kubectl -n service-registry", kubectl)
        return kubernetes.paste(
            block.replace("service-registry", name), overlay=tmp_path
        )

    components = ("backup", "raft-tls", "tokens", "service-accounts", "tls")
    render_with("dev", components, tmp_path, transformers=["renamed"], **own)
    paste("kubectl apply -k YOUR/OVERLAY")
    token, digest = token_file.mint()
    tokens = token_file.entry("ops", {}, admin=True) % digest
    create = f"{kubectl} create secret generic"
    kubernetes.paste(f"""
        echo {token} > ops.token
        echo {shlex.quote(tokens)} > tokens.toml
        {create} service-registry-tokens --from-file=tokens.toml
        {create} service-registry-backup --from-file=token=ops.token
    """)
    paste(f"{kubectl} {SETTLE} --timeout=3m")

    _, doctor, doctor_with_token = map(str.strip, steps("Install", PAGE))
    assert "not asked" in paste(f"{doctor} || true")
    assert "3 of 3 replicas answer" in paste(f"{doctor_with_token} || true")
    paste(
        f"{kubectl} {ANY} test -s /var/run/secrets/kubernetes.io/serviceaccount/token"
    )
    curl = (
        f"{kubectl} {ANY} curl --fail -sS --cacert /run/secrets/tls/ca.crt"
        f" --oauth2-bearer {token} https://service-registry.platform:8100"
    )
    paste(f"{curl}/register --data {_registration('saved')}")
    paste(f"{kubectl} create job saving --from=cronjob/service-registry-backup")
    paste(f"{kubectl} wait --for=condition=complete --timeout=60s job/saving")

    render_with("restore", (), tmp_path, transformers=["restore/claim-name"], **own)
    (restore,) = steps("kustomize: all volumes are lost", RECOVERY)
    paste(replaced(restore, {"k8s/restore": "YOUR/OVERLAY"}))
    paste(f"{kubectl} {SETTLE} --timeout=3m")
    assert "10.1.2.3" in paste(f"{curl}/services/saved")
    paste("kubectl delete namespace platform")


def test_no_request_fails_from_the_key_to_certificates(
    kubernetes: Kubernetes, tmp_path: Path, record_property: Tell
) -> None:
    switch, end = steps("From the Raft key to certificates", PAGE)
    render_with("dev", ("raft-tls",), tmp_path)
    advice = "the secret service-registry-raft"
    with calling(kubernetes, 4) as seen:
        kubernetes.paste(switch, overlay=tmp_path)
        assert _doctor_says(kubernetes, advice)
        kubernetes.paste(end)
        wait_until(
            lambda: not _doctor_says(kubernetes, advice),
            "the end of the switch",
            deadline_s=SECRETS_S,
        )
    assert not seen.has_failed, seen.verdict
    record_property(FIGURE, seen.verdict)


def _pod(pods: Pods, name: str) -> Document:
    """Return a pod as its maker would make it."""
    claims = pods.maker["spec"].get("volumeClaimTemplates", [])
    volumes = [{"name": one["metadata"]["name"], "emptyDir": {}} for one in claims]
    spec = pods.spec | {"volumes": [*pods.spec.get("volumes", []), *volumes]}
    space = "service-registry"
    meta = {"name": name, "namespace": space, "labels": dict(pods.labels)}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": meta, "spec": spec}


def _send(kubernetes: Kubernetes, objects: list[Document], how: str) -> None:
    given = json.dumps({"apiVersion": "v1", "kind": "List", "items": objects})
    kubernetes.paste(f"kubectl {how} -f - <<< {shlex.quote(given)}")


def _doctor_says(kubernetes: Kubernetes, words: str) -> bool:
    # On a busy machine it complains of a slow disk.
    return words in kubernetes.kubectl(f"{ANY} registry doctor || true")


def _registration(name: str) -> str:
    body = json.dumps(registration(name, "10.1.2.3", ttl_seconds=0))
    return shlex.quote(body)


def _lists(kubernetes: Kubernetes, name: str) -> bool:
    url = f"localhost:8100/services/{name}"
    return "10.1.2.3" in kubernetes.kubectl(f"{ANY} curl --fail --silent {url}")
