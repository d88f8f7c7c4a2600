"""Three replicas' data directories, a saved snapshot, and what they answered then.

    python -m tests.formats.data_directories RELEASE

writes a sample with the code at hand. Run it when a version is released, with that
version; a sample that exists is kept, because users have such data.

The services ``*-saved`` are in the snapshot, ``*-logged`` in the log behind it, and the
log changes what the snapshot has of ``both``. Since 0.3.0 the replicas demand tokens
while they write a sample, which also holds the whole catalog after the log. Since 0.6.0
it also holds a caller's cache of lists.
"""

import argparse
import json
import lzma
import shutil
import sys
import tarfile
from collections.abc import Iterable
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import msgspec
from click.testing import CliRunner

from bench.launchers.http import TIMEOUT_S, connection_to, login_of
from bench.launchers.releases import RELEASES
from bench.launchers.waiting import wait_until
from cluster.config import ClusterConfig
from cluster.raft import high_water, member_addresses
from cluster.storage.files import DirectoryFiles
from registry.commands.root import root
from tests.formats import (
    features_of_0_4,
    features_of_0_5,
    features_of_0_6,
    later_features,
)
from tests.formats.asking import FIRST, headers_of, register, send
from tests.formats.consul_and_eureka import BUSY, fill_consul, fill_eureka, reads
from tests.formats.logins import ADMIN, guarded_cluster, new_login, without_token
from tests.formats.replay import read_directory
from tests.support.fakes.web_server import web_server

SAMPLES = Path(__file__).parent
DISKS = "disks.tar.xz"
ANSWERS = "answers.json"
MARKS = "high-water.json"
ADDRESSES = "member-addresses.json"
LOGIN = "login.json"
# The folder of a caller's cache, and the cluster in which the caller has filled it.
CACHE, CACHED_CLUSTER = "lists", "cached-cluster.json"
REPLAYED = "replayed.msgpack.xz"
SNAPSHOT = "catalog.snap"
# How the names of the files begin that hold no data.
NOT_PACKED = ("lock", "reserve", "admin.sock")
# The one check passes at once, and is next due in a day, when its server has ended.
CHECK = {"interval_seconds": 86400, "failures": 1000}
# For replicas that open a sample: its port may belong to another program by now.
NO_CHECKS = {"HEALTH_CHECK_DENY": "0.0.0.0/0,::/0"}
ONLY_LOOPBACK = {"HEALTH_CHECK_ALLOW": "127.0.0.0/8"}
# For a new sample. An older one is asked for the paths in its own answers.
PATHS = (
    "/services",
    "/services/billing?status=all",
    "/services/checked?status=all",
    "/services/late?status=all",
    "/services/shop?status=all",
    "/services/billing/history",
    "/services/gone/history",
    "/services/late/history",
    "/services/shop/history",
    "/services/late/policy",
    "/services/shop/policy",
    "/instances/billing-1",
    "/instances/shop-2",
    "/breakers",
    "/why?q=gone",
    "/why?q=shop",
    "/cluster",
    "/services/spelled-saved?status=all",
    "/services/spelled-logged?status=all",
    *reads("consul-saved", "eureka-saved"),
    *reads("consul-logged", "eureka-logged"),
    "/v1/health/service/both",
    "/v1/catalog/services",
    "/eureka/apps/both",
    *later_features.reads("saved"),
    *later_features.reads("logged"),
    "/machines",
    "/syncs",
    "/outages",
    "/dependencies",
    *features_of_0_4.reads("saved"),
    *features_of_0_4.reads("logged"),
    "/v1/session/list",
    "/expectations",
    *features_of_0_5.reads("saved"),
    *features_of_0_5.reads("logged"),
    "/policies",
    *features_of_0_6.reads("saved"),
    *features_of_0_6.reads("logged"),
)
# Nothing is written after the snapshot to a service with one of these in its name.
ONLY_IN_SNAPSHOT = ("shop", "saved")
# In Consul's answers: a restart may raise the index, and a new field changes the hash.
# A caller's ``last_seen`` is never later than the clock of the reading replica.
# A ``summary`` is wording for people.
VOLATILE = ("ModifyIndex", "ContentHash", "last_seen", "summary")
# What the checked server answers, if not 200.
CHECKED = {BUSY: (429, ""), later_features.BROKEN: (503, later_features.BODY)}


