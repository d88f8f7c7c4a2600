"""What a sample of data directories holds of schema 13; see ``later_features``."""

from hashlib import sha256
from typing import Any

from bench.launchers.waiting import wait_until
from registry.model import HELD_BACK_MARK
from tests.formats.asking import register, send
from tests.formats.features_of_0_4 import GRANT, LINK, remote_copy
from tests.formats.logins import with_token

CENTURY_S = 3_153_600_000
# So many flapping instances show as ``crashing`` only since schema 13.
FLAPPING = 8


def secret(name: str) -> str:
    """Return a secret that the cluster can store."""
    return f"srt_cluster_{name:_<43}"


def fill(urls: list[str], place: str, token: str) -> None:
    """Write one of each kind. ``token`` is that of the team's pod."""
    url, team = urls[0], with_token(urls[1], token)
    _fill_tokens(urls[2], place)
    _fill_session(team, place)
    _fill_canary(url, place)
    _fill_failovers(url, place)
    _fill_states(url, place)
    _fill_election(team, place)


def _fill_tokens(url: str, place: str) -> None:
    rights = {"discover": ["*"], "read_keys": [f"{place}/*"]}
    for kind in ("rotated", "narrowed", "removed", "expired"):
        name, life_s = f"{kind}-{place}", 1 if kind == "expired" else CENTURY_S
        fields = {"name": name, "secret": secret(name), "expires_seconds": life_s}
        send(url, "POST /tokens", **fields, **rights)
    successor = {"secret": secret(f"successor-{place}"), "overlap_seconds": CENTURY_S}
    send(url, f"POST /tokens/rotated-{place}/rotate", **successor)
    send(url, f"PATCH /tokens/narrowed-{place}", read_keys=[], per_second=99.5)
    send(url, f"DELETE /tokens/removed-{place}")

    # The imported token's secret is its name.
    name = f"imported-{place}"
    entries = (
        {"name": name, "sha256": sha256(name.encode()).hexdigest()},
        {"name": f"certified-{place}", "certificate": f"{place}.example"},
        {"name": f"account-{place}", "service_account": [f"{place}/*"]},
    )
    send(url, "POST /tokens/import", tokens=[entry | rights for entry in entries])
    send(with_token(url, name), "GET /access")
    wait_until(lambda: bool(last_use(url, name)), "the token's last use")


def last_use(url: str, name: str) -> object:
    found: Any = send(url, f"GET /tokens?name={name}")["tokens"]
    return found[0].get("last_used_at")


def _fill_session(team: str, place: str) -> None:
    terms = {"Node": f"vm-{place}", "Behavior": "delete"}
    session = send(team, "PUT /v1/session/create", **terms)["ID"]
    taken = send(team, f"PUT /v1/kv/team/{place}/of-node?acquire={session}")
    assert taken.body == b"true"


def _fill_canary(url: str, place: str) -> None:
    name = f"unlisted-{place}"
    for number in (1, 2):
        register(url, f"{name}-{number}", f"10.0.16.{number}", version=f"v{number}")
    send(url, f"PUT /services/{name}/canary", version="v2", pct=10)
    send(url, f"POST /services/{name}/canary/abort", unlist=True)


def _fill_failovers(url: str, place: str) -> None:
    there = f"east-{place}"
    vacated, ejected = f"far-vacated-{place}", f"far-ejected-{place}"
    # The first two copies have the addresses of these instances.
    for number in (1, 2):
        register(url, f"{vacated}-{number}", f"10.0.9.{number}", port=80)
    send(url, f"DELETE /deregister/{vacated}-1?crashed=OOM")
    send(url, f"POST /instances/{vacated}-2/drain", reason="new disk")
    send(url, f"DELETE /deregister/{vacated}-2")

    register(url, f"{ejected}-1", "10.0.17.1")
    send(url, f"POST /breakers/{ejected}/{ejected}-1/force-open", reason="slow")

    copies = [
        *(remote_copy(vacated, number, there) for number in (1, 2, 7)),
        remote_copy(ejected, 8, there),
        remote_copy(ejected, 9, there) | {"digest": f"9{HELD_BACK_MARK}"},
    ]
    term = send(url, f"PUT /syncs/@{there}", **LINK)["term"]
    reply = send(url, f"POST /syncs/@{there}/copies", term=term, step=1, put=copies)
    assert reply["remarks"] == [], reply.body


def _fill_states(url: str, place: str) -> None:
    expectation = f"/services/guarded-{place}/expectation"
    send(url, f"PUT {expectation}?was=none", instances=2)
    send(url, f"PUT {expectation}?was=2", instances=0)

    ids = [f"unsteady-{place}-{number}" for number in range(FLAPPING + 1)]
    for port, service_id in enumerate(ids, 1):
        register(url, service_id, "10.0.18.1", port=port)
    for status in ("unhealthy", "healthy") * 3:
        for service_id in ids[:FLAPPING]:
            send(url, f"POST /heartbeat/{service_id}", status=status)


def _fill_election(team: str, place: str) -> None:
    name = f"team-moved-{place}"
    register(team, f"{name}-1", "10.0.19.1")
    send(team, f"PUT /locks/leader:{name}/grant-1", service_id=f"{name}-1", **GRANT)
    register(team, f"{name}-1", "10.0.19.2")


def reads(place: str) -> tuple[str, ...]:
    """Return the paths that show what ``fill`` wrote, except tokens and flaps."""
    return (
        f"/v1/session/node/vm-{place}",
        f"/services/unlisted-{place}?status=all",
        f"/services/unlisted-{place}/policy/history",
        f"/services/far-vacated-{place}",
        f"/services/far-ejected-{place}",
        f"/services/far-ejected-{place}@east-{place}?status=all",
        f"/services/team-moved-{place}",
    )
