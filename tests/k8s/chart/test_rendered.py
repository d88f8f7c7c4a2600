"""What the chart renders, and which values it refuses."""

import json
import re
import shutil
import tomllib

import pytest
import yaml

from cluster.members import MAX_MEMBERS
from registry.config.load import read_unchecked
from registry.http.access import token_file
from tests.k8s.chart.rendering import CHART, NAME, helm, parsed, rendered
from tests.k8s.manifests import (
    NEWEST,
    OLDEST,
    render_with,
    schema_mistakes,
    volume_files,
)
from tests.k8s.mistakes import mistakes_in
from tests.support.pages import TOP, steps

pytestmark = pytest.mark.clients

ON = {"enabled": True}
ENTRIES, _ = steps(
    "Services log in with their ServiceAccount", "docs/operations/kubernetes.md", "yaml"
)
SECURE = {"secure": True, "backup": ON} | yaml.safe_load(ENTRIES)
SYNC = ON | {"cluster": "prod"}
LINKS = yaml.safe_load(
    *steps("Link another datacenter", "docs/operations/kubernetes.md", "yaml")
)
NORTH = {
    "datacenter": "north",
    "from": ["http://[2001:db8::1]:81", "https://n.example"],
}
# Kubernetes allows neither this name nor its length.
ODD = NORTH | {"datacenter": "_" + "n" * 62, "failover": ["a", "b*"], "order": 0}
GATEWAY = ON | {"host": "a.example", "parentRefs": [{"name": "public"}]}
HANA = {"url": "hdbsql://db.example:39015/LOGS.T", "loginSecret": "hana"}
EVERYTHING = SECURE | {
    "datacenter": "east",
    "links": [*LINKS["links"], ODD],
    "sync": SYNC,
    "replicas": MAX_MEMBERS,
    "image": {"repository": "images.example:5000/a", "digest": f"sha256:{'0' * 64}"},
    "imagePullSecrets": [{"name": "login"}],
    "raft": {"certificates": True},
    "tls": {"extraNames": ["registry.example", "192.0.2.1"]},
    "networkPolicy": {"clients": [{"podSelector": {}}]},
    "dns": ON | {"clusterIP": "10.96.0.53"},
    "xds": ON,
    "testPod": ON,
    "ingress": ON | {"host": "registry.example", "className": "a", "tlsSecret": "b"},
    "monitoring": {"serviceMonitor": True, "alerts": True, "dashboard": True},
    "config": {"load_balancing": {"strategy": "p2c"}},
    "storage": {"size": "7Gi", "storageClass": "fast"},
    "spread": {"nodes": "required", "zones": "required"},
    "priorityClassName": "high",
    "tolerations": [{"operator": "Exists"}],
    "openshift": True,
    "ipv6": True,
}
OWN_SECRETS = SECURE | {
    "raft": {"certificates": True, "existingCertificates": ["r0", "r1", "r2"]},
    "tls": {"existingSecret": "https"},
    "tokens": {
        "existingSecret": "entries",
        "existingAdminSecret": "ops",
        "existingBackupSecret": "saver",
    },
}
VALUES = {
    "none": {},
    "secure": SECURE,
    "everything": EVERYTHING,
    "cert-manager": EVERYTHING | {"certManager": ON},
    "own secrets": OWN_SECRETS,
    "hana": SECURE | {"hana": HANA | {"caSecret": "hana"}},
    "read replicas": EVERYTHING | {"readReplicas": ON | {"maxReplicas": 24}},
    "open read replica": {"readReplicas": ON | {"replicas": 1}},
    "open syncs": {
        "sync": SYNC | {"allNamespaces": True, "writeSlices": ["a", "1"]},
        "links": [*LINKS["links"], NORTH],
    },
}


def names_in(manifests):
    return {(one["kind"], one["metadata"]["name"]) for one in manifests.documents}


def rebuilding(manifests, key):
    return parsed(manifests.find("ConfigMap", f"{NAME}-rebuild")["data"][key])


