"""What a sample of data directories holds of the catalog's schemas 8 to 11.

``fill`` is called twice. ``place`` is part of each name: ``saved`` for what is in the
snapshot, and ``logged`` for what is in the log.
"""

from typing import Any

from bench.launchers.cluster import ProcessCluster
from bench.launchers.http import ask
from bench.launchers.waiting import wait_until
from tests.formats.asking import MONTH_S, call, register, send, write
from tests.formats.consul_and_eureka import MONTH
from tests.formats.logins import with_token

# The path at which the checked server fails, and the body of that answer.
BROKEN, BODY = "/broken", "the pool is exhausted"
# See ``RARELY`` in ``consul_and_eureka``.
RARELY = {"interval_seconds": 86400, "failures": 1000}
# The report of the sync whose process is still running.
REPORT = {
    "kind": "kubernetes",
    "holder": "sync-7f9c/1",
    "ttl_seconds": MONTH_S,
    "identity": "cluster-eu",
    "problems": ["pod team/old: it has no port"],
    "problem_count": 3,
}
EXCLUSIVE = "SERVICE_REGISTRY_EXCLUSIVE_ADDRESS"


def fill(cluster: ProcessCluster, place: str, checked_port: int, token: str) -> None:
    """Write one of each kind. ``token`` is that of the team's pod."""
    _fill_exclusive(cluster, place)
    urls = cluster.urls
    team = with_token(urls[1], token)
    _fill_checks(urls, place, checked_port)
    _fill_separate(urls, place)
    _fill_machines(urls, team, place)
    _fill_substitutes(urls[0], team, place)
    _fill_similar_names(urls[0], team, place)
    _fill_syncs(urls[0], team, place)
    _fill_outages(urls, team, place)


def _fill_exclusive(cluster: ProcessCluster, place: str) -> None:
    """Other services share addresses, so only these are written with the setting."""
    replica, host = cluster["c"], f"pod.{place}"
    replica.kill()
    replica.settings[EXCLUSIVE] = "replace"
    cluster.start()
    for name in ("replaced", "revived"):
        register(replica.url, f"{name}-{place}-1", host, ttl_seconds=MONTH_S)
        if name == "replaced":
            resting = f"replaced-{place}-1?enable=true&reason=moving"
            write(replica.url, f"PUT /v1/agent/service/maintenance/{resting}")
    register(replica.url, f"sharing-{place}-1", host, exclusive=False)
    register(replica.url, f"exclusive-{place}-1", host)
    send(replica.url, f"POST /heartbeat/revived-{place}-1")
    replica.kill()
    del replica.settings[EXCLUSIVE]
    cluster.start()


def _fill_checks(urls: list[str], place: str, port: int) -> None:
    a, b, c = urls
    # A script or another port makes a check lenient.
    script, other = {"script": "true"}, {"kind": "tcp", "port": port}
    register(a, f"lenient-{place}-1", "127.0.0.1", port=port, check=script | RARELY)
    own_port = int(a.rpartition(":")[2])
    register(b, f"lenient-{place}-2", "127.0.0.1", port=own_port, check=other | RARELY)

    checks = [
        {"id": "port", "kind": "tcp"} | RARELY,
        {"id": "queue", "kind": "reported", "ttl_seconds": MONTH_S, "notes": "ask us"},
    ]
    register(b, f"named-{place}-1", "127.0.0.1", port=port, checks=checks)
    report = {"check": "queue", "status": "warning", "note": "900 waiting"}
    send(c, f"POST /heartbeat/named-{place}-1", **report)

    deep = {"id": "deep", "path": BROKEN} | RARELY | {"failures": 1}
    register(a, f"broken-{place}-1", "127.0.0.1", port=port, checks=[deep])
    wait_until(
        lambda: BODY.encode() in send(a, f"GET /instances/broken-{place}-1").body,
        "the body of a failed check",
    )


def _fill_separate(urls: list[str], place: str) -> None:
    for url, number in zip(urls, (1, 2, 3), strict=True):
        register(url, f"workers-{place}-{number}", "10.0.6.1", separate=True)
    send(urls[0], f"POST /heartbeat/workers-{place}-3", status="unhealthy", note="slow")


def _fill_machines(urls: list[str], team: str, place: str) -> None:
    a, b, c = urls
    node = {"Node": f"Rack-{place}", "Address": f"rack.{place}"}
    write(
        a,
        "PUT /v1/catalog/register",
        **node,
        NodeMeta={"row": "4"},
        TaggedAddresses={"wan": "192.0.2.4"},
        Check={"CheckID": "power", "Status": "critical", "Output": "no power"},
    )
    register(b, f"racked-{place}-1", f"rack.{place}")

    # The team's maintenance reaches only its own service.
    host = f"resting.{place}"
    register(team, f"team-resting-{place}-1", host)
    register(c, f"racked-{place}-2", host, port=81)
    send(team, f"PUT /machines/{host}/maintenance", reason="new kernel")

    send(a, f"PUT /machines/mended.{place}/maintenance", reason="new fan")
    send(b, f"DELETE /machines/mended.{place}/maintenance")


