"""A namespace at a real API server. It plays the kubelet for its pods."""

from bench.launchers.api_server import ApiServer

SYNC = {"service-registry/sync": "true"}
RBAC = "rbac.authorization.k8s.io"
NODE, ZONE = "node", "zone-a"


class Namespace:
    """Its ServiceAccount ``sync`` has only a Role, with the rights of the manual."""

    def __init__(self, api: ApiServer, name: str) -> None:
        self.api, self.name = api, name
        self.path = f"/api/v1/namespaces/{name}"
        self.slices_path = f"/apis/discovery.k8s.io/v1/namespaces/{name}/endpointslices"
        self.token_file = api.pod(f"{name}/sync").folder / "token"
        node = {"name": NODE, "labels": {"topology.kubernetes.io/zone": ZONE}}
        api.create("/api/v1/nodes", NODE, metadata=node)
        self.allow("", "services", "list", "watch")
        self.allow("discovery.k8s.io", "endpointslices", "list", "watch")

    def allow(self, group, resource, *verbs):
        path, name = f"/apis/{RBAC}/v1/namespaces/{self.name}", resource + verbs[0]
        rule = {"apiGroups": [group], "resources": [resource], "verbs": verbs}
        self.api.create(f"{path}/roles", name, rules=[rule])
        self.api.create(
            f"{path}/rolebindings",
            name,
            roleRef={"apiGroup": RBAC, "kind": "Role", "name": name},
            subjects=[{"kind": "ServiceAccount", "name": "sync"}],
        )

    def share_with(self, other):
        """Give these rights to the ServiceAccount of another namespace, too."""
        path = f"/apis/{RBAC}/v1/namespaces/{self.name}/rolebindings"
        account = {"kind": "ServiceAccount", "name": "sync", "namespace": other.name}
        for binding in self.api.http.get(path).json()["items"]:
            subjects = [*binding["subjects"], account]
            self.api.patch(f"{path}/{binding['metadata']['name']}", subjects=subjects)

    def arguments(self, urls, cluster="prod"):
        """Return the words after `registry sync`."""
        return (
            *("kubernetes", f"--cluster={cluster}", f"--namespace={self.name}"),
            *(f"--api-url={self.api.url}", f"--api-ca-file={self.api.ca_file}"),
            *(f"--api-token-file={self.token_file}", f"--url={','.join(urls)}"),
        )

    def service(self, name, labels=SYNC, annotations=None, **spec):
        about = {"name": name, "labels": labels, "annotations": annotations}
        ports = [{"port": 80, "targetPort": "http"}]
        spec = {"selector": {"app": name}, "ports": ports} | spec
        self.api.create(f"{self.path}/services", name, metadata=about, spec=spec)

    def start_pod(self, app, ip, *, is_ready=True, labels=None, port=8080):
        """A pod has its address as its name."""
        ports = [{"name": "http", "containerPort": port}]
        spec = {
            "nodeName": NODE,
            "serviceAccountName": "sync",
            "containers": [{"name": "a", "image": "a", "ports": ports}],
        }
        about = {"name": ip, "labels": {"app": app, **(labels or {})}}
        self.api.create(f"{self.path}/pods", ip, metadata=about, spec=spec)
        self.set_ready(ip, is_ready=is_ready)

    def set_ready(self, ip, *, is_ready=True):
        status = {
            "phase": "Running",
            "podIP": ip,
            "podIPs": [{"ip": ip}],
            "conditions": [{"type": "Ready", "status": str(is_ready)}],
        }
        self.api.patch(f"{self.path}/pods/{ip}/status", status=status)

    def delete_pod(self, ip, grace_s=30):
        """The pod is terminating until it is deleted with no grace."""
        path = f"{self.path}/pods/{ip}?gracePeriodSeconds={grace_s}"
        self.api.http.delete(path).raise_for_status()

    def slices(self, service=""):
        label = "kubernetes.io/service-name" + (f"={service}" if service else "")
        reply = self.api.http.get(self.slices_path, params={"labelSelector": label})
        return reply.json()["items"]

    def endpoints(self, service=""):
        """Return the addresses and ports that serve."""
        return {
            (endpoint["addresses"][0], port["port"])
            for one in self.slices(service)
            for endpoint in one["endpoints"] or ()
            for port in one["ports"]
            if endpoint["conditions"].get("serving", endpoint["conditions"]["ready"])
        }