@pytest.mark.parametrize("values", VALUES.values(), ids=VALUES)
def test_objects_pass_the_linter_the_schemas_and_our_rules(values):
    helm("lint", "--strict", CHART, values=values)
    manifests = rendered(values, "blue", "platform")
    assert list(mistakes_in(manifests)) == []
    assert schema_mistakes(manifests, OLDEST) == []
    assert schema_mistakes(manifests, NEWEST) == []


def test_rendering_again_changes_nothing_and_shows_no_secret():
    first = rendered(EVERYTHING)
    assert rendered(EVERYTHING).documents == first.documents
    assert list(first.of("Secret", "Namespace")) == []


def test_new_version_of_the_chart_alone_changes_nothing(tmp_path):
    newer = shutil.copytree(CHART, tmp_path / "chart")
    about = yaml.safe_load((newer / "Chart.yaml").read_text())
    project = tomllib.loads((TOP / "pyproject.toml").read_text())["project"]
    assert about["appVersion"] == project["version"]
    (newer / "Chart.yaml").write_text(yaml.safe_dump(about | {"version": "99.0.0"}))
    assert rendered(SECURE, chart=newer).documents == rendered(SECURE).documents


def test_any_releases_fit_into_one_namespace():
    taken, replicas = set(), []
    for release in ("no", "1", "a.b", "a-b", "x" * 45, "x" * 52 + "a", "x" * 52 + "b"):
        manifests = rendered(VALUES["read replicas"], release, "123")
        assert list(mistakes_in(manifests)) == []
        assert {one["metadata"]["namespace"] for one in manifests.documents} == {"123"}
        for kind, name in names_in(manifests):
            assert re.fullmatch("[a-z][-a-z0-9]*", name)
            assert len(name) <= (52 if kind in ("CronJob", "StatefulSet") else 63)
        assert taken.isdisjoint(names_in(manifests))
        taken |= names_in(manifests)
        for _, service in manifests.of("Service"):
            wanted = service["spec"]["selector"].items()
            assert not any(wanted <= other.labels.items() for other in replicas)
        replicas += manifests.servers()


def test_subchart_leaves_the_releases_name_to_its_parent(tmp_path):
    shutil.copytree(CHART, tmp_path / "charts" / NAME)
    (tmp_path / "Chart.yaml").write_text("{apiVersion: v2, name: all, version: 1.0.0}")
    manifests = rendered({"global": {"a": 1}}, "shop", chart=tmp_path)
    assert manifests.find("StatefulSet", f"shop-{NAME}")


def test_set_up_job_may_read_only_its_secrets_and_change_none():
    create, get = rendered(SECURE, "a").find("Role", "a-setup")["rules"]
    assert (create["verbs"], get["verbs"]) == (["create"], ["get"])
    made = {"a-raft", "a-admin", "a-backup", "a-tls", "a-tls-authority"}
    assert set(get["resourceNames"]) == made


def test_only_a_given_number_of_replicas_lets_the_job_into_their_pods():
    def rules(values):
        found = rendered(values, "a").find("Role", "a-setup")["rules"]
        return [
            (*rule["resources"], *rule["resourceNames"])
            for rule in found
            if rule["resources"] != ["secrets"]
        ]

    assert rules({}) == rules({"replicas": 5, "stoppedReplicas": 1}) == []
    inside = ("pods/exec", "a-0", "a-1", "a-2", "a-3", "a-4")
    assert rules({"replicas": 5}) == [inside, ("pods", "a-5"), ("pods", "a-6")]


def test_no_hook_can_refuse_a_rollback():
    assert "rollback" not in json.dumps(
        [one["metadata"] for one in rendered(VALUES["read replicas"]).documents]
    )


def test_raft_always_bypasses_istio_and_clients_do_on_request():
    inbound = "traffic.sidecar.istio.io/excludeInboundPorts"

    def seen(values):
        (pods,) = rendered(values).servers()
        annotations = pods.template["metadata"]["annotations"]
        assert annotations[inbound.replace("Inbound", "Outbound")] == "8101"
        return annotations[inbound], pods.labels.get("security.istio.io/tlsMode")

    assert seen({}) == ("8101", None)
    assert seen({"podAnnotations": {inbound: "9, 8101"}}) == ("9,8101", None)
    excluded = {"mesh": {"excludeClientPorts": True}}
    assert seen(excluded) == ("8100,8101,8600,18000", "disabled")


