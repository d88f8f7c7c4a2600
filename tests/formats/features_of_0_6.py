"""What a sample of data directories holds of 0.6.0; see ``later_features``.

Small replicas neither use a reserve nor trim records, so ``command_histories`` has
those.
"""

from pathlib import Path

from bench.launchers.cluster import ProcessCluster
from bench.launchers.ports import LOOPBACK
from registry.client import Registry
from tests.formats.asking import register, send
from tests.formats.logins import ADMIN, without_token

PEERS = "SERVICE_REGISTRY_PEERS"
# It has each field of schema 14.
POLICY = {
    "balancing": {"policy": "adaptive"},
    "breaker": {"compare": False, "slow_ms": 20_000},
    "timeout_ms": 30_000,
    "explicit": ["balancing.spill_factor", "retry"],
}
# The caller whose cache is in the sample, and the services that it has watched.
CALLER = "cart"
WATCHED = ("shop", "timed-saved", "workers-saved", "far-vacated-saved")


def default_route(version: str) -> dict[str, object]:
    """Return a policy that sends all calls to one version."""
    return {"routes": [{"subset": {"version": version}}]}


def fill(urls: list[str], place: str) -> None:
    """Write one of each kind."""
    a, b, c = urls
    for number in (1, 2):
        register(
            a, f"timed-{place}-{number}", f"10.0.20.{number}", version=f"v{number}"
        )
    send(b, f"PUT /services/timed-{place}/policy", **POLICY, **default_route("v2"))
    send(c, f"PUT /services/timed-{place}/policy/applied", **default_route("v1"))

    # This file has no default route, and its service has no policy.
    send(a, f"PUT /services/unrouted-{place}/policy/applied", routes=[])

    for number in (1, 2):
        register(b, f"leaked-{place}-{number}", f"10.0.21.{number}")
    purge = f"/purge/services?match=leaked-{place}&force=true"
    index = send(c, f"GET {purge}")["index"]
    assert send(c, f"POST {purge}&index={index}")["removed"] == 2


def reads(place: str) -> tuple[str, ...]:
    """Return the paths that show what ``fill`` wrote."""
    return (
        f"/services/timed-{place}/policy",
        f"/services/timed-{place}/policy/history",
        f"/services/leaked-{place}/history",
    )


def name_peers_by_host(cluster: ProcessCluster) -> None:
    """Restart one replica with host names, so the fields of `member-addresses` vary."""
    replica = cluster["c"]
    replica.kill()
    replica.settings[PEERS] = replica.settings[PEERS].replace(LOOPBACK, "localhost")
    cluster.start()


def fill_cache(url: str, folder: Path) -> None:
    """Have a caller that knows only one replica save its lists in ``folder``."""
    # A list has further instances at one address only if a pick can tell them apart.
    for number, tag in ((4, "blue"), (5, "green")):
        register(url, f"workers-saved-{number}", "10.0.6.1", separate=True, tags=[tag])
    # Only a list with such a failover has vacated addresses.
    far = "far-vacated-saved"
    send(url, f"PUT /services/{far}/policy", failover=[f"{far}@east-saved"])
    with Registry(
        without_token(url), token=ADMIN, caller=CALLER, cache_dir=folder
    ) as client:
        for name in WATCHED:
            client.watch(name)
