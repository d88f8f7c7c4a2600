"""The set-up job with its rendered arguments and role, at a real API server."""

import base64
import itertools
import ssl
import subprocess

import pytest
from click.testing import CliRunner

from bench.launchers.api_server import api_server
from cluster.transport.keys import read_keys_text
from registry.commands.operate.chart import command, read_replicas
from registry.commands.operate.chart.survey import ReadyPod, Survey
from registry.commands.root import root
from registry.http.access import token_file
from registry.http.access.grants import EVERY, Permission
from registry.support.kubernetes.api import ApiFailed
from registry.support.kubernetes.pod import Pod
from registry.support.kubernetes.secrets import Secrets
from tests.clients.running import installed
from tests.k8s.chart.rendering import CHART, helm, parsed, rendered
from tests.support.api.tokens import grant_in

pytestmark = [pytest.mark.clients, pytest.mark.xdist_group("set-up job")]

SECURE = {"secure": True, "backup": {"enabled": True}}
CERTIFICATES = {"raft": {"certificates": True}}
READING = {"readReplicas": {"enabled": True}}
_numbers = itertools.count()


class Namespace:
    """Holds the release `blue`."""

    def __init__(self, api):
        self._api, self._http = api, api.http
        self.name = f"space-{next(_numbers)}"
        self.pod = api.pod(f"{self.name}/blue-setup")
        self._secrets = f"/api/v1/namespaces/{self.name}/secrets"

    def set_up(self, values):
        return self.run(rendered(values, "blue", self.name), "blue-setup")

    def run(self, manifests, job, variables=()):
        """Run a job with its own account, and with these of its variables."""
        self.pod = self._api.pod(f"{self.name}/{job}")
        for _, one in manifests.of("Role", "RoleBinding"):
            kinds = f"namespaces/{self.name}/{one['kind'].lower()}s"
            path = f"/apis/{one['apiVersion']}/{kinds}/{one['metadata']['name']}"
            self._http.put(path, json=one).raise_for_status()
        (given,) = manifests.find("Job", job)["spec"]["template"]["spec"]["containers"]
        env = {v["name"]: v["value"] for v in given["env"] if v["name"] in variables}
        return CliRunner().invoke(root, given["args"], env=env)

    def rendered(self, values, *options):
        """Render the chart while its templates can look up objects."""
        api = self._api
        access = f"--kube-apiserver={api.url}", f"--kube-ca-file={api.ca_file}"
        access += (f"--kube-token={api.admin_token}", f"--namespace={self.name}")
        words = ("template", "blue", CHART, "--dry-run=server", *access, *options)
        return parsed(helm(*words, values=values))

    def add(self, kind, values, name="blue"):
        """Create an object of the release."""
        one = rendered(values, "blue", self.name).find(kind, name)
        group = "api/v1" if one["apiVersion"] == "v1" else f"apis/{one['apiVersion']}"
        path = f"/{group}/namespaces/{self.name}/{kind.lower()}s"
        self._http.post(path, json=one).raise_for_status()

    def secrets(self):
        return {
            one["metadata"]["name"]: {
                key: base64.b64decode(text).decode()
                for key, text in one["data"].items()
            }
            for one in self._http.get(self._secrets).json()["items"]
        }

    def delete(self, secret):
        self._http.delete(f"{self._secrets}/{secret}").raise_for_status()


@pytest.fixture(scope="module")
def api(tmp_path_factory):
    installed("conda")
    with api_server(tmp_path_factory.mktemp("api")) as running:
        yield running


@pytest.fixture
def space(api, monkeypatch):
    space = Namespace(api)
    # The folder of a pod's token cannot be chosen.
    monkeypatch.setattr(Pod, "here", lambda _: space.pod)
    return space


def test_second_run_changes_nothing(space):
    assert space.set_up(SECURE).output.count("created") == 5
    first = space.secrets()
    again = space.set_up(SECURE)
    assert (again.exit_code, again.output) == (0, "")
    assert space.secrets() == first


def test_tokens_have_their_rights_and_stay_out_of_the_log(space):
    log = space.set_up(SECURE).output
    for name, is_admin in (("blue-admin", True), ("blue-backup", False)):
        secret = space.secrets()[name]
        grant = grant_in(token_file.read(secret["tokens.toml"]), secret["token"])
        assert grant.allows(Permission.BACKUP, EVERY)
        assert grant.is_admin == is_admin
        assert secret["token"] not in log


def test_new_name_needs_a_new_certificate_of_the_same_authority(space, tmp_path):
    space.set_up(SECURE)
    (tmp_path / "ca.crt").write_text(space.secrets()["blue-tls"]["ca.crt"])
    more = SECURE | {"tls": {"extraNames": ["192.0.2.1"]}}
    refused = space.set_up(more)
    assert refused.exit_code == 1
    assert "does not name 192.0.2.1" in refused.output

    space.delete("blue-tls")
    assert space.set_up(more).output == "created blue-tls\n"

    for name, text in space.secrets()["blue-tls"].items():
        (tmp_path / f"new.{name}").write_text(text)
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.load_cert_chain(tmp_path / "new.tls.crt", tmp_path / "new.tls.key")
    verify = (
        "openssl verify -x509_strict -purpose sslserver -CAfile ca.crt -verify_ip"
        f" 192.0.2.1 -verify_hostname blue-4.blue-headless.{space.name}.svc new.tls.crt"
    )
    subprocess.run(verify.split(), cwd=tmp_path, check=True)


