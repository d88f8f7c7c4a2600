"""A Helm release on several nodes, of which the first runs only the clients."""

import json
import shlex
import subprocess
import time
from contextlib import contextmanager
from pathlib import Path

from bench.launchers.waiting import wait_until
from registry.loadtest.drill.faults import QUIET_S, STOP_S
from tests.k8s.real import library_user
from tests.k8s.real.cluster import running
from tests.k8s.real.layout import FIRST_NODE
from tests.k8s.real.release import NAMESPACE, PAGE, Release
from tests.support.pages import replaced, steps

LOGIN = "Services log in with their ServiceAccount"
TESTING = "docs/operations/testing.md"
# `exec statefulset/NAME` may choose a pod on a dead node.
TEST_POD = "kubectl -n $ns exec deployment/$name-test --"
SHOP_POD = "kubectl -n shop exec payments --"
WAIT_S = 180.0
# What the page promises for the watchers of a replica whose node dies.
WATCHER_S = 15.0


class Spread(Release):
    """A release whose replicas each have a node."""

    def apply(self, objects):
        self.paste(f"kubectl apply -f - <<< {shlex.quote(objects)}")

    def status(self):
        return json.loads(self.paste(f"{TEST_POD} registry status --output json"))

    def doctor(self):
        return self.paste(f"{TEST_POD} registry doctor || true")

    def replicas(self, field, component="replica"):
        selector = f"--selector app.kubernetes.io/component={component}"
        fields = f"{{range .items[*]}}{{.metadata.name}} {{{field}}} {{end}}"
        said = self.paste(f"kubectl -n $ns get pods {selector} -o 'jsonpath={fields}'")
        return dict(zip(*[iter(said.split())] * 2, strict=True))

    def leader(self):
        """Return its pod and its node."""
        pod = self.status()["leader"]
        return pod, self.replicas(".spec.nodeName")[pod]

    def endpoints(self):
        """Return the pods that get requests. A pod on a dead node still looks well."""
        selector = "--selector kubernetes.io/service-name=$name"
        names = "{..endpoints[?(@.conditions.ready==true)].targetRef.name}"
        get = f"kubectl -n $ns get endpointslices {selector} -o 'jsonpath={names}'"
        return self.paste(get).split()

    def wait_whole(self, count=3):
        wait(lambda: len(self.endpoints()) == count, f"{count} ready replicas")
        answer = f"{count} of {count} replicas answer"
        wait(lambda: answer in self.doctor(), answer)

    def kill(self, pod, node):
        self.kubernetes.nodes.kill(node)
        wait(lambda: pod not in self.endpoints(), "Kubernetes' notice of the death")

    @contextmanager
    def only_on(self, node):
        """Let new pods start only on this node."""
        others = " ".join(set(self.kubernetes.nodes.alive()) - {node, FIRST_NODE})
        self.paste(f"kubectl cordon {others}")
        yield
        self.paste(f"kubectl uncordon {others}")


def wait(condition, what):
    wait_until(condition, what, deadline_s=WAIT_S)


@contextmanager
def installed_on(folder, nodes, cpu="1"):
    """Run a cluster with a release of the page's values, a test pod and a service."""
    (values,) = steps("Install", PAGE, "yaml")
    values = replaced(values, {"cpu: 1,": f"cpu: {cpu},"})
    entries, pod = steps(LOGIN, PAGE, "yaml")
    ours = {"YOUR.REGISTRY/": ""}
    values = f"{replaced(values, ours)}{entries}testPod: {{enabled: true}}\n"
    ours["service-registry.service-registry"] = f"blue.{NAMESPACE}"
    ours["  serviceAccountName:"] = f"  nodeName: {FIRST_NODE}\n  serviceAccountName:"
    pin = json.dumps({"spec": {"template": {"spec": {"nodeName": FIRST_NODE}}}})
    with running(folder, nodes) as kubernetes:
        (kubernetes.folder / "values.yaml").write_text(values)
        blue = Spread(kubernetes, f"release=blue name=blue ns={NAMESPACE}")
        blue.paste(f"kubectl cordon {FIRST_NODE}; kubectl create namespace shop")
        blue.paste(steps("Install", PAGE)[1].splitlines()[0])
        blue.paste(f"kubectl -n $ns patch deployment $name-test -p '{pin}'")
        blue.paste(*steps(LOGIN, PAGE))
        blue.apply(replaced(pod, ours))
        tests = "kubectl -n $ns get pods --selector app.kubernetes.io/component=test"
        nodes = f"{tests} -o jsonpath={{..nodeName}}"
        blue.paste("kubectl -n $ns rollout status deployment/$name-test")
        wait(lambda: blue.paste(nodes) == FIRST_NODE, "the test pod")
        blue.wait_whole()
        wait(lambda: blue.lists("payments"), "the pod payments")
        yield blue


@contextmanager
def drilled(blue):
    """The drill runs during this block, and must find nothing."""
    log = blue.kubernetes.folder / "drill.log"
    until_told = "sh -c 'echo $$ > /tmp/pid; exec registry drill --yes --for 1h'"
    drill = replaced(
        steps("In Kubernetes", TESTING)[2],
        {" -it": "", "registry drill --faults 1": until_told},
    )
    with blue.kubernetes.shell.begin(f"{blue.variables}\nexec {drill}", log) as process:
        try:
            wait(lambda: "The drill is running" in log.read_text(), "the drill")
            yield
            # The drill gives no verdict until it has seen the end of the last fault.
            time.sleep(STOP_S + QUIET_S)
            blue.paste(f"{TEST_POD} sh -c 'kill $(cat /tmp/pid)' || true")
            assert process.wait(WAIT_S) == 0, log.read_text()
        finally:
            process.kill()


@contextmanager
def library_in_use(blue, tell):
    """No request of the library may fail within this block."""
    kubectl = blue.kubernetes.folder / "bin" / "kubectl"
    program = ("python", "-c", Path(library_user.__file__).read_text())
    command = (kubectl, "-nshop", "exec", "-i", "payments", "--", *program)
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as process:
        try:
            assert process.stdout.readline().strip() == library_user.RUNS
            yield
            said, _ = process.communicate(timeout=WAIT_S)
        finally:
            process.kill()
    seen = json.loads(said)
    tell(f"passed: {seen['passed']}; the longest, in seconds: {seen['longest_s']}")
    assert seen["failures"] == []
    assert seen["passed"]["deregister"] > 0
    assert seen["longest_s"]["watch"] < WATCHER_S