def test_sync_gets_only_the_rights_that_its_values_need():
    sync = SYNC | {"namespaces": ["a", "b"], "writeSlices": ["b"], "discover": ["db"]}
    tokens = {"enabled": True, "issuers": [{"audience": "blue"}]}
    manifests = rendered({"sync": sync, "tokens": tokens})
    verbs = {
        role["metadata"].get("namespace"): {
            v for r in role["rules"] for v in r["verbs"]
        }
        for name, role in manifests.of("Role", "ClusterRole")
        if "-sync" in name
    }
    read = {"list", "watch"}
    assert verbs == {"a": read, "b": read | {"create", "update", "delete"}}
    text = manifests.find("ConfigMap", f"{NAME}-tokens")["data"]["values.toml"]
    token_file.read(text)
    (entry,) = tomllib.loads(text)["token"]
    assert entry["service_account"] == f"{NAME}/{NAME}-sync"
    assert (entry["discover"], entry["report"]) == (["db"], [])
    pods = json.dumps(manifests.find("Deployment", f"{NAME}-sync"))
    assert '"audience": "blue"' in pods
    assert "/ready" not in pods, "Helm would wait for `upgrade finalize`"


@pytest.mark.parametrize("more", [{}, {"allNamespaces": True}])
def test_sync_reads_pods_only_on_request(more):
    for values in ({}, {"readPods": True}):
        manifests = rendered({"sync": SYNC | more | values})
        verbs = [
            rule["verbs"]
            for name, role in manifests.of("Role", "ClusterRole")
            for rule in role["rules"]
            if "-sync" in name and "pods" in rule["resources"]
        ]
        assert verbs == ([["list", "watch"]] if values else [])
        pods = json.dumps(manifests.find("Deployment", f"{NAME}-sync"))
        assert ("--read-pods" in pods) == bool(values)


def test_each_link_gets_only_its_own_right_secrets_and_ports():
    egress = {"to": [{"ipBlock": {"cidr": "192.0.2.0/24"}}]}
    links = [LINKS["links"][0] | {"egress": [egress], "replicas": 1}, NORTH]
    manifests = rendered({"secure": True, "links": links}, "a")
    text = manifests.find("ConfigMap", "a-tokens")["data"]["values.toml"]
    token_file.read(text)
    assert tomllib.loads(text)["token"] == [
        {"name": f"chart-{n}", "service_account": f"{NAME}/a-{n}", "link": [there]}
        for n, there in (("link-west", "west"), ("link-north", "north"))
    ]
    assert "--check-tokens" in json.dumps(manifests.find("Job", "a-setup"))
    west, north = manifests.chosen({"app.kubernetes.io/component": "link"})
    assert [one.maker["spec"]["replicas"] for one in (west, north)] == [1, 2]
    assert west.spec["serviceAccountName"] == "a-link-west"
    assert "west" not in json.dumps(north.spec)
    assert "--failover" not in json.dumps(north.spec)
    ports = {"ports": [{"port": 81}, {"port": 8100}, {"port": 443}]}
    for name, rule in (("a-link-west", egress), ("a-link-north", ports)):
        policy = manifests.find("NetworkPolicy", name)["spec"]
        assert policy["egress"][2:] == [rule]
        (chosen,) = manifests.chosen(policy["podSelector"]["matchLabels"])
        assert chosen.maker["metadata"]["name"] == name


@pytest.mark.parametrize(
    "values", [SECURE, SECURE | {"sync": SYNC, "gateway": GATEWAY, "readReplicas": ON}]
)
def test_reused_values_of_an_older_release_get_the_new_defaults(values, tmp_path):
    chart = shutil.copytree(CHART, tmp_path / "chart")
    former = yaml.safe_load((chart / "values.yaml").read_text())
    del former["sync"], former["links"], former["datacenter"], former["hana"]
    del former["gateway"], former["readReplicas"]
    del former["mesh"], former["upgradeAnyway"]
    (chart / "values.yaml").write_text(yaml.safe_dump(former))
    assert rendered(values, chart=chart).documents == rendered(values).documents