def unpack_disks(release: str, folder: Path) -> Path:
    with tarfile.open(SAMPLES / f"data-{release}" / DISKS) as packed:
        # Python 3.11.2 of Debian 12 has no filters.
        packed.extraction_filter = getattr(tarfile, "data_filter", None)
        packed.extractall(folder)
    return folder


def registry(*words: object) -> None:
    """Run a command that must succeed."""
    settings = {"SERVICE_REGISTRY_TOKEN": ADMIN}
    done = CliRunner().invoke(root, list(map(str, words)), env=settings)
    assert done.exit_code == 0, (done.output, done.exception)


def fill(urls: list[str], checked_port: int) -> None:
    """Write one of each kind, through every replica."""
    a, b, c = urls
    details = {
        "metadata": {"text": "grün", "whole": 2**53, "part": 0.25, "flag": True},
        "tags": ["blue", "eu"],
        "zone": "eu-1a",
        "weight": 3,
        "version": "2.1.0-rc.1",
    }
    register(a, "shop-1", "10.0.0.1", **details)
    register(b, "shop-2", "10.0.0.2", version="2.0.0")
    register(c, "shop-3", "10.0.0.3", version="2.0.0")
    register(a, "shop-4", "10.0.0.3", version="2.0.1")  # behind the same address
    register(b, "billing-1", "10.0.0.1", ttl_seconds=2_592_000)
    register(c, "billing-2", "fd00::7", ttl_seconds=2_592_000)
    register(a, "checked-1", "127.0.0.1", port=checked_port, check=CHECK)
    register(b, "gone-1", "10.0.0.8")
    register(c, "gone-2", "10.0.0.9", ttl_seconds=1)
    send(b, "POST /heartbeat/billing-1")
    send(c, "POST /heartbeat/billing-2", status="unhealthy", note="no database")
    send(a, "DELETE /deregister/gone-1")
    send(b, "POST /instances/shop-2/drain", reason="new disk", seconds=2_592_000)
    send(c, "POST /instances/shop-1/drain", reason="a mistake")
    send(a, "POST /instances/shop-1/undrain")
    canary = {"match": {"user": "tester"}, "subset": {"version": "2.1.0-rc.1"}}
    balancing = {"policy": "consistent_hash", "zone": "require"}
    send(a, "PUT /services/shop/policy", balancing=balancing, routes=[canary])
    send(b, "PUT /services/billing/policy", failover=["shop"])
    send(c, "DELETE /services/billing/policy")
    send(a, "POST /breakers/shop/shop-3/force-open", reason="wrong prices")
    send(b, "POST /breakers/billing/billing-1/force-closed", reason="load test")
    wait_until(lambda: not send(a, "GET /services/gone").json["instances"], "expiry")
    fill_spellings(urls, "spelled-saved")
    fill_consul(urls, "consul-saved", checked_port)
    fill_eureka(urls, "eureka-saved")
    # The log changes this registration.
    check = {"CheckID": "both-alive", "TTL": "720h"}
    both = {"ID": "both-1", "Name": "both", "Address": "10.0.5.1", "Check": check}
    send(a, "PUT /v1/agent/service/register", **both)


def fill_spellings(urls: list[str], name: str) -> None:
    """Register three addresses in two spellings each, and drain one."""
    a, b, c = urls
    hosts = ("fd00::a", "[FD00:0::A]", "::ffff:10.0.0.7", "10.0.0.7", "db", "DB")
    for number, host in enumerate(hosts):
        register((a, b)[number % 2], f"{name}-{number}", host)
    send(c, f"POST /instances/{name}-0/drain", reason="new cable")