def _fill_substitutes(url: str, team: str, place: str) -> None:
    """Take the ids that the team's clients want, before they register."""
    name = f"team-{place}"
    for wanted in (f"wanted-{place}", f"{name}~wanted"):
        register(url, wanted, "10.0.7.1", name=f"first-{place}")
    check = {"TTL": MONTH, "Status": "passing"}
    service = {"ID": f"wanted-{place}", "Name": name, "Address": "10.0.7.2", "Port": 80}
    write(team, "PUT /v1/agent/service/register", **service, Check=check)
    instance = {
        "instanceId": "wanted",
        "app": name,
        "hostName": "10.0.7.3",
        "port": 80,
        "dataCenterInfo": {"name": "MyOwn"},
        "leaseInfo": {"durationInSecs": MONTH_S},
    }
    write(team, f"POST /eureka/apps/{name}", instance=instance)

    # Another service takes the id of a tombstone.
    register(url, f"reused-{place}", "10.0.7.4", name=f"first-{place}")
    send(url, f"DELETE /deregister/reused-{place}")
    register(team, f"reused-{place}", "10.0.7.5", name=name)


def _fill_similar_names(url: str, team: str, place: str) -> None:
    register(url, f"db-{place}-1", "10.0.8.1", tags=["primary"])
    register(url, f"DB-{place}-2", "10.0.8.2")
    register(url, f"primary.db-{place}-1", "10.0.8.3")
    # The team may register only one of these spellings.
    register(url, f"case-{place}-1", "10.0.8.4")
    register(team, f"Case-{place}-2", "10.0.8.5")


def copy(name: str, number: int, trouble: str = "") -> dict[str, object]:
    """Return a copy as a sync sends it."""
    return {
        "service_id": f"{name}-{number}",
        "registration": {"name": name, "host": f"10.0.9.{number}", "port": 80},
        "origin": f"pod team/web-{number}",
        "digest": f"digest-{number}",
        "trouble": trouble,
    }


def _fill_syncs(url: str, team: str, place: str) -> None:
    def change(at: str, sync: str, term: object, step: int, **body: object) -> None:
        reply = send(at, f"POST /syncs/{sync}/copies", term=term, step=step, **body)
        assert reply["remarks"] == []

    sync, name = f"pods-{place}", f"team-copied-{place}"
    term = send(team, f"PUT /syncs/{sync}", **REPORT)["term"]
    copies = [copy(name, 1), copy(name, 2, "it is not ready"), copy(name, 3)]
    change(team, sync, term, 1, put=[*copies, copy(f"team-crashed-{place}", 4)])
    change(team, sync, term, 2, remove=[f"{name}-3"])
    change(team, sync, term, 3, remove=[f"team-crashed-{place}-4"], crashed="OOM")

    # One sync has run once, one is removed, and the lease of the third ends.
    for kind, ttl_s in (("applied", 0), ("removed", 0), ("expired", 3)):
        sync = f"{kind}-{place}"
        report = {"kind": "files", "holder": "vm/1", "ttl_seconds": ttl_s}
        term = send(url, f"PUT /syncs/{sync}", **report)["term"]
        change(url, sync, term, 1, put=[copy(sync, 5)])
        send(url, f"PUT /syncs/{sync}", **report, stopping=True)
    send(url, f"DELETE /syncs/removed-{place}")
    wait_until(lambda: _state(url, f"expired-{place}") == "down", "the end of a sync")


def _fill_outages(urls: list[str], team: str, place: str) -> None:
    a, b, c = urls
    for name in ("crashed", "dismissed", "missed", "idle"):
        register(a, f"{name}-{place}-1", "10.0.10.1")
        how = "" if name in ("missed", "idle") else "?crashed=exit+code+3"
        send(b, f"DELETE /deregister/{name}-{place}-1{how}")
    send(c, f"POST /services/dismissed-{place}/dismiss")

    named = {"X-Registry-Caller": "storefront"}
    asked = [f"{name}-{place}" for name in ("missed", "workers", "typo", "retired")]
    for name in asked:
        ask(a, f"/services/{name}", headers=named)
    ask(team, f"/v1/health/service/workers-{place}")
    wait_until(
        lambda: [len(_callers(c, name)["callers"]) for name in asked] == [1, 2, 1, 1],
        "the callers",
    )

    def is_missed() -> bool:
        """Since schema 12, a single look-up begins no outage."""
        ask(a, f"/services/missed-{place}", headers=named)
        return _state(c, f"missed-{place}") == "down"

    wait_until(is_missed, "a missed service")
    send(b, f"POST /services/retired-{place}/dismiss")


def _callers(url: str, name: str) -> Any:
    return call(url, f"GET /services/{name}/callers?consistent=true").json


def _state(url: str, name: str) -> str:
    return str(_callers(url, name)["state"])


def reads(place: str) -> tuple[str, ...]:
    """Return the paths that show what ``fill`` wrote."""
    listed = (
        *("replaced", "revived", "sharing", "exclusive", "lenient", "named", "racked"),
        *("team-resting", "first", "team", "team-copied", "applied"),
        *("db", "DB", "primary.db", "case", "Case"),
    )
    ended = ("replaced", "crashed", "team-crashed", "removed", "expired")
    called = ("workers", "dismissed", "missed", "idle", "typo", "retired")
    return (
        *(f"/services/{name}-{place}?status=all" for name in listed),
        *(f"/services/{name}-{place}/history" for name in (*ended, "first", "racked")),
        *(f"/services/{name}-{place}/callers" for name in (*ended, *called)),
        f"/services/workers-{place}/registrations",
        f"/services/team-{place}/registrations",
        f"/instances/broken-{place}-1",
        f"/instances/crashed-{place}-1",
        f"/instances/replaced-{place}-1",
        f"/machines/rack-{place}",
        f"/machines/resting.{place}",
        f"/syncs/pods-{place}/copies",
        f"/v1/catalog/node/Rack-{place}",
        f"/v1/health/service/team-{place}",
        f"/v1/health/service/db-{place}",
        f"/v1/health/service/primary.db-{place}",
        f"/eureka/apps/team-{place}",
        f"/eureka/apps/db-{place}",
    )