@pytest.mark.parametrize(
    ("url", "ports"),
    [
        ("https://cap.example/a/B", [443]),
        ("hdbsql://db.example", [443]),
        ("https://1a.hana.prod-eu10.hanacloud.ondemand.com", [443]),
        ("hdbsql://db.example:39015/LOGS.T?databaseName=HXE", [443, 39015]),
        ("https://[2001:db8::1]:8443/a/B", [443, 8443]),
    ],
)
def test_network_policy_opens_the_port_of_hana_or_else_the_given_rules(url, ports):
    def rules(hana):
        values = {"networkPolicy": ON | {"checked": []}, "hana": HANA | hana}
        return rendered(values).find("NetworkPolicy", NAME)["spec"]["egress"][2:]

    (rule,) = rules({"url": url})
    assert rule["ports"] == [{"port": port} for port in ports]
    own = {"to": [{"ipBlock": {"cidr": "192.0.2.0/24"}}]}
    usual = rule | {"ports": [{"port": 443}]}
    assert rules({"url": url, "egress": [own]}) == [usual, own]


def test_named_secrets_need_no_role():
    manifests = rendered(OWN_SECRETS)
    assert not list(manifests.of("Role", "RoleBinding"))
    text = json.dumps(manifests.documents)
    for secret in ("r0", "r2", "https", "entries", "ops", "saver"):
        assert f'"{secret}"' in text


@pytest.mark.parametrize("other", ["existingAdminSecret", "existingBackupSecret"])
def test_entries_of_a_secret_that_is_named_twice_count_once(other):
    named = {"existingSecret": "both", other: "both"}
    (pods,) = rendered(SECURE | {"tokens": named}).servers()
    files = [file for volume in pods.spec["volumes"] for file in volume_files(volume)]
    assert (
        sum(name == "both" and path.endswith(".toml") for name, path, _ in files) == 1
    )


def test_replicas_understand_the_entries_and_settings():
    entries = [{"name": "it's: #1", "sha256": "a" * 64, "per_second": 1_000_000}]
    keys = ("config/shop,prod/*", 'a"\\ü')
    entries[0]["write_keys"] = list(keys)
    entries[0]["lock"] = ["nightly-*"]
    settings = {"SERVICE_TTL": 2_000_000, "HANA_USERNAME": "a$$: $(SERVICE_TTL)"}
    values = EVERYTHING | {"tokens": {"entries": entries}, "settings": settings}
    manifests = rendered(values)
    text = manifests.find("ConfigMap", f"{NAME}-tokens")["data"]["values.toml"]
    grant, *_ = token_file.read(text).grants
    assert (grant.name, grant.rate_limit.per_second) == ("it's: #1", 1_000_000)
    assert grant.services["write_keys"] == keys
    assert grant.services["lock"] == ("nightly-*",)
    (pods,) = manifests.servers()
    environment = pods.environment(f"{NAME}-0", NAME)
    assert environment["SERVICE_TTL"] == "2000000"
    config = read_unchecked(environment)
    assert config.hana.username == settings["HANA_USERNAME"]
    assert config.consul.datacenter == "east"
    assert str(config.xds.bind_address) == "[::]:18000"


def test_replicas_understand_the_manuals_values_for_single_sign_on():
    page = (TOP / "docs/operations/single-sign-on.md").read_text()
    values = yaml.safe_load(page.partition("```yaml")[2].partition("```")[0])
    text = rendered(values).find("ConfigMap", f"{NAME}-tokens")["data"]["values.toml"]
    tokens = token_file.read(text)
    assert [issuer.client_id for issuer in tokens.issuers] == ["registry"]
    assert [entry.group for entry in tokens.entries] == [("staff",), ("platform",)]


