"""`registry sync kubernetes` between a real API server and a real replica.

Several tests cover failures of other products' syncs. Further ones are in
tests/integration/registry/sync/kubernetes/.
"""

import shutil
from contextlib import ExitStack
from itertools import count

import pytest

from bench.launchers.api_server import api_server
from bench.launchers.cluster import process_cluster
from bench.launchers.http import ask, instances
from bench.launchers.namespace import SYNC, ZONE, Namespace
from bench.launchers.sync import STANDS_BY, WRITES, sync_process
from bench.launchers.waiting import wait_until
from tests.clients.running import installed
from tests.support.command_line import run
from tests.support.processes.duties import register

pytestmark = pytest.mark.clients

A, B, C, D = (f"192.0.2.{n}" for n in range(1, 5))
FROM = "service-registry/from"
NUMBERS = count()


@pytest.fixture(scope="module")
def api(tmp_path_factory):
    installed("conda")
    with api_server(tmp_path_factory.mktemp("api")) as server:
        server.controllers = server.start_controllers()
        yield server


class Bed:
    def __init__(self, api, folder, stack):
        self.shop = Namespace(api, f"shop-{next(NUMBERS)}")
        self.shop.service("web")
        self.cluster = stack.enter_context(process_cluster(folder, size=1))
        (self.replica,) = self.cluster
        self.url, self._folder, self._stack = self.replica.url, folder, stack

    def sync(self, *more, namespace=None, cluster="prod", says=WRITES):
        words = (namespace or self.shop).arguments([self.url], cluster)
        log = self._folder / f"sync-{next(NUMBERS)}.log"
        sync = self._stack.enter_context(sync_process(*words, *more, log=log))
        sync.wait_for_log(says)
        return sync

    def hosts(self, query=""):
        return {one["host"] for one in instances(self.url, "web", query=query)}

    def lists(self, *hosts):
        wait_until(lambda: self.hosts() == set(hosts), f"the list {hosts}")

    def shown(self):
        return ask(self.url, "/syncs").json["syncs"][0]

    def advice(self, beginning):
        """Return the words of the command that a problem names."""

        def commands():
            parts = "".join(self.shown()["problems"]).split("`")[1::2]
            return [one.split() for one in parts if one.startswith(beginning)]

        wait_until(lambda: bool(commands()), f"a problem that names {beginning}")
        return commands()[0]

    def deregister(self, service_id):
        ask(self.url, f"/deregister/{service_id}", method="DELETE")

    def allow_writes(self):
        verbs = ("create", "update", "delete")
        self.shop.allow("discovery.k8s.io", "endpointslices", *verbs)

    def fills(self, *endpoints):
        wanted = set(endpoints)
        wait_until(lambda: self.shop.endpoints("vm") == wanted, f"the slices {wanted}")


@pytest.fixture
def bed(api, tmp_path):
    with ExitStack() as stack:
        yield Bed(api, tmp_path, stack)


def test_rolling_update_lists_exactly_the_ready_pods(bed, api):
    shop = bed.shop
    api.patch(f"{shop.path}/services/web", spec={"publishNotReadyAddresses": True})
    old, new = ([f"192.0.2.{n + first}" for n in range(50)] for first in (1, 101))
    for ip in old:
        shop.start_pod("web", ip)
    sync, ready = bed.sync(), set(old)
    bed.lists(*ready)

    for at in range(0, 50, 5):
        going, coming = set(old[at : at + 5]), set(new[at : at + 5])
        for ip in coming:
            shop.start_pod("web", ip, is_ready=False)
        wait_until(lambda c=coming: c <= bed.hosts("?status=all"), "starting pods")
        assert bed.hosts() == ready
        for one, other in zip(coming, going, strict=True):
            shop.set_ready(one)
            shop.delete_pod(other)
            assert ready - going <= bed.hosts() <= ready | coming
        ready = ready - going | coming
        bed.lists(*ready)
        for ip in going:
            shop.delete_pod(ip, grace_s=0)

    # The log would also show a flicker between two looks.
    assert sync.stop() == 0
    for message, hosts in (("added", old + new), ("changed", new), ("removed", old)):
        logged = [line["host"] for line in sync.lines(f"Copy {message}")]
        assert sorted(logged) == sorted(hosts)