def fill_again(urls: list[str], checked_port: int) -> None:
    """Write what only the log has, after the snapshot."""
    a, b, c = urls
    register(b, "late-1", "10.0.1.1", metadata={"since": "the snapshot"})
    register(c, "late-2", "10.0.1.2")
    send(a, "DELETE /deregister/late-2")
    send(b, "POST /heartbeat/billing-1", status="unhealthy", note="full")
    send(c, "POST /hosts/10.0.1.1/drain", reason="new kernel")
    send(a, "PUT /services/late/policy", breaker={"mode": "monitor"})
    send(b, "POST /breakers/billing/billing-1/reset")
    fill_spellings(urls, "spelled-logged")
    fill_consul(urls, "consul-logged", checked_port)
    fill_eureka(urls, "eureka-logged")
    added = {"ID": "both-added", "Name": "Added", "TTL": "720h", "Status": "passing"}
    send(a, "PUT /v1/agent/check/register", ServiceID="both-1", **added)
    send(b, "PUT /v1/agent/check/update/both-alive", Status="warning", Output="late")
    send(c, "PUT /eureka/apps/BOTH/both-1/status?value=DOWN")
    send(c, "PUT /cluster/members/d")
    send(a, "DELETE /cluster/members/d")


def answers(url: str, paths: Iterable[str]) -> dict[str, Any]:
    """Return what a replica answers to each path, if it comes from its disk."""
    with closing(connection_to(url, TIMEOUT_S)) as connection:
        return {path: answer(connection, path, login_of(url)) for path in paths}


def answer(connection: HTTPConnection, path: str, login: dict[str, str]) -> Any:
    """Return one answer. ``PATH from ADDRESS`` asks as the client at that address."""
    path, _, client = path.partition(" from ")
    connection.request("GET", path, headers=login | headers_of(client or FIRST))
    with connection.getresponse() as reply:
        body = reply.read()
    assert reply.status == 200, (path, reply.status, body)
    return lasting(path, json.loads(body, object_hook=without_volatile))


def without_volatile(fields: dict[str, Any]) -> dict[str, Any]:
    """Return an object without the fields in VOLATILE."""
    return {key: value for key, value in fields.items() if key not in VOLATILE}


def lasting(path: str, answer: Any) -> Any:
    """Leave out what a restart or time may change: order, leader, ages, and wording."""
    if path == "/cluster":
        members = sorted(member["node_id"] for member in answer["members"])
        return {key: answer[key] for key in ("cluster_id", "epoch")} | {"ids": members}
    if path.startswith("/why"):
        codes = sorted(finding["code"] for finding in answer["findings"])
        return {key: answer[key] for key in ("matched", "counts")} | {"codes": codes}
    if path == "/outages":
        return {key: value for key, value in answer.items() if "unknown" not in key}
    if path == "/v1/catalog/services":  # The tag of an election lasts only a minute.
        answer.pop("team-elected-logged", None)
    if path == "/syncs":
        for sync in answer["syncs"]:
            del sync["state"], sync["age_seconds"], sync["findings"]
    if path.endswith("/callers"):
        del answer["nearest"], answer["notes"]
    if path.startswith("/eureka/apps/"):
        answer["application"]["instance"].sort(key=lambda one: one["instanceId"])
    if "instances" in answer:
        answer["instances"].sort(key=lambda instance: instance["service_id"])
    return answer


def marks(folder: Path, cluster_id: str) -> dict[str, dict[str, dict[str, int]]]:
    """Return how far each replica remembers its peers' logs to reach.

    A replica whose file cannot be read remembers nothing.
    """
    found = {}
    for node_id in "abc":
        remembered = high_water.read(DirectoryFiles(folder / node_id), cluster_id)
        peers = {} if remembered is None else remembered.marks
        found[node_id] = {peer: peers[peer]._asdict() for peer in sorted(peers)}
    return found


def addresses(folder: Path, cluster_id: str) -> dict[str, dict[str, dict[str, str]]]:
    """Return where each replica remembers its peers to be."""
    found = {}
    for node_id in "abc":
        files, config = DirectoryFiles(folder / node_id), ClusterConfig(node_id, ())
        peers = member_addresses.read(files, cluster_id, config)
        found[node_id] = {peer: msgspec.structs.asdict(peers[peer]) for peer in peers}
    return found