def test_new_replicas_get_no_certificates_that_the_others_would_refuse(space):
    space.set_up(CERTIFICATES)
    space.delete("blue-raft-authority")
    assert space.set_up(CERTIFICATES).exit_code == 0
    refused = space.set_up(CERTIFICATES | {"replicas": 5})
    assert "blue-raft-authority is missing" in refused.output
    assert list(space.secrets()) == ["blue-raft-0", "blue-raft-1", "blue-raft-2"]


def test_read_key_follows_from_the_raft_key_and_an_outdated_one_is_refused(space):
    assert space.set_up(READING).exit_code == 0
    keys = {name: files["raft.key"] for name, files in space.secrets().items()}
    assert keys["blue-read-key"] == read_keys_text(keys["blue-raft"])
    assert space.set_up(READING).output == ""

    space.delete("blue-raft")
    assert "blue-read-key does not belong" in space.set_up(READING).output
    lacking = space.set_up(READING | {"raft": {"existingSecret": "ours"}})
    assert "the secret ours holds no key" in lacking.output


def test_members_serve_clients_until_the_read_replicas_are_ready(
    api, space, monkeypatch
):
    members = ["blue-0", "blue-1", "blue-2"]
    for name in members:
        api.token(f"{space.name}/{name}")  # This creates a pod.
    monkeypatch.setattr(read_replicas, "READY_WITHIN_S", 0.0)

    def run(job, values=READING, *, restarts=False):
        ready = [ReadyPod(n, True, has_revision=not restarts) for n in range(3)]
        monkeypatch.setattr(command, "check_pods", lambda _: Survey(3, ready))
        return space.run(space.rendered(values, "--is-upgrade"), job, ["CHART_CHANGE"])

    def serving():
        query = {"labelSelector": f"{read_replicas.SERVES}=true"}
        found = api.http.get(f"/api/v1/namespaces/{space.name}/pods", params=query)
        return [one["metadata"]["name"] for one in found.json()["items"]]

    def make_ready(count):
        path = f"/apis/apps/v1/namespaces/{space.name}/deployments/blue-read/status"
        fields = ("replicas", "readyReplicas", "availableReplicas")
        api.patch(path, status=dict.fromkeys(fields, count))

    assert "First upgrade without" in run("blue-setup", restarts=True).output
    assert (serving(), space.secrets()) == ([], {})
    assert run("blue-setup").exit_code == 0
    space.add("Deployment", READING, "blue-read")
    assert "First upgrade without" in run("blue-setup", restarts=True).output
    make_ready(1)
    assert "only 1 of 2 read replicas" in run("blue-hand-over").output
    assert serving() == members

    make_ready(2)
    assert run("blue-hand-over").exit_code == 0
    assert run("blue-setup", restarts=True).exit_code == 0
    assert serving() == []

    # For the rollback of an upgrade that removes the read replicas.
    assert run("blue-setup", {}).exit_code == 0
    assert serving() == members

    # If all read replicas have failed, an upgrade may be the remedy.
    assert run("blue-hand-over").exit_code == 0
    make_ready(0)
    assert run("blue-setup", restarts=True).exit_code == 0
    assert serving() == members


def test_secret_that_another_job_has_just_created_stays(space):
    space.set_up({})
    key = space.secrets()["blue-raft"]["raft.key"]
    stored = Secrets(space.pod, {}).create("blue-raft", {"raft.key": b"other"})
    assert stored == {"raft.key": key.encode()}


def test_refusal_does_not_count_as_a_missing_secret(space):
    with pytest.raises(ApiFailed, match=r'403: .* cannot get resource "secrets"'):
        Secrets(space.pod, {}, retry_for_s=0).read("blue-raft")


def test_wrong_token_entry_ends_the_job(space, tmp_path):
    entry = {"name": "all", "service_account": "*/*", "register": ["{name}"]}
    manifests = rendered(SECURE | {"tokens": {"entries": [entry]}}, "blue")
    pod = manifests.find("Job", "blue-setup")["spec"]["template"]
    text = pod["metadata"]["annotations"]["service-registry/tokens"]
    (tmp_path / "tokens.entries").write_text(text)
    words = pod["spec"]["containers"][0]["args"]
    words = [word.replace("/values", str(tmp_path)) for word in words]
    refused = CliRunner().invoke(root, words)
    assert refused.exit_code == 2
    assert "{namespace}" in refused.output


def test_install_with_a_number_of_replicas_needs_no_permission_for_pods(api, space):
    api.create(f"/api/v1/namespaces/{space.name}/serviceaccounts", "default")
    rules = space.rendered({"replicas": 5}).find("Role", "blue-setup")["rules"]
    assert {resource for rule in rules for resource in rule["resources"]} == {"secrets"}


def test_only_shrinking_gives_the_job_an_option_that_older_images_refuse(space):
    def arguments(replicas):
        manifests = space.rendered({"replicas": replicas}, "--is-upgrade")
        pod = manifests.find("Job", "blue-setup")["spec"]["template"]["spec"]
        return pod["containers"][0]["args"]

    space.add("StatefulSet", {"replicas": 5})
    assert arguments(3) == [*arguments(5), "--remove-members"]
    assert arguments(7) == arguments(5)
    space.set_up({})
    assert CliRunner().invoke(root, arguments(3)).exit_code == 0


def test_backup_claim_gets_a_new_job_only_if_helm_sees_that_it_is_lost(space):
    def jobs(*options):
        found = space.rendered(SECURE, *options).of("Job")
        return [job["metadata"]["name"] for _, job in found]

    installed_jobs = jobs()
    assert jobs("--is-upgrade", "--dry-run=client") == installed_jobs
    space.add("ServiceAccount", SECURE)
    assert jobs("--is-upgrade") != installed_jobs