def test_copy_has_the_target_port_and_ends_with_the_label(bed, api):
    bed.shop.start_pod("web", A)
    wait_until(lambda: bool(bed.shop.endpoints("web")), "a slice")
    shown = run(bed.url, "sync", *bed.shop.arguments([bed.url]), "--dry-run")
    assert f"+ web {A}:8080 (pod {bed.shop.name}/{A} " in shown.output
    bed.sync()
    bed.lists(A)
    (one,) = instances(bed.url, "web")
    assert (one["port"], one["zone"], one["sync"]) == (8080, ZONE, "kubernetes-prod")

    path = f"{bed.shop.path}/services/web"
    api.patch(path, spec={"ports": [{"name": "new", "port": 80, "targetPort": 9000}]})
    wait_until(lambda: instances(bed.url, "web")[0]["port"] == 9000, "the new port")
    api.patch(path, metadata={"labels": None})
    bed.lists()


def test_pods_get_their_versions_once_the_sync_may_read_them(bed, api):
    shop, label = bed.shop, "app.kubernetes.io/version"
    ports = [{"port": 443, "targetPort": "http"}]
    api.patch(f"{shop.path}/services/web", spec={"ports": ports})

    def has(versions):
        def found():
            return {i["host"]: i.get("version") for i in instances(bed.url, "web")}

        wait_until(lambda: found() == versions, f"the versions {versions}")

    shop.start_pod("web", A, labels={label: "v1"}, port=8443)
    bed.sync("--read-pods", says="cannot list resource")
    has({A: None})
    shop.allow("", "pods", "list", "watch")
    has({A: "v1"})
    shop.start_pod("web", B, labels={label: "v2"}, port=8443)
    api.patch(f"{shop.path}/pods/{A}", metadata={"labels": {label: "v0"}})
    has({A: "v0", B: "v2"})
    assert instances(bed.url, "web")[0]["metadata"]["scheme"] == "https"


def test_sync_at_rest_only_renews_and_its_copies_expire(bed):
    bed.shop.start_pod("web", A)
    sync = bed.sync("--ttl=20s")
    bed.lists(A)
    changed, index = ask(bed.url, "/services/web").index, bed.replica.told("index")
    wait_until(lambda: bed.replica.told("index") >= index + 3, "renewals")
    sync.stop()
    assert ask(bed.url, "/services/web").index == changed
    bed.lists()


def test_clusters_do_not_remove_each_others_pods(bed, api):
    other = Namespace(api, f"other-{next(NUMBERS)}")
    other.service("web")
    other.start_pod("web", B)
    bed.shop.start_pod("web", A)
    first = bed.sync()
    bed.lists(A)
    first.stop()
    bed.sync(namespace=other, says="Cannot write to the registry")
    bed.sync(namespace=other, cluster="test")
    bed.lists(A, B)


def test_a_role_is_enough_and_the_standby_replaces_a_killed_writer(bed, api):
    bed.shop.start_pod("web", A)
    writer = bed.sync("--namespace=forbidden", says="namespace forbidden: ")
    bed.lists(A)
    api.pod(f"{bed.shop.name}/sync")  # Each pod has a token of its own.
    standby = bed.sync("--namespace=forbidden", says=STANDS_BY)
    wait_until(lambda: bed.shown()["state"] == "stale", "the state stale")
    writer.kill()
    bed.shop.start_pod("web", B)
    bed.lists(A, B)
    standby.stop()
    assert standby.lines("Copy removed") == []


def test_a_name_stays_with_its_namespace_until_an_operator_moves_it(bed, api):
    staging, prod = bed.shop, Namespace(api, f"prod-{next(NUMBERS)}")
    prod.share_with(staging)
    path, both = f"{staging.path}/services/web", f"--namespace={prod.name}"
    api.patch(path, metadata={"labels": None})
    staging.start_pod("web", B)
    prod.service("web")
    prod.start_pod("web", A)
    sync = bed.sync(both)
    bed.lists(A)
    api.patch(path, metadata={"labels": SYNC})
    command = bed.advice("registry sync release")

    api.http.delete(f"{prod.path}/services/web")
    wait_until(lambda: not prod.slices("web"), "the end of the slices")
    prod.service("web")
    prod.start_pod("web", C)
    bed.lists(A, C)
    assert sync.lines("Copy removed") == []

    api.http.delete(f"{prod.path}/services/web")
    bed.lists()
    standby = bed.sync(both, says=STANDS_BY)
    sync.stop()
    standby.wait_for_log(f"belongs to the namespace {prod.name}")
    prod.service("web")
    bed.lists(A, C)

    assert run(bed.url, *command[1:]).exit_code == 0
    bed.lists(B)
    assert standby.stop() == 0
    assert [line["host"] for line in standby.lines("Copy added")][2:] == [B]


