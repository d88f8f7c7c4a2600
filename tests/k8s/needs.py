"""Rules for manifests that run a cluster of this registry, in restricted pods.

docs/operations/kubernetes.md gives the reasons.
"""

import ipaddress
import re
from collections.abc import Iterator
from pathlib import PurePosixPath

from registry.client.authorities import CA_SETTING
from registry.client.credentials import TOKEN_SETTING
from registry.config.settings import Config
from registry.config.table import BY_ENV
from registry.diagnosis.replica_rules import DISK_NEARLY_FULL_BYTES
from tests.k8s.manifests import (
    Document,
    Manifests,
    Pods,
    bytes_of,
    expanded,
    job_of,
    volume_files,
)
from tests.k8s.rules import Rule

LINK_LOCAL = ipaddress.ip_network("169.254.0.0/16")
LIVENESS = "/health"
READINESS = "/ready"
JOB = "service-registry"
URL_SETTING = "SERVICE_REGISTRY_URL"
CLIENT_SETTINGS = (URL_SETTING, TOKEN_SETTING, f"{TOKEN_SETTING}_FILE", CA_SETTING)


def replicas_keep_name_and_disk(manifests: Manifests) -> Iterator[str]:
    """A voter that returns empty under its old name could vote twice."""
    for pods in manifests.servers():
        if _value(pods, "SERVICE_REGISTRY_READ_REPLICA"):
            continue
        if pods.maker["kind"] != "StatefulSet":
            yield f"{pods.name}: replicas need a StatefulSet"
            continue
        spec = pods.maker["spec"]
        if not spec.get("volumeClaimTemplates"):
            yield f"{pods.name}: no disk of its own"
        if spec.get("podManagementPolicy") != "Parallel":
            yield f"{pods.name}: started one by one, the first would wait for ever"
        policy = spec.get("persistentVolumeClaimRetentionPolicy", {})
        if "Delete" in policy.values():
            yield f"{pods.name}: disks are deleted with the replicas"


def peers_are_the_replicas(manifests: Manifests) -> Iterator[str]:
    """Peers are listed by pod name and headless service."""
    for pods in manifests.servers():
        if pods.maker["kind"] != "StatefulSet":
            continue
        name, spec, own = pods.name, pods.maker["spec"], pods.maker["metadata"]["name"]
        headless = manifests.find("Service", spec["serviceName"])
        if headless is None:
            yield f"{name}: no Service {spec['serviceName']}"
        elif headless["spec"].get("clusterIP") != "None":
            yield f"{name}: its service must be headless"
        elif not headless["spec"].get("publishNotReadyAddresses"):
            yield f"{name}: no replica finds another before it is ready"
        expected = ",".join(
            f"{own}-{n}={own}-{n}.{spec['serviceName']}:8101"
            for n in range(spec["replicas"])
        )
        if _value(pods, "SERVICE_REGISTRY_PEERS") != expected:
            yield f"{name}: SERVICE_REGISTRY_PEERS is not {expected}"


def no_autoscaler_resizes_the_voters(manifests: Manifests) -> Iterator[str]:
    """Members change one by one, by `registry member`."""
    for name, scaler in manifests.of("HorizontalPodAutoscaler"):
        if scaler["spec"]["scaleTargetRef"]["kind"] == "StatefulSet":
            yield f"{name}: must not resize the voters"


def one_replica_is_disrupted_at_a_time(manifests: Manifests) -> Iterator[str]:
    """Draining nodes must not break the quorum."""
    budgets = [one["spec"] for _, one in manifests.of("PodDisruptionBudget")]
    if not any(budget.get("maxUnavailable") == 1 for budget in budgets):
        yield "no PodDisruptionBudget with maxUnavailable: 1"


def probes_ask_the_right_path(manifests: Manifests) -> Iterator[str]:
    """Liveness must not ask for a quorum: its loss would restart all replicas."""
    for pods in manifests.servers():
        for name, container in pods.containers():
            for kind, path in (
                ("startupProbe", LIVENESS),
                ("livenessProbe", LIVENESS),
                ("readinessProbe", READINESS),
            ):
                asked = container.get(kind, {}).get("httpGet", {}).get("path")
                if asked != path:
                    yield f"{name}: {kind} must ask {path}, not {asked}"


def replicas_have_time_to_stop(manifests: Manifests) -> Iterator[str]:
    """The kubelet kills a replica that has not ended within the grace period."""
    usual = Config()
    for pods in manifests.servers():
        hook = pods.spec["containers"][0]["lifecycle"]["preStop"]["exec"]["command"]
        (asleep_s,) = re.findall(r"sleep\(([0-9.]+)\)", " ".join(hook))
        needed_s = (
            float(asleep_s)
            + usual.connection_drain_seconds
            + usual.request_deadline_seconds
        )
        if pods.spec["terminationGracePeriodSeconds"] < 2 * needed_s:
            yield f"{pods.name}: is killed before it has answered the last requests"