def test_restore_and_recovery_have_the_values_of_the_release():
    manifests = rendered(EVERYTHING)
    (replicas,) = manifests.servers()
    assert not {"runAsUser", "fsGroup"} & replicas.spec["securityContext"].keys()
    for key in ("recover-4", "check-backup", "restore"):
        objects = rebuilding(manifests, key)
        assert schema_mistakes(objects, OLDEST) == []
        (job,) = objects.jobs()
        for field in ("securityContext", "imagePullSecrets", "priorityClassName"):
            assert job.spec[field] == replicas.spec[field]
        assert job.spec["containers"][0]["image"].startswith("images.example:5000/a@")
    claim = objects.find("PersistentVolumeClaim", f"data-{NAME}-0")
    assert claim["spec"] == replicas.maker["spec"]["volumeClaimTemplates"][0]["spec"]


def test_alerts_and_dashboard_look_at_their_own_release():
    manifests = rendered(EVERYTHING, "blue", "platform")
    (endpoint,) = manifests.find("ServiceMonitor", "blue")["spec"]["endpoints"]
    assert endpoint["relabelings"][0]["replacement"] == "platform/blue"
    (dashboard,) = manifests.find("ConfigMap", "blue-dashboard")["data"].values()
    for found in (manifests.find("PrometheusRule", "blue"), json.loads(dashboard)):
        jobs = set(re.findall(r'job=~?\\"([^\\]*)', json.dumps(found)))
        assert jobs - {"registered-services"} == {
            f"platform/blue{suffix}" for suffix in ("", "-read", "(-read)?")
        }


@pytest.mark.parametrize(
    ("copy", "source"),
    [
        ("alerts.yaml", "prometheus/alerts.yaml"),
        ("dashboard.json", "grafana/dashboards/service-registry.json"),
    ],
)
def test_copied_files_are_current(copy, source):
    copied = (CHART / "files" / copy).read_text()
    assert copied == (TOP / "deploy" / source).read_text(), "run `make chart-files`"


@pytest.mark.parametrize(
    ("values", "reason"),
    [
        ({"replicas": 4}, "replicas"),
        ({"replicas": MAX_MEMBERS + 2}, "replicas"),
        ({"replicaCount": 3}, "replicaCount"),
        ({"secure": "false"}, "secure"),
        ({"tls": {"enable": True}}, "enable"),
        ({"certManager": ON}, "no certificate to make"),
        ({"backup": {"existingClaim": "a"}}, "backup.enabled"),
        (
            EVERYTHING | {"settings": {"SERVICE_REGISTRY_OPEN_METRICS": False}},
            "no token",
        ),
        ({"sync": ON}, "needs sync.cluster"),
        ({"sync": {"cluster": "a"}}, "sync.enabled"),
        ({"sync": SYNC | {"writeSlices": ["a"]}}, "add it to sync.namespaces"),
        ({"sync": SYNC | {"namespaces": ["a"], "allNamespaces": True}}, "either"),
        ({"links": [{"datacenter": "a"}]}, "from"),
        ({"links": [NORTH | {"from": ["https://me:token@a.example"]}]}, "from"),
        ({"links": [NORTH, NORTH]}, "north twice"),
        ({"links": [NORTH | {"datacenter": "dc1"}]}, "name of this datacenter"),
        ({"links": [NORTH | {"order": 1}]}, "set its failover"),
        ({"links": [NORTH | {"egress": [{}]}]}, "networkPolicy.enabled"),
        ({"links": [NORTH | {"from": ["http://a"], "caSecret": "a"}]}, "https://"),
        ({"datacenter": "a", "config": {"datacenter": "b"}}, "remove its name"),
        ({"hana": {"url": HANA["url"]}}, "needs hana.loginSecret"),
        ({"hana": {"loginSecret": "a"}}, "without hana.url"),
        ({"hana": HANA | {"url": "https://cap.example"}}, "must look like"),
        ({"hana": HANA | {"url": "https://me:word@cap.example/a/B"}}, "must look like"),
        ({"hana": HANA | {"url": "hdbsql://HOST:PORT/A.B"}}, "must look like"),
        ({"hana": HANA | {"url": "hdbsql://db.example:99999"}}, "must look like"),
        ({"hana": HANA | {"url": "http://cap.example/a/B"}}, "unencrypted"),
        ({"hana": HANA | {"egress": [{}]}}, "hana.egress has no effect"),
        ({"hana": HANA, "settings": {"HANA_USERNAME": "a"}}, "remove HANA_USERNAME"),
        ({"hana": HANA, "config": {"hana": {"password": "a"}}}, "remove HANA_PASSWORD"),
        ({"stoppedReplicas": 1}, "only for five"),
        ({"readReplicas": {"replicas": 4}}, "set readReplicas.enabled"),
        ({"readReplicas": ON | {"replicas": 0}}, "replicas"),
        ({"readReplicas": ON | {"maxReplicas": 1}}, "must not be less"),
        (
            {"readReplicas": ON | {"resources": {"limits": {"memory": "0.5G"}}}},
            "raise the memory limit",
        ),
        ({"readReplicas": ON | {"existingSecret": f"{NAME}-raft"}}, "could vote"),
        (OWN_SECRETS | {"readReplicas": ON | {"existingSecret": "r1"}}, "could vote"),
        (OWN_SECRETS | {"readReplicas": ON}, "set readReplicas.existingSecret"),
        ({"image": {"repository": "a/b:1"}}, "image.tag"),
        (yaml.safe_load(ENTRIES), "tokens.entries has no effect"),
        ({"ingress": ON | {"host": "a.example"}}, "could register services"),
        ({"gateway": GATEWAY}, "could register services.*gateway.withoutTokens"),
        (SECURE | {"gateway": GATEWAY | {"host": ""}}, "needs gateway.host"),
        (
            SECURE | {"gateway": GATEWAY | {"parentRefs": []}},
            "needs gateway.parentRefs",
        ),
        ({"monitoring": {"alerts": True}}, "no metrics"),
        ({"settings": {"SERVICE_REGISTRY_DNS_BIND": ":53"}}, "the chart sets"),
        (OWN_SECRETS | {"replicas": 5}, "each of the 5 replicas"),
    ],
)
def test_wrong_values_are_refused_with_the_reason(values, reason):
    with pytest.raises(AssertionError, match=reason):
        rendered(values)


