"""One token leaks connections at a replica with TLS, and another team goes on."""

import sys
from contextlib import ExitStack, contextmanager

import pytest

from bench.launchers.cluster import process_cluster
from bench.launchers.http import ask
from bench.launchers.waiting import wait_until
from registry.support.certificates import authority
from tests.programs import churn
from tests.programs import leaking_connections as leaking
from tests.support.api.key_tokens import entry
from tests.support.machine.memory_limit import memory_limit, memory_mib
from tests.support.processes.duties import register

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.skipif(sys.platform != "linux", reason="needs POLLRDHUP and /proc"),
]

TOKENS = "".join(
    entry(team, register=[f"{team}*"], discover=["*"]) for team in ("buggy", "shop")
)
# They leave 108 connections, and 81 watchers.
FEW_FILES = "sh", "-c", 'ulimit -n 400; exec "$@"', "sh"


@pytest.fixture
def replica(tmp_path, monkeypatch):
    (tmp_path / "tokens.toml").write_text(TOKENS)
    tls = authority.issue(authority.new_authority("test"), "replica", ["localhost"])
    for file, content in tls.items():
        (tmp_path / file).write_bytes(content)
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / authority.AUTHORITY))
    settings = {
        "SERVICE_REGISTRY_TOKENS_FILE": str(tmp_path / "tokens.toml"),
        "SERVICE_REGISTRY_TLS_CERT_FILE": str(tmp_path / authority.CERTIFICATE),
        "SERVICE_REGISTRY_TLS_KEY_FILE": str(tmp_path / authority.KEY),
        "SERVICE_REGISTRY_LOG_LEVEL": "warning",
    }

    @contextmanager
    def running(prefix):
        with process_cluster(
            tmp_path, size=1, settings=lambda _: settings, start=False
        ) as cluster:
            (one,) = cluster
            port = one.url.rpartition(":")[2]
            buggy, one.url = (
                f"https://{t}@localhost:{port}" for t in ("buggy", "shop")
            )
            one.command = (*prefix, *one.command)
            cluster.start()
            register(buggy, "buggy", "b", ttl_seconds=3600)
            register(one.url, "shop", ttl_seconds=3600)
            yield one, buggy

    return running


def assert_shop_works(url, port):
    """A new proxy gets its list and a change, and probes are answered."""
    with leaking.leak_streams(url, "shop", 1) as proxy:
        assert not proxy.refusal
        register(url, "shop", port=port)
        received = b""
        while b"%d" % port not in received:
            received += (more := proxy.sockets[0].recv(65_536))
            assert more
    assert [ask(url, path).status for path in ("/health", "/ready")] == [200, 200]


def test_leaks_at_the_limit_of_files_harm_only_their_token(replica):
    with replica(FEW_FILES) as (one, buggy), ExitStack() as leaks:
        keep = leaks.enter_context
        kept = [
            keep(leaking.leak_idle_connections(one.url, "shop", 3)),
            keep(leaking.leak_streams(one.url, "buggy", 3)),
        ]
        for leak in (leaking.leak_blocking_queries, leaking.leak_streams):
            refusal = keep(leak(buggy, "buggy", 150)).refusal
            assert "this client holds the most" in refusal
            assert_shop_works(one.url, 54_321)

        assert not keep(leaking.leak_idle_connections(buggy, "buggy", 130)).refusal
        assert_shop_works(one.url, 54_322)
        for port, shakes_hands in ((54_323, True), (54_324, False)):
            keep(leaking.leak_silent_connections(buggy, 130, shakes_hands=shakes_hands))
            assert_shop_works(one.url, port)
        assert [leak.closed_by_replica() for leak in kept] == [0, 0]


@pytest.mark.soak
def test_leaks_and_a_growing_state_stay_within_the_memory(replica):
    with memory_limit(200) as limited, replica(limited) as (one, buggy):
        with leaking.leak_streams(one.url, "shop", 20) as kept:
            with leaking.leak_idle_connections(buggy, "buggy", 5_000) as leak:
                assert leak.closed_by_replica()
                assert_shop_works(one.url, 54_321)
            with leaking.leak_streams(buggy, "buggy", 5_000) as leak:
                assert "this client holds the most" in leak.refusal
                assert len(leak.sockets) > 1_000
                assert_shop_works(one.url, 54_322)
                for n in range(1, 1_000):
                    metadata = {f"{k}": f"{n}-{k}".ljust(900, "x") for k in range(8)}
                    register(one.url, f"shop-{n}", "h", n, metadata=metadata)
                assert leak.closed_by_replica()
            assert not kept.closed_by_replica()
        wait_until(
            lambda: b"connections_low" not in ask(one.url, "/health").body, "room"
        )
        with leaking.leak_streams(buggy, "buggy", 500) as again:
            assert (again.refusal, again.closed_by_replica()) == ("", 0)
        assert memory_mib(one.pid, "VmHWM") < 200


@pytest.mark.soak
def test_events_that_a_leaker_never_reads_stay_within_the_memory(replica):
    with (
        memory_limit(200) as limited,
        replica(limited) as (one, buggy),
        leaking.leak_streams(one.url, "shop-big", 5) as kept,
        leaking.leak_streams(buggy, "shop-big", 800) as leak,
    ):

        async def add_large(client, n):
            metadata = {f"{k}": f"{n}-{k}".ljust(900, "x") for k in range(8)}
            body = {"name": "shop-big", "host": "h", "port": n, "metadata": metadata}
            await client.ask("POST", "/register", body)

        churn.play(add_large, range(1, 600), one.url)

        wait_until(leak.closed_by_replica, "the end of leaked streams")
        assert not kept.closed_by_replica()
        assert_shop_works(one.url, 54_321)
