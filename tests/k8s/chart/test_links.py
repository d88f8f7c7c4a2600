"""The manual's link with its rendered arguments, files and rights, at real replicas."""

import json
import ssl
from contextlib import ExitStack

import httpx
import pytest
import yaml

from bench.launchers import issuer
from bench.launchers.ports import reserved_port
from bench.launchers.replica import ReplicaProcess
from bench.launchers.sync import STANDS_BY, WRITES, sync_process
from bench.launchers.waiting import wait_until
from registry.http.access import token_file
from registry.http.access.grants import Permission
from registry.support.certificates.authority import issue, new_authority
from tests.k8s.chart.rendering import rendered
from tests.k8s.manifests import volume_files
from tests.support.api.tokens import ENTRIES, SHOP, TOKENS, by
from tests.support.pages import steps

pytestmark = [pytest.mark.clients, pytest.mark.before_release]

MOUNT = "/run/registry"


def started(stack, folder, tokens):
    """Start a replica with an authority of its own; return a client, and its files."""
    folder.mkdir()
    files = issue(new_authority(folder.name), "a", ["127.0.0.1"])
    tokens += "\n" + ENTRIES["ops"] % TOKENS["ops"][1]
    for name, content in {**files, "tokens.toml": tokens.encode()}.items():
        (folder / name).write_bytes(content)
    address = f"127.0.0.1:{reserved_port()}"
    settings = {
        "SERVICE_REGISTRY_BIND": address,
        "SERVICE_REGISTRY_DATA_DIR": f"{folder}/data",
        "SERVICE_REGISTRY_DATACENTER": folder.name,
        "SERVICE_REGISTRY_TOKENS_FILE": f"{folder}/tokens.toml",
        "SERVICE_REGISTRY_TLS_CERT_FILE": f"{folder}/tls.crt",
        "SERVICE_REGISTRY_TLS_KEY_FILE": f"{folder}/tls.key",
    }
    replica = ReplicaProcess("a", f"https://{address}", settings, folder / "log")
    replica.start()
    stack.callback(replica.end)
    trust = ssl.create_default_context(cafile=folder / "ca.crt")
    client = httpx.Client(base_url=replica.url, verify=trust, headers=by("ops"))
    stack.enter_context(client)
    wait_until(lambda: answers(client, f"{replica.url}/ready"), "a ready replica")
    return client, files


def answers(client, url):
    try:
        return client.get(url).is_success
    except httpx.TransportError:
        return False


def test_pods_of_a_link_fail_a_service_over_and_stand_in_for_each_other(tmp_path):
    token, digest = token_file.mint()
    reader = (
        token_file.entry("east", {Permission.DISCOVER: ["shop*"]}, admin=False) % digest
    )
    keys = tmp_path / "keys.json"
    keys.write_text(json.dumps({"keys": [issuer.CLUSTER.jwk]}))
    (text,) = steps("Link another datacenter", "docs/operations/kubernetes.md", "yaml")
    values = yaml.safe_load(text) | {"secure": True}
    values["tokens"] = {"issuers": [{"url": issuer.URL, "keys_file": str(keys)}]}
    with ExitStack() as stack:
        west, of_west = started(stack, tmp_path / "west", reader)
        west.post("/register", json=SHOP).raise_for_status()
        values["links"][0] |= {"from": [str(west.base_url)], "order": 3}
        manifests = rendered(values, "blue", "platform")
        tokens = manifests.find("ConfigMap", "blue-tokens")["data"]["values.toml"]
        east, of_east = started(stack, tmp_path / "east", tokens)

        (pods,) = manifests.chosen({"app.kubernetes.io/component": "link"})
        (container,), (volume,) = pods.spec["containers"], pods.spec["volumes"]
        assert container["volumeMounts"][0]["mountPath"] == MOUNT
        own = issuer.CLUSTER.token(f"platform/{pods.spec['serviceAccountName']}")
        sources = {
            "the ServiceAccount": {"token": own.encode()},
            "blue-tls": of_east,
            "west": {"token": token.encode(), "ca.crt": of_west["ca.crt"]},
        }
        for source, path, _ in volume_files(volume):
            file = tmp_path / "pod" / path
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_bytes(sources[source][file.name])

        def run_pod(name):
            status = f"127.0.0.1:{reserved_port()}"
            pod = json.dumps([container["args"], pods.environment(name, "platform")])
            pod = pod.replace(MOUNT, f"{tmp_path}/pod").replace(":8102", status)
            pod = pod.replace("https://blue.platform.svc:8100", str(east.base_url))
            (_, *args), settings = json.loads(pod)
            running = sync_process(*args, log=tmp_path / name, settings=settings)
            sync = stack.enter_context(running)
            probe = f"http://{status}{container['livenessProbe']['httpGet']['path']}"
            wait_until(lambda: answers(east, probe), "the probe")
            return sync

        def listed():
            return len(east.get("/services/shop").json().get("instances", ()))

        first = run_pod("first")
        first.wait_for_log(WRITES)
        wait_until(lambda: listed() == 1, "the failover")
        (link,) = east.get("/syncs").json()["syncs"]
        assert (link["name"], link["failover"], link["order"]) == ("@west", ["*"], 3)
        assert link["problems"] == []

        run_pod("second").wait_for_log(STANDS_BY)
        assert first.stop() == 0
        west.post("/register", json=SHOP | {"service_id": "shop-2", "port": 81})
        wait_until(lambda: listed() == 2, "the standby's copy")