def write_sample(folder: Path) -> None:
    """Have replicas write their directories in ``folder``, and note their answers."""
    before = folder / "before"
    before.mkdir()
    login = new_login(folder)
    with web_server(lambda _, path, __: CHECKED.get(path, (200, ""))) as checked:
        port = int(checked.rpartition(":")[2])
        with guarded_cluster(before, login, ONLY_LOOPBACK) as three:
            fill(three.urls, port)
            later_features.fill(three, "saved", port, login.token)
            features_of_0_6.fill(three.urls, "saved")
            features_of_0_5.fill(three.urls, "saved", login.token)
            features_of_0_4.fill(three.urls, "saved", login.token)
            three.wait_caught_up()
            url = without_token(three.urls[0])
            registry("snapshot", "save", folder / SNAPSHOT, "--url", url)
            # After the snapshot, because the catalog records each caller.
            features_of_0_6.fill_cache(three.urls[0], folder / CACHE)
            urls = list(map(without_token, three.urls))
            cached = {"id": three["a"].told("cluster_id"), "urls": urls}
            write_json(folder / CACHED_CLUSTER, cached)
        # A cluster that begins with a snapshot has one on each disk, and a log behind.
        registry("snapshot", "restore", folder / SNAPSHOT, "--data-dir", folder / "a")
        (restored,) = snapshots(folder)
        with guarded_cluster(folder, login, ONLY_LOOPBACK) as three:
            # Each replica soon replaces that snapshot. Earlier writes would be in the
            # new one, and no replica would read them from the log.
            wait_until(
                lambda: all(path.name != restored.name for path in snapshots(folder)),
                "a new snapshot on each disk",
            )
            before_the_log = snapshots(folder)
            features_of_0_4.wait_for_locks(three.urls[0])
            fill_again(three.urls, port)
            later_features.fill(three, "logged", port, login.token)
            features_of_0_6.name_peers_by_host(three)
            features_of_0_6.fill(three.urls, "logged")
            features_of_0_5.fill(three.urls, "logged", login.token)
            features_of_0_4.fill(three.urls, "logged", login.token)
            cluster_id = str(three["a"].told("cluster_id"))
            wait_until(
                lambda: all(len(m) >= 2 for m in marks(folder, cluster_id).values()),
                "the marks of both peers on each disk",
            )
            three.wait_caught_up()
            write_json(folder / ANSWERS, answers(three.urls[0], PATHS))
    assert snapshots(folder) == before_the_log, "a snapshot has replaced the log"
    write_json(folder / MARKS, marks(folder, cluster_id))
    write_json(folder / ADDRESSES, addresses(folder, cluster_id))
    write_json(folder / LOGIN, login._asdict())
    machine, crc = read_directory(folder / "a")
    replayed = msgspec.msgpack.encode((list(machine.snapshot()), crc))
    (folder / REPLAYED).write_bytes(lzma.compress(replayed))


def snapshots(folder: Path) -> list[Path]:
    """Return the snapshots in the replicas' directories."""
    return sorted(folder.glob("?/snapshot-*.snap"))


def write_json(file: Path, content: dict[str, Any]) -> None:
    """Write an object with one line for each key."""
    lines = (f"{json.dumps(key)}: {json.dumps(content[key])}" for key in content)
    file.write_text("{\n" + ",\n".join(lines) + "\n}\n")


def pack(folder: Path, archive: Path) -> None:
    """Pack the snapshot, the directories and the cache, without owners and times."""
    files = [p for p in folder.glob("?/*") if not p.name.startswith(NOT_PACKED)]
    with tarfile.open(archive, "w:xz") as disks:
        for path in sorted([folder / SNAPSHOT, *files, *(folder / CACHE).iterdir()]):
            member = tarfile.TarInfo(str(path.relative_to(folder)))
            member.size, member.mode = path.stat().st_size, 0o600
            with path.open("rb") as content:
                disks.addfile(member, content)


def main(release: str) -> int:
    """Write the sample of a release, unless there is one."""
    target = SAMPLES / f"data-{release}"
    if target.exists():
        sys.stderr.write(f"{target} exists: users have such data\n")
        return 1
    with TemporaryDirectory() as name:
        folder = Path(name)
        write_sample(folder)
        target.mkdir()
        for file in (ANSWERS, MARKS, ADDRESSES, CACHED_CLUSTER, LOGIN, REPLAYED):
            shutil.copy(folder / file, target)
        pack(folder, target / DISKS)
    return 0


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=main.__doc__)
    parser.add_argument("release", choices=RELEASES)
    sys.exit(main(parser.parse_args().release))