def test_a_service_that_has_lost_its_selector_is_told_what_to_delete(bed, api):
    shop = bed.shop
    bed.allow_writes()
    shop.service("vm", {})
    shop.start_pod("vm", A)
    register(bed.url, "db", D, 1, ttl_seconds=0)
    bed.fills((A, 8080))
    endpoints = f"{shop.path}/endpoints/vm"
    wait_until(lambda: A in api.http.get(endpoints).text, "the Endpoints")
    notes = {"annotations": {FROM: "db"}}
    api.patch(f"{shop.path}/services/vm", metadata=notes, spec={"selector": None})
    wait_until(lambda: len(shop.slices("vm")) == 2, "the mirrored slice")
    shop.delete_pod(A, grace_s=0)
    bed.sync(f"--write-slices={shop.name}")
    bed.fills((A, 8080), (D, 1))

    *verb, first, second = bed.advice("kubectl")
    assert (verb, first) == (["kubectl", "-n", shop.name, "delete"], "endpoints/vm")
    name = second.removeprefix("endpointslice/")
    for path in (endpoints, f"{shop.slices_path}/{name}"):
        api.http.delete(path).raise_for_status()

    bed.fills((D, 1))
    wait_until(lambda: not bed.shown()["problems"], "the end of the problem")


def test_service_gets_originals_only(bed, api):
    shop = bed.shop
    shop.start_pod("web", A)
    first = register(bed.url, "web", B, 1, ttl_seconds=0)
    second = register(bed.url, "web", C, 2, ttl_seconds=0)
    register(bed.url, "web", "localhost", 1, ttl_seconds=0)
    labels = {"app.kubernetes.io/instance": "argo", "service-registry/sync": "true"}
    shop.service("vm", labels, {FROM: "web"}, selector=None)
    sync = bed.sync(f"--write-slices={shop.name}", says="cannot create resource")
    bed.lists(A, B, C, "localhost")
    bed.allow_writes()
    bed.fills((B, 1), (C, 2))
    sync.wait_for_log("the instance at localhost is left out")
    assert labels.keys().isdisjoint(shop.slices("vm")[0]["metadata"]["labels"])

    name = shop.slices("vm")[0]["metadata"]["name"]
    api.patch(f"{shop.slices_path}/{name}", endpoints=[])
    bed.fills((B, 1), (C, 2))
    ask(bed.url, f"/instances/{first}/drain", method="POST", body={})
    bed.fills((C, 2))
    bed.deregister(second)
    bed.fills()
    bed.lists(A, "localhost")

    register(bed.url, "No_DNS.name", D, 3, ttl_seconds=0)
    path, named = f"{shop.path}/services/vm", {"annotations": {FROM: "No_DNS.name"}}
    api.patch(path, metadata=named)
    bed.fills((D, 3))
    api.patch(path, metadata={"annotations": None})
    bed.fills()
    api.patch(path, metadata=named)
    bed.fills((D, 3))
    api.http.delete(path)
    bed.fills()
    assert [line["host"] for line in sync.lines("Copy added")] == [A]


def test_restarts_of_sync_api_server_and_registry_remove_nothing(bed, api):
    shop = bed.shop
    bed.allow_writes()
    shop.start_pod("web", A)
    shop.service("vm", {}, {FROM: "db"}, selector=None)
    register(bed.url, "db", D, 1, ttl_seconds=0)
    sync = bed.sync(f"--write-slices={shop.name}")
    bed.lists(A)
    bed.fills((D, 1))
    slices = shop.slices("vm")

    api.controllers.kill()  # They would pause for up to half a minute.
    api.program.kill()
    try:
        sync.wait_for_log("Cannot read the source")
        assert sync.stop() == 0
        sync.start()
        sync.wait_for_log(WRITES)
        assert bed.hosts() == {A}
    finally:
        api.start()
        api.controllers = api.start_controllers()
    sync.wait_for_log("The list of the source is complete")
    bed.replica.kill()
    shop.start_pod("web", B)
    bed.cluster.start()
    bed.lists(A, B)

    bed.replica.kill()
    shutil.rmtree(bed.replica.settings["SERVICE_REGISTRY_DATA_DIR"])
    bed.cluster.start()
    sync.wait_for_log("the registry began again")
    bed.lists(A, B)
    assert sync.lines("Copy removed") == []
    assert shop.slices("vm") == slices