def callers_use_the_scheme_of_the_replicas(manifests: Manifests) -> Iterator[str]:
    """Probes, scrapes and jobs use https if the replicas have a certificate."""
    for pods in manifests.servers():
        has_tls = _value(pods, "SERVICE_REGISTRY_TLS_CERT_FILE") is not None
        expected = "https" if has_tls else "http"
        asked: dict[str, str] = {}
        for kind in ("startupProbe", "livenessProbe", "readinessProbe"):
            probe = pods.spec["containers"][0].get(kind, {}).get("httpGet", {})
            asked[kind] = probe.get("scheme", "HTTP").lower()
        for name, monitor in manifests.of("ServiceMonitor"):
            asked[name] = monitor["spec"]["endpoints"][0].get("scheme", "http")
        for job in manifests.jobs():
            variables = _environment(job)
            words = job.spec["containers"][0].get("args", ())
            for word in (variables.get(URL_SETTING, ""), *words):
                if url := re.search(r"(https?)://", expanded(word, variables)):
                    asked[job.name] = url[1]
        for name, scheme in asked.items():
            if scheme != expected:
                yield f"{name}: asks by {scheme}, and {pods.name} answers {expected}"


def memory_has_a_limit_and_cpu_has_none(manifests: Manifests) -> Iterator[str]:
    """A throttled replica looks dead to the others."""
    for pods in manifests.pods():
        for name, container in pods.containers():
            if "cpu" in container.get("resources", {}).get("limits", {}):
                yield f"{name}: a CPU limit makes a throttled replica look dead"
            if "memory" not in container.get("resources", {}).get("limits", {}):
                yield f"{name}: no memory limit"


def jobs_end_and_get_no_requests(manifests: Manifests) -> Iterator[str]:
    """Clients that reach a job take it for a dead replica."""
    for pods in manifests.jobs():
        spec = pods.maker["spec"]
        if "schedule" in spec and spec.get("concurrencyPolicy") != "Forbid":
            yield f"{pods.name}: two of them may write at once"
        if "activeDeadlineSeconds" not in job_of(pods.maker):
            yield f"{pods.name}: it has no deadline"
        for name, service in manifests.of("Service"):
            if service["spec"]["selector"].items() <= pods.labels.items():
                yield f"{name}: sends requests to {pods.name}"


def health_checks_reach_the_pods(manifests: Manifests) -> Iterator[str]:
    """If they cannot, every instance turns unhealthy."""
    for name, policy in manifests.of("NetworkPolicy"):
        chosen = policy["spec"]["podSelector"].get("matchLabels", {}).values()
        if "Egress" not in policy["spec"]["policyTypes"] or "replica" not in chosen:
            continue
        rules = policy["spec"].get("egress", ())
        peers = [(rule, peer) for rule in rules for peer in rule.get("to", ())]
        if not any(
            peer.get("namespaceSelector") == {} and "ports" not in rule
            for rule, peer in peers
        ):
            yield f"{name}: health checks cannot reach the pods"
        for _, peer in peers:
            if _reaches_link_local(peer.get("ipBlock")):
                yield f"{name}: {peer['ipBlock']['cidr']} holds link-local addresses"


def disks_are_larger_than_the_alert_for_full_ones(
    manifests: Manifests,
) -> Iterator[str]:
    """Otherwise the alert would come at the start, and stay."""
    for pods in manifests.servers():
        for claim in pods.maker["spec"].get("volumeClaimTemplates", ()):
            size = claim["spec"]["resources"]["requests"]["storage"]
            if bytes_of(size) < 2 * DISK_NEARLY_FULL_BYTES:
                yield f"{pods.name}: {size} are nearly full from the start"


def settings_are_known(manifests: Manifests) -> Iterator[str]:
    """The registry only warns of an unknown name."""
    known = {*CLIENT_SETTINGS, *BY_ENV}
    given: list[tuple[str, str]] = []
    for name, one in manifests.of("ConfigMap"):
        given += [(name, key) for key in one.get("data", {})]
    for pods in manifests.pods():
        for name, container in pods.containers():
            given += [(name, one["name"]) for one in container.get("env", ())]
            if pods.spec.get("enableServiceLinks", True):
                yield f"{name}: service links inject variables that look like settings"
    for name, variable in given:
        if variable.startswith("SERVICE_REGISTRY_") and variable not in known:
            yield f"{name}: there is no setting {variable}"


def files_of_settings_are_mounted(manifests: Manifests) -> Iterator[str]:
    """Each replica finds its key and its certificates."""
    for pods in manifests.servers():
        name, container = next(pods.containers())
        for n in range(pods.maker["spec"].get("replicas", 1)):
            for setting, path in _environment(pods, n).items():
                if setting.endswith("_FILE") and not _sources_of(pods, container, path):
                    yield f"{name}: {setting}: {path} is not mounted"


