"""What a sample of data directories holds of schema 12; see ``later_features``."""

from base64 import b64encode

from bench.launchers.http import ask
from bench.launchers.waiting import wait_until
from tests.formats.asking import MONTH_S, register, send, write
from tests.formats.later_features import REPORT, copy
from tests.formats.logins import with_token

LINK = {
    "kind": "datacenter",
    "holder": "link-1",
    "ttl_seconds": MONTH_S,
    "failover": ["far-*"],
    "order": 2,
}
# The longest TTL. It begins again when replicas open the sample.
GRANT = {"ttl_seconds": 60, "holder": "billing on host-7"}


def fill(urls: list[str], place: str, token: str) -> None:
    """Write one of each kind. ``token`` is that of the team's pod."""
    url, team = urls[0], with_token(urls[1], token)
    _fill_keys(urls[2], place)
    _fill_sessions(team, place)
    _fill_link(url, place)
    _fill_reservations(team, place)
    _fill_canaries(url, place)
    _fill_states(url, place)
    _fill_locks(url, team, place)


def wait_for_locks(url: str) -> None:
    """Wait for the minute in which a restored cluster grants no lock."""
    wait_until(
        lambda: not send(url, "GET /locks")["all_delayed"], "locks", deadline_s=120
    )


def _fill_keys(url: str, place: str) -> None:
    for key in (f"gr%C3%BCn?flags={2**64 - 1}", "new?cas=0", "gone", "tree/a"):
        assert send(url, f"PUT /v1/kv/{place}/{key}", pool=8).body == b"true"
    write(url, f"DELETE /v1/kv/{place}/gone")
    write(url, f"DELETE /v1/kv/{place}/tree/?recurse")
    operations = [
        {"Verb": "set", "Key": f"{place}/raw", "Value": b64encode(b"\0\xff").decode()},
        {"Verb": "set", "Key": f"{place}/empty"},
        {"Verb": "check-not-exists", "Key": f"{place}/gone"},
    ]
    reply = ask(url, "/v1/txn", method="PUT", body=[{"KV": op} for op in operations])
    assert reply.status == 200, reply.body


def _fill_sessions(team: str, place: str) -> None:
    def hold(key: str, **terms: object) -> object:
        session = send(team, "PUT /v1/session/create", Name=key, **terms)["ID"]
        taken = send(team, f"PUT /v1/kv/team/{place}/{key}?acquire={session}", by=key)
        assert taken.body == b"true"
        return session

    send(team, f"PUT /v1/session/renew/{hold('held', TTL='24h')}")
    send(team, f"PUT /v1/session/destroy/{hold('delayed', LockDelay='60s')}")

    name = f"team-tied-{place}"
    check = {"CheckID": name, "TTL": "720h", "Status": "passing"}
    service = {"Name": name, "Address": "10.0.12.1", "Check": check}
    send(team, "PUT /v1/agent/service/register", **service)
    hold("tied", Behavior="delete", ServiceChecks=[{"ID": name}])


def remote_copy(name: str, number: int, datacenter: str) -> dict[str, object]:
    """Return a copy as a link sends it."""
    return copy(name, number) | {"service_id": f"{name}-{number}@{datacenter}"}


def _fill_link(url: str, place: str) -> None:
    link, name = f"/syncs/@{place}", f"far-{place}"
    term = send(url, f"PUT {link}", **LINK)["term"]
    drained = {"status": "draining", "trouble": "drained: new disk"}
    copies = [remote_copy(name, 1, place), remote_copy(name, 2, place) | drained]
    reply = send(url, f"POST {link}/copies", term=term, step=1, put=copies)
    assert reply["remarks"] == [], reply.body


def _fill_reservations(team: str, place: str) -> None:
    sync, name = f"/syncs/spaces-{place}", f"team-reserved-{place}"
    term = send(team, f"PUT {sync}", **REPORT)["term"]
    names = [{"service_name": one, "owner": "prod"} for one in (name, f"{name}-moved")]
    send(team, f"POST {sync}/names", term=term, step=1, names=names)
    send(team, f"DELETE {sync}/names/{name}-moved?to=test")

    # The copy waits while its instance has a registration of its own.
    send(team, f"POST {sync}/copies", term=term, step=2, put=[copy(name, 6)])
    register(team, f"{name}-own", "10.0.9.6", port=80)


def _fill_canaries(url: str, place: str) -> None:
    for end in ("running", "promote", "abort"):
        name = f"canary-{end}-{place}"
        for number in (1, 2):
            register(url, f"{name}-{number}", f"10.0.13.{number}", version=f"v{number}")
        send(url, f"PUT /services/{name}/canary", version="v2", pct=10)
        if end != "running":
            send(url, f"POST /services/{name}/canary/{end}")

    policy = f"/services/undone-{place}/policy"
    first = send(url, f"PUT {policy}", balancing={"policy": "p2c"})["position"]
    send(url, f"DELETE {policy}")
    send(url, f"POST {policy}/undo", to=first)


def _fill_states(url: str, place: str) -> None:
    contact = {"owner": "shop team", "runbook": "https://wiki.example/shop"}
    register(url, f"expected-{place}-1", "10.0.14.1", metadata=contact)
    send(url, f"PUT /services/expected-{place}/expectation", instances=3)

    register(url, f"nightly-{place}-1", "10.0.14.2", metadata={"registry-expect": 0})
    send(url, f"DELETE /deregister/nightly-{place}-1")

    for _ in range(3):
        register(url, f"flapping-{place}-1", "10.0.14.3", metadata=contact)
        send(url, f"DELETE /deregister/flapping-{place}-1?crashed=OOM")


def _fill_locks(url: str, team: str, place: str) -> None:
    held, released, broken = (
        f"/locks/team-{kind}-{place}" for kind in ("held", "released", "broken")
    )
    for lock in (held, released, broken):
        fence = send(team, f"PUT {lock}/grant-1", **GRANT)["fence"]
    write(team, f"POST {held}/grant-1")
    write(team, f"DELETE {released}/grant-1")
    write(url, f"DELETE {broken}?fence={fence}")

    name = f"team-elected-{place}"
    register(team, f"{name}-1", "10.0.15.1")
    send(team, f"PUT /locks/leader:{name}/grant-1", service_id=f"{name}-1", **GRANT)


def reads(place: str) -> tuple[str, ...]:
    """Return the paths that show what ``fill`` wrote, except locks: they soon end."""
    ruled = ("canary-running", "canary-promote", "canary-abort", "undone")
    return (
        f"/v1/kv/{place}/?recurse",
        f"/v1/kv/team/{place}/?recurse",
        f"/services/far-{place}",
        f"/services/far-{place}@{place}?status=all",
        f"/services/far-{place}@{place}/history",
        f"/syncs/@{place}/copies",
        f"/syncs/spaces-{place}/names",
        f"/syncs/spaces-{place}/copies",
        *(f"/services/{name}-{place}/policy/history" for name in ruled),
    )
