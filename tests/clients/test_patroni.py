"""Patroni with two PostgreSQL servers, configured as in the docs."""

import signal
import time

import orjson
import pytest

from bench.launchers.waiting import wait_for, wait_until
from tests.clients.lock_site import LockSite
from tests.clients.patroni_server import TIMES, PatroniServer

pytestmark = pytest.mark.clients

LEADER_KEY = "service/db/leader"
# So many loops take longer than a session lives without a renewal.
LOOPS_OF_A_TTL = TIMES["ttl"] // TIMES["loop_wait"] + 1


def start_servers(
    site: LockSite, url: str, standby_url: str, **consul: object
) -> tuple[PatroniServer, PatroniServer]:
    """Return the primary and its standby. ``consul`` has settings for the primary."""
    primary = PatroniServer(site, "first", url, **consul)
    primary.expect_role("primary")
    primary.sql("create table rows ()")
    standby = PatroniServer(site, "second", standby_url)
    primary.start_writer()
    standby.start_writer()
    standby.expect_role("replica")
    return primary, standby


def assert_no_failover(primary: PatroniServer, standby: PatroniServer) -> None:
    assert all(one.is_written for one in primary.tries)
    assert not standby.writes


def expect_failover(site: LockSite, old: PatroniServer, new: PatroniServer) -> None:
    """The old primary must have taken its last write before the new one's first."""
    wait_until(lambda: bool(new.writes), "a write to the new primary")
    first_s = new.writes[0].began_s
    wait_until(lambda: old.tries[-1].began_s > first_s, "a try at the old primary")
    pause_s = first_s - old.writes[-1].ended_s
    site.tell(f"no server took writes for {pause_s:.1f} s")
    assert pause_s > 0


def test_patroni_fails_over_only_when_its_replica_loses_the_majority(
    lock_site: LockSite,
) -> None:
    site = lock_site
    site.start_for("Patroni")
    primary, standby = start_servers(site, site.replica.url, site.other_replica.url)
    site.expect_listed("db", "primary", primary.port)
    session = site.holder(LEADER_KEY)

    site.kill_leader()
    site.heal()
    before_renewal_s = time.monotonic()
    primary.expect_quiet_loops(2)
    assert site.holder(LEADER_KEY) == session
    assert_no_failover(primary, standby)

    site.cut_off(site.replica)
    expect_failover(site, primary, standby)
    # On a busy machine, a slow promotion would hide a session that has ended early.
    assert standby.writes[0].ended_s - before_renewal_s > TIMES["ttl"]
    site.expect_listed("db", "primary", standby.port)


def test_primary_that_reaches_no_replica_stops_before_the_next_begins(
    lock_site: LockSite,
) -> None:
    site = lock_site
    site.start_for("Patroni")
    frozen, other = site.replica, site.other_replica
    primary, standby = start_servers(site, frozen.url, other.url)

    site.lose_replica(signal.SIGSTOP)
    expect_failover(site, primary, standby)

    # The replica now finds old renewals in its sockets. They must not revive the lock.
    session = site.holder(LEADER_KEY)
    frozen.send(signal.SIGCONT)
    primary.expect_role("replica")
    site.expect_listed("db", "replica", primary.port)
    assert site.holder(LEADER_KEY) == session
    expect_failover(site, primary, standby)


def test_patronictl_lists_and_switches_over(lock_site: LockSite) -> None:
    site = lock_site
    site.start_for("Patroni")
    primary, standby = start_servers(site, site.replica.url, site.other_replica.url)

    def roles() -> dict[str, str]:
        listed = primary.patronictl("list", "-f", "json", token=site.reading_token)
        return {member["Member"]: member["Role"] for member in orjson.loads(listed)}

    site.expect_listed("db", "replica", standby.port)
    assert roles() == {"first": "Leader", "second": "Replica"}

    change = ("edit-config", "--force", "--pg", "work_mem=7MB")
    primary.patronictl(*change, token=site.token)
    wait_until(lambda: standby.sql("show work_mem") == "7MB", "the new setting")

    primary.patronictl("switchover", "--force", "--candidate=second", token=site.token)
    expect_failover(site, primary, standby)
    site.expect_listed("db", "primary", standby.port)
    site.expect_listed("db", "replica", primary.port)
    assert roles() == {"first": "Replica", "second": "Leader"}
    assert "second" in primary.patronictl("history", token=site.reading_token)
    assert int(standby.sql("select count(*) from rows")) >= len(primary.writes)

    standby.program.process.terminate()
    primary.expect_role("primary")
    site.expect_listed("db", "primary", primary.port)


def test_restart_of_all_replicas_causes_no_failover(lock_site: LockSite) -> None:
    """Each Patroni knows one replica only, which is back within ``retry_timeout``."""
    site = lock_site
    site.start_for("Patroni")
    primary, standby = start_servers(site, site.replica.url, site.other_replica.url)
    session = site.holder(LEADER_KEY)

    site.restart_all()
    site.kill_leader()
    primary.expect_quiet_loops(LOOPS_OF_A_TTL)
    assert site.holder(LEADER_KEY) == session
    assert_no_failover(primary, standby)
    site.expect_listed("db", "primary", primary.port)
    site.expect_listed("db", "replica", standby.port)


def test_patroni_behind_the_balancer_survives_the_loss_of_any_replica(
    lock_site: LockSite,
) -> None:
    site = lock_site
    site.start_for("Patroni")
    url = site.balancer()
    primary, standby = start_servers(site, url, url)
    session = site.holder(LEADER_KEY)

    site.restart_all()
    site.lose_each_replica(lambda: primary.expect_quiet_loops(3))
    assert site.holder(LEADER_KEY) == session
    assert_no_failover(primary, standby)


def test_failed_check_of_the_session_frees_the_lock(lock_site: LockSite) -> None:
    site = lock_site
    site.start_for("Patroni")
    check = {"Name": "disk", "TTL": "10m", "Status": "passing"}
    site.ask("PUT", "/v1/agent/check/register", check)
    primary, standby = start_servers(
        site, site.replica.url, site.other_replica.url, checks=["serfHealth", "disk"]
    )
    primary.expect_quiet_loops(2)
    assert_no_failover(primary, standby)

    session = site.holder(LEADER_KEY)
    site.ask("PUT", "/v1/agent/check/fail/disk")
    # The session would otherwise live on, as the primary renews it.
    wait_until(lambda: site.holder(LEADER_KEY) != session, "the end of the session")
    primary.expect_role("replica")
    wait_until(lambda: not primary.tries[-1].is_written, "the end of the old primary")

    # The standby takes over only if it looks while the old primary restarts. Later it
    # yields to that server's newer WAL, and neither leads until the check passes.
    site.ask("PUT", "/v1/agent/check/pass/disk")
    primary.expect_quiet_loops(1)
    new = wait_for(
        lambda: next((s for s in (primary, standby) if s.tries[-1].is_written), None),
        "a server that takes writes",
    )
    site.expect_listed("db", "primary", new.port)