def comparable(value):
    """Leave out labels, the release's name in selectors, and defaults."""
    if isinstance(value, list):
        return [comparable(one) for one in value]
    if not isinstance(value, dict):
        return value
    added = ("app.kubernetes.io/instance", "apiVersion", "kind", "labels")
    return {
        key: comparable(one)
        for key, one in value.items()
        if key not in added and one not in ("HTTP", "IfNotPresent", "ClusterIP")
    }


def behaviour(manifests):
    """Return the specifications, with settings in place of how a pod gets them."""
    (pods,) = manifests.servers()
    settings = pods.environment(f"{NAME}-1", NAME)
    found = {k: v for k, v in settings.items() if k.startswith("SERVICE_REGISTRY_")}
    # The chart has a folder of token files.
    found.pop("SERVICE_REGISTRY_TOKEN_FILE", None)
    found["has tokens"] = bool(found.pop("SERVICE_REGISTRY_TOKENS_FILE", None))
    for one in manifests.pods():
        del one.template["metadata"]
        one.template["spec"].pop("volumes", None)
        for field in ("env", "envFrom", "terminationMessagePolicy"):
            one.spec["containers"][0].pop(field, None)
        del one.spec["containers"][0].get("args", [])[-1:]  # The URL of a backup.
    kinds = ("StatefulSet", "Service", "PodDisruptionBudget", "CronJob")
    found |= {name: one["spec"] for name, one in manifests.of(*kinds)}
    return comparable(found | manifests.find("NetworkPolicy", NAME)["spec"])


@pytest.mark.parametrize(
    ("components", "values"),
    [
        ((), {"networkPolicy": ON}),
        (
            (
                *("backup", "five", "raft-tls", "raft-tls-five"),
                *("tokens", "service-accounts", "tls"),
            ),
            SECURE | {"replicas": 5, "raft": {"certificates": True}},
        ),
    ],
    ids=["base", "components"],
)
def test_chart_and_kustomize_describe_the_same_cluster(components, values, tmp_path):
    images = [{"name": NAME, "newTag": "same"}]
    by_kustomize = render_with("base", components, tmp_path, images=images)
    same = {"image": {"tag": "same"}, "spread": {"nodes": "required"}}
    assert behaviour(rendered(values | same)) == behaviour(by_kustomize)