def the_raft_key_can_be_deleted(manifests: Manifests) -> Iterator[str]:
    """With certificates, replicas start without the secret that holds the key."""
    for pods in manifests.servers():
        path = _value(pods, "SERVICE_REGISTRY_RAFT_KEY_FILE")
        if path is None or not _value(pods, "SERVICE_REGISTRY_RAFT_TLS_CERT_FILE"):
            continue
        for secret, is_optional in _sources_of(pods, pods.spec["containers"][0], path):
            if not is_optional:
                yield f"{pods.name}: does not start without the secret {secret}"


def replicas_are_scraped_as_their_job(manifests: Manifests) -> Iterator[str]:
    """The alerts and the dashboard select the replicas by this name."""
    for name, monitor in manifests.of("ServiceMonitor"):
        spec = monitor["spec"]
        if "relabelings" in spec["endpoints"][0]:
            continue  # The chart names the job, and writes it into its alerts.
        wanted = spec["selector"]["matchLabels"].items()
        for service_name, service in manifests.of("Service"):
            labels = service["metadata"].get("labels", {})
            job = labels.get(spec.get("jobLabel"), service["metadata"]["name"])
            if wanted <= labels.items() and job != JOB:
                yield f"{name}: scrapes {service_name} as job {job}, not {JOB}"


def pods_are_restricted(manifests: Manifests) -> Iterator[str]:
    """The namespace enforces the pod security standard ``restricted``."""
    bare = (Pods(name, pod, pod) for name, pod in manifests.of("Pod"))
    for pods in (*manifests.pods(), *bare):
        if any(pods.spec.get(key) for key in ("hostNetwork", "hostPID", "hostIPC")):
            yield f"{pods.name}: shares something with its host"
        has_token = pods.spec.get("automountServiceAccountToken", True)
        if has_token and not _calls_the_api_server(manifests, pods):
            yield f"{pods.name}: holds a token that it does not need"
        for name, container in pods.containers():
            yield from (f"{name}: {lack}" for lack in _lacks(pods, container))


def _calls_the_api_server(manifests: Manifests, pods: Pods) -> bool:
    """Replicas fetch the keys that sign tokens. Other pods would need a role."""
    is_replica = any(one.name == pods.name for one in manifests.servers())
    if is_replica and _value(pods, "SERVICE_REGISTRY_TOKENS_FILE"):
        return True
    account = "ServiceAccount", pods.spec.get("serviceAccountName")
    return any(
        (subject["kind"], subject["name"]) == account
        for _, binding in manifests.of("RoleBinding", "ClusterRoleBinding")
        for subject in binding["subjects"]
    )


def _lacks(pods: Pods, container: Document) -> Iterator[str]:
    given = pods.spec.get("securityContext", {}) | container.get("securityContext", {})
    if not given.get("runAsNonRoot") or given.get("runAsUser") == 0:
        yield "runAsNonRoot and a user other than root"
    if given.get("allowPrivilegeEscalation") is not False:
        yield "allowPrivilegeEscalation: false"
    if not given.get("readOnlyRootFilesystem"):
        yield "readOnlyRootFilesystem"
    if given.get("capabilities", {}).get("drop") != ["ALL"]:
        yield "capabilities: drop ALL"
    if given.get("seccompProfile", {}).get("type") != "RuntimeDefault":
        yield "seccompProfile: RuntimeDefault"


def _environment(pods: Pods, number: int = 0) -> dict[str, str]:
    own = pods.maker["metadata"]
    return pods.environment(f"{own['name']}-{number}", own.get("namespace", "default"))


def _value(pods: Pods, variable: str) -> str | None:
    return _environment(pods).get(variable)


def _sources_of(pods: Pods, container: Document, path: str) -> list[tuple[str, bool]]:
    """Return the sources of a file or a folder, and whether each may be missing."""
    volumes = {one["name"]: one for one in pods.spec["volumes"]}
    wanted, found = PurePosixPath(path), []
    for mount in container["volumeMounts"]:
        top = PurePosixPath(mount["mountPath"])
        for source, file, is_optional in volume_files(volumes.get(mount["name"], {})):
            held = top / (file or wanted.name)
            if wanted.is_relative_to(top) and held.is_relative_to(wanted):
                found.append((source, is_optional))
    return found


def _reaches_link_local(block: Document | None) -> bool:
    if block is None:
        return False
    outside = (ipaddress.ip_network(one) for one in block.get("except", ()))
    network = ipaddress.ip_network(block["cidr"])
    return network.overlaps(LINK_LOCAL) and LINK_LOCAL not in outside


NEEDS: tuple[Rule, ...] = (
    replicas_keep_name_and_disk,
    peers_are_the_replicas,
    no_autoscaler_resizes_the_voters,
    one_replica_is_disrupted_at_a_time,
    probes_ask_the_right_path,
    replicas_have_time_to_stop,
    callers_use_the_scheme_of_the_replicas,
    memory_has_a_limit_and_cpu_has_none,
    jobs_end_and_get_no_requests,
    health_checks_reach_the_pods,
    disks_are_larger_than_the_alert_for_full_ones,
    settings_are_known,
    files_of_settings_are_mounted,
    the_raft_key_can_be_deleted,
    replicas_are_scraped_as_their_job,
    pods_are_restricted,
)
