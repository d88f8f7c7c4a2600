"""A rolling upgrade from the real code of each released version, under load.

It takes that code from the history of this clone.
"""

import http.client
import signal
import socket
import subprocess
import sys
import time
from base64 import b64decode, b64encode
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext, suppress
from functools import partial
from itertools import cycle, islice
from pathlib import Path
from typing import Any

import pytest

from bench.launchers.cluster import ProcessCluster, process_cluster
from bench.launchers.http import Reply, ask, instances, metric
from bench.launchers.load import Load
from bench.launchers.other_version import serve_command
from bench.launchers.releases import SCHEMAS
from bench.launchers.replica import COMMAND, TOP, ReplicaProcess, environment
from bench.launchers.waiting import wait_for, wait_until
from cluster.upgrade import NONE_YET
from registry.state.catalog.commands import SCHEMA
from registry.state.catalog.rules import SchemaOf
from tests.formats.features_of_0_4 import LINK, remote_copy
from tests.formats.features_of_0_5 import secret
from tests.formats.features_of_0_6 import POLICY, default_route
from tests.formats.logins import (
    ADMIN,
    demand_tokens,
    new_login,
    with_token,
    without_token,
)
from tests.support.api.eureka import instance_body
from tests.support.fakes.web_server import web_server
from tests.support.figures import Tell
from tests.support.processes.background import Background
from tests.support.processes.duties import ANSWER_S, Heartbeats, history, listed
from tests.support.registrations import registration
from tests.support.released_code import EACH_RELEASE, released_code

pytestmark = pytest.mark.e2e

# Acknowledged between two steps of the upgrade.
WRITES = 50
# Shorter than the test, so only heartbeats keep these instances listed.
TTL_S = 10
HOUR_S = 3_600
# Each election is a toss of a coin between two replicas.
ELECTIONS = 20
# Together these instances fill more than one chunk of a snapshot.
LARGE = {f"large-{port}" for port in range(1, 101)}
HOSTS = {"large": "10.8.0.1", "beating": "10.9.0.1"}
# The answers of a replica without a leader; Eureka's clients get 504.
TRY_AGAIN = (503, 504)
NO_LEADER = ("no_leader", "not_caught_up", "outcome_unknown", "stopping")


@pytest.fixture
def crowds() -> Iterator[Crowds]:
    with web_server(lambda *_: (200, "")) as open_, socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        yield Crowds(int(open_.rpartition(":")[2]), closed.getsockname()[1])


# The gate leaves out the older releases. `tests/formats/` still opens their data, reads
# their Raft messages, and has their code follow our log.
@pytest.mark.parametrize("release", EACH_RELEASE)
def test_upgrade_from_a_released_version_loses_nothing(
    release: str,
    tmp_path: Path,
    tmp_path_factory: pytest.TempPathFactory,
    crowds: Crowds,
    tell: Tell,
) -> None:
    old = serve_command(released_code(release, tmp_path_factory))
    old_schema, login = SCHEMAS[release], new_login(tmp_path)
    with process_cluster(tmp_path, with_key=True, start=False) as cluster:
        team = None
        if old_schema >= SchemaOf.outages:
            demand_tokens(
                cluster, tmp_path, login, with_keys=old_schema >= SchemaOf.keys
            )
            kind = TEAMS[max(schema for schema in TEAMS if schema <= old_schema)]
            team = kind([replica.url for replica in cluster], login.token)
        for replica in cluster:
            replica.command = old
        cluster.start()
        urls = cluster.urls
        assert agreed_schema(cluster) == old_schema
        others = OtherProtocols(urls)

        def write_as_others(url: str) -> None:
            if old_schema >= SchemaOf.named_checks:
                others.add_instances(url)
                crowds.register_again(url)
                crowds.wait_as_released(url)
            if old_schema == SchemaOf.keys:
                open_session_of_node(url)

        def write_as_team(url: str) -> None:
            if team:
                team.write(url)
                together(*(partial(team.verify, each) for each in urls))

        def write_at(replica: ReplicaProcess) -> None:
            together(
                partial(write_as_others, replica.url),
                partial(write_as_team, replica.url),
                partial(load.wait_acknowledged, WRITES),
            )

        with others, team or nullcontext():
            if old_schema >= SchemaOf.named_checks:
                others.add_instances(urls[0])
                crowds.add_instances(urls[0])
                crowds.note_the_answers(urls[0], old_schema)
            if team:
                team.write(urls[0])
            fill_until_snapshots(cluster)
            beating = [f"beating-{port}" for port in (1, 2, 3)]
            for url, service_id in zip(urls, beating, strict=True):
                send(url, "POST /register", body_of(service_id, ttl_seconds=TTL_S))
            first_ttl_ends_s = time.monotonic() + TTL_S
            a, b, c = (
                Heartbeats(urls[n:] + urls[:n], [beating[n]], every_s=0.1)
                for n in range(3)
            )
            with a, b, c, Load(urls, per_s=150, writers=6, leave_each=5) as load:
                upgrade(cluster, old, write_at)
                assert agreed_schema(cluster) == old_schema
                # Until then it is read as the release did.
                odd = stored_check_of_another_port(urls[0])
                if old_schema < SchemaOf.lenient_checks:
                    assert odd == (
                        {"kind": "tcp"} if old_schema < SchemaOf.named_checks else None
                    )
                else:
                    assert odd["lenient"]
                for url in urls if old_schema >= SchemaOf.named_checks else ():
                    crowds.wait_as_released(url)
                report = {"kind": "files", "holder": "vm/1", "ttl_seconds": 0}
                sync = partial(ask, urls[0], "/syncs/vms", method="PUT", body=report)
                if old_schema < SchemaOf.outages:
                    assert sync()["code"] == "upgrade_pending"
                    assert ask(urls[0], "/outages")["code"] == "upgrade_pending"
                set_key = partial(ask, urls[1], "/v1/kv/a", method="PUT", body=1)
                if old_schema < SchemaOf.keys:
                    assert set_key().status == 400
                    assert ask(urls[2], "/v1/kv/a").status == 404
                finalize(cluster)
                if (
                    team and old_schema < SchemaOf.keys
                ):  # None of its tokens has `backup`.
                    assert b"backup = true" in set_key().body
                else:
                    assert set_key().body == b"true"
                    assert ask(urls[2], "/v1/kv/a?raw").body == b"1"
                if old_schema == SchemaOf.keys:
                    only_new_sessions_end_with_their_node(urls)
                assert sync()["term"] > 0
                assert ask(urls[0], "/outages").status == 200
                assert stored_check_of_another_port(urls[0])["lenient"]
                assert agreed_schema(cluster) == SCHEMA
                others.add_instances(urls[0])
                if old_schema < SchemaOf.named_checks:
                    crowds.add_instances(urls[0])
                wait_until(lambda: time.monotonic() > first_ttl_ends_s, "a whole TTL")
                load.wait_acknowledged(WRITES)
                write_as_team(urls[0])

                for replica in cluster:
                    others.verify(replica.url)
                    crowds.wait_split(replica.url)
                    assert listed(replica.url, "beating") == set(beating)

        wait_until(lambda: have_equal_lists(cluster), "the same lists at all replicas")
        for replica in cluster:
            assert replica.is_running
            assert b"diverged" not in replica.log.read_bytes()
            load.verify(replica.url)
            assert listed(replica.url, "large") == LARGE
    clients = filter(None, (a, b, c, others, team))
    refused = [reply for one in clients for reply in one.refused]
    assert [reply for reply in refused if not may_be_repeated(reply)] == []
    tell(f"upgrade from {release}: {len(load.acknowledged_s)} writes, none lost")


def together(*jobs: Callable[[], object]) -> None:
    """Run jobs concurrently. The background load costs CPU for as long as they take."""
    with ThreadPoolExecutor(max_workers=10) as pool:
        for future in [pool.submit(job) for job in jobs]:
            future.result()


def open_session_of_node(url: str) -> None:
    create = partial(ask, url, "/v1/session/create", method="PUT", body={"Node": "vm"})
    wait_until(lambda: create().status == 200, "the session")


def only_new_sessions_end_with_their_node(urls: Sequence[str]) -> None:
    """Each replica must agree, whichever version has applied the older sessions."""
    older = ask(urls[0], "/v1/session/node/vm").body
    for url in urls:
        open_session_of_node(url)
        assert ask(url, "/v1/agent/force-leave/vm", method="PUT").status == 200
        assert ask(url, "/v1/session/node/vm").body == older != b"[]"


def stored_check_of_another_port(url: str) -> Any:
    """Register with such a check, and leave again; return what was stored of it."""
    body = {"name": "odd", "host": "127.0.0.1", "port": 1, "service_id": "odd"}
    body["check"] = {"kind": "tcp", "port": 2}
    wait_until(
        lambda: ask(url, "/register", method="POST", body=body).status == 200,
        "the registration",
    )
    [instance] = instances(url, "odd", query="?status=all")
    ask(url, "/deregister/odd", method="DELETE")
    return instance.get("check")


def upgrade(
    cluster: ProcessCluster,
    old: tuple[str, ...],
    write_at: Callable[[ReplicaProcess], None],
) -> None:
    """Replace all replicas; each version leads the other, and one replica goes back."""

    def replace(replica: ReplicaProcess, command: tuple[str, ...]) -> None:
        # A replica that has stopped by itself must not be started again unnoticed.
        assert all(one.is_running for one in cluster)
        replica.send(signal.SIGTERM)
        assert replica.wait() == 0
        replica.command = command
        cluster.start()
        write_at(replica)

    def write_under(command: tuple[str, ...]) -> None:
        """Have this version lead; a busy machine may have elected the other one."""
        for _ in range(ELECTIONS):
            leader = cluster.leader()
            if leader.command == command:
                write_at(leader)
                return
            # A leader that stops gracefully might choose the same successor each time.
            assert all(one.is_running for one in cluster)
            leader.kill()
            cluster.leader()
            cluster.start()
        raise AssertionError("this version never leads")

    write_under(old)
    last = cluster.leader()
    first, second = cluster.others(last)
    replace(first, COMMAND)
    replace(second, COMMAND)
    write_under(old)
    replace(last, COMMAND)
    # The old code reads what the new one wrote, and follows a new leader.
    reverted = cluster.others(cluster.leader())[0]
    replace(reverted, old)
    write_under(COMMAND)
    replace(reverted, COMMAND)


class Renewing(Background):
    """Clients that repeat their requests in the background, at each replica in turn.

    They send side by side, like separate programs. One after another, their waits on a
    busy machine would add up to a whole TTL.
    """

    def __init__(self, name: str, urls: list[str]) -> None:
        super().__init__(name)
        self.refused: list[Reply] = []
        self._urls = urls
        # The requests, with their bodies.
        self._renewals: dict[str, object] = {}
        self._answered_s: dict[str, float] = {}
        self._longest = 0.0, ""

    def __exit__(self, _kind: object, error: BaseException | None, *_: object) -> None:
        """Add the longest wait to a failure. A wait near the TTL explains an expiry."""
        super().__exit__()
        if error:
            gap_s, request = self._longest
            error.add_note(f"longest wait for an answer: {gap_s:.1f} s, by {request}")

    def run(self) -> None:
        turn = 0
        while not self.is_over:
            turn += 1
            renewals = enumerate(self._renewals.copy().items(), turn)
            together(*(partial(self._renew, n, *one) for n, one in renewals))
            self.pause(0.5)

    def _renew(self, turn: int, request: str, body: object) -> None:
        since_s = self._answered_s.setdefault(request, time.monotonic())
        method, path = request.split()
        for url in islice(cycle(self._urls), turn, turn + len(self._urls)):
            with suppress(OSError, http.client.HTTPException):
                reply = ask(url, path, method=method, body=body, timeout_s=ANSWER_S)
                if not may_be_repeated(reply):
                    self._answered_s[request] = time.monotonic()
                if reply.status == 200:
                    break
                self.refused.append(reply)
        self._longest = max(self._longest, (time.monotonic() - since_s, request))


class OtherProtocols(Renewing):
    """Clients of Consul's and Eureka's APIs."""

    def __init__(self, urls: list[str]) -> None:
        super().__init__("renewals", urls)
        self._ports: list[int] = []

    def add_instances(self, url: str) -> None:
        """Add an instance by each API. The former ones go into maintenance."""
        port = len(self._ports) + 1
        check = {"TTL": f"{TTL_S}s", "Status": "passing"}
        service = {"ID": f"pay-{port}", "Name": "pay", "Address": "10.7.0.1"}
        service_path = "/v1/agent/service"
        send(
            url,
            f"PUT {service_path}/register",
            service | {"Port": port, "Check": check},
        )
        self._renewals[f"PUT /v1/agent/check/pass/service:pay-{port}"] = None
        instance = instance_body(
            instanceId=f"shop-{port}",
            port=port,
            leaseInfo={"durationInSecs": TTL_S, "renewalIntervalInSecs": 1},
        )
        send(url, "POST /eureka/apps/SHOP", instance)
        self._renewals[f"PUT /eureka/apps/SHOP/shop-{port}"] = None
        self._ports.append(port)
        # The first ones stay listed throughout.
        if (former := port - 1) > 1:
            send(url, f"PUT {service_path}/maintenance/pay-{former}?enable=true")
            send(
                url, f"PUT /eureka/apps/SHOP/shop-{former}/status?value=OUT_OF_SERVICE"
            )

    def verify(self, url: str) -> None:
        """Assert that both APIs show all instances, and that none has ever lapsed."""
        is_up = {port: port in (1, self._ports[-1]) for port in self._ports}
        entries: Any = send(url, "GET /v1/health/service/pay?consistent").json
        assert {
            entry["Service"]["ID"]: sorted(check["Status"] for check in entry["Checks"])
            for entry in entries
        } == {
            f"pay-{port}": ["passing"] if up else ["critical", "passing"]
            for port, up in is_up.items()
        }

        def eureka_agrees() -> bool:
            shop: Any = send(url, "GET /eureka/apps/SHOP")["application"]
            return {one["instanceId"]: one["status"] for one in shop["instance"]} == {
                f"shop-{port}": "UP" if up else "OUT_OF_SERVICE"
                for port, up in is_up.items()
            }

        wait_until(eureka_agrees, f"all of Eureka's instances at {url}")
        for name in ("pay", "shop"):
            assert {line["to"] for line in history(url, name)} <= {
                "healthy",
                "draining",
            }


class Team(Renewing):
    """A team with a narrow token, which uses what 0.3.0 has brought.

    In the background it renews its sync, reports a check, and looks its workers up.
    """

    SYNC = "/syncs/team-pods"

    def __init__(self, urls: list[str], token: str) -> None:
        super().__init__("team", [with_token(url, token) for url in urls])
        self._token = token
        self._report = {"kind": "files", "holder": "vm/1", "ttl_seconds": TTL_S}
        # How many rounds `write` has finished. Each round has its own ids and names.
        self._rounds = 0
        # The parts of a round, which do not depend on each other.
        self._parts = [self._write_services]

    def write(self, admin: str) -> None:
        """Write one of each kind, at the replica with this URL."""
        together(*(partial(part, admin, self._rounds + 1) for part in self._parts))
        self._rounds += 1

    def _write_services(self, admin: str, n: int) -> None:
        url = with_token(admin, self._token)

        def add(at: str, service_id: str, name: str, **fields: object) -> None:
            body = {"name": name, "host": f"10.5.0.{n}", "port": 80, "ttl_seconds": 0}
            send(at, "POST /register", body | {"service_id": service_id} | fields)

        def term() -> object:
            """It is 0 if reports of the background thread keep overtaking this one."""
            return send(url, f"PUT {self.SYNC}", self._report)["term"] or None

        # Only the first worker reports: on a busy machine, a round of reports for all
        # of them could outlast the TTL.
        ttl_s = TTL_S if n == 1 else HOUR_S
        check = {"id": "queue", "kind": "reported", "ttl_seconds": ttl_s}
        worker = {"host": "10.5.1.1", "separate": True, "checks": [check]}
        add(url, f"worker-{n}", "team-workers", **worker)
        self._renewals |= {
            f"PUT {self.SYNC}": self._report,
            "GET /services/team-workers": None,
            "POST /heartbeat/worker-1": {"check": "queue", "status": "healthy"},
        }

        # The copy of the round before this one crashes.
        registration = {"name": "team-copies", "host": f"10.5.2.{n}", "port": 80}
        copy = {"service_id": f"copy-{n}", "origin": "a file", "digest": "1"}
        changes = {
            "term": wait_for(term, "the sync's term"),
            "step": n,
            "put": [copy | {"registration": registration}],
            "remove": [f"copy-{n - 1}"],
            "crashed": "exit code 1",
        }
        assert send(url, f"POST {self.SYNC}/copies", changes)["remarks"] == []

        add(url, f"resting-{n}", "team-resting", host=f"rack-{n}")
        send(url, f"PUT /machines/rack-{n}/maintenance", {"reason": "new kernel"})
        send(url, f"DELETE /machines/rack-{n - 1}/maintenance")

        for name in (f"team-down-{n}", f"team-retired-{n}"):
            add(url, name, name)
            end(url, f"{name}?crashed=OOM")
        send(url, f"POST /services/team-retired-{n}/dismiss")

        # Another service has the id that the team's Consul client wants.
        add(admin, f"wanted-{n}", "first")
        service = {"ID": f"wanted-{n}", "Name": "team-second", "Port": n}
        send(url, "PUT /v1/agent/service/register", service | {"Address": "10.5.3.1"})

        # The team registers a name that differs from another one only by letter case.
        add(admin, f"case-{n}", f"case-{n}")
        add(url, f"Case-{n}", f"Case-{n}", port=82)

    def verify(self, url: str) -> None:
        """Assert that a replica shows all rounds, and that no lease has ever lapsed."""
        last, rounds = self._rounds, range(1, self._rounds + 1)
        outages: Any = send(url, "GET /outages?consistent=true")["down"]
        down = {
            one["service_name"] for one in outages if one["cause"] == "crashed: OOM"
        }
        assert down == {f"team-down-{n}" for n in rounds}
        assert listed(url, "team-copies") == {f"copy-{last}"}
        assert listed(url, "team-resting") == {f"resting-{n}" for n in rounds[:-1]}
        assert listed(url, "first") == {f"wanted-{n}" for n in rounds}
        assert listed(url, f"Case-{last}") == {f"Case-{last}"}
        second: Any = send(url, "GET /v1/catalog/service/team-second").json
        assert sorted(one["ServicePort"] for one in second) == list(rounds)
        workers: Any = send(url, "GET /services/team-workers/registrations").json
        assert workers["total"] == last
        assert [x for x in history(url, "team-workers") if x["to"] != "healthy"] == []
        ends = {line["cause"] for line in history(url, "team-copies") if not line["to"]}
        assert ends <= {"crashed: exit code 1"}

        def knows_the_caller() -> bool:
            callers: Any = send(url, "GET /services/team-workers/callers")["callers"]
            return "team/web" in [caller["name"] for caller in callers]

        wait_until(knows_the_caller, f"the team as a caller at {url}")


class TeamWithKeys(Team):
    """A team that also uses what 0.4.0 has brought.

    Only its renewals keep a lock, an election and a session through the whole upgrade.
    """

    def __init__(self, urls: list[str], token: str) -> None:
        super().__init__(urls, token)
        self._session = ""
        # The fences of the locks that stay held, and of the lock that changes hands.
        self._fences: dict[str, object] = {}
        self._last_fence = 0
        self._parts.append(self._write_keys)

    def _write_keys(self, admin: str, n: int) -> None:
        url = with_token(admin, self._token)
        if n == 1:
            self._begin(url)

        send(url, f"PUT /v1/kv/team/rounds/{n}?flags={n}", n)
        value = b64encode(b"%d" % n).decode()
        move = (
            {"Verb": "set", "Key": f"team/moved/{n}", "Value": value},
            {"Verb": "delete", "Key": f"team/moved/{n - 1}"},
        )
        send(url, "PUT /v1/txn", [{"KV": operation} for operation in move])

        rival = send(url, "PUT /v1/session/create", {})["ID"]
        assert send(url, f"PUT /v1/kv/team/primary?acquire={rival}", n).body == b"false"
        send(url, f"PUT /v1/session/destroy/{rival}")
        assert answer(url, "PUT /locks/team-held/rival").status == 409

        grant = f"/locks/team-turns/grant-{n}"
        fence: Any = send(url, f"PUT {grant}", {"ttl_seconds": 60})["fence"]
        assert fence > self._last_fence
        self._last_fence = fence
        # If the outcome was unknown, the repetition may get a 404.
        assert answer(url, f"DELETE {grant}").status in (200, 404)

        changes = {
            "term": send(admin, "PUT /syncs/@west", LINK)["term"],
            "step": n,
            "put": [remote_copy("far-shop", n, "west")],
            "remove": [f"far-shop-{n - 1}@west"],
        }
        assert send(admin, "POST /syncs/@west/copies", changes)["remarks"] == []
        send(admin, "PUT /services/team-web/canary", {"version": "v2", "pct": n})
        send(url, "PUT /services/team-web/expectation", {"instances": n})

    def _begin(self, url: str) -> None:
        for port in (1, 2):
            fields = {"service_id": f"web-{port}", "version": f"v{port}"}
            body = registration("team-web", "10.5.4.1", port, ttl_seconds=0, **fields)
            send(url, "POST /register", body)
        for lock, tie in (
            ("team-held", {}),
            ("leader:team-web", {"service_id": "web-1"}),
        ):
            grant = f"/locks/{lock}/first"
            taken = send(url, f"PUT {grant}", {"ttl_seconds": TTL_S} | tie)
            self._fences[lock] = taken["fence"]
            self._renewals[f"POST {grant}"] = None
        opened = send(url, "PUT /v1/session/create", {"TTL": f"{TTL_S}s"})
        self._session = str(opened["ID"])
        self._renewals[f"PUT /v1/session/renew/{self._session}"] = None
        send(url, f"PUT /v1/kv/team/primary?acquire={self._session}", 0)

    def verify(self, url: str) -> None:
        super().verify(url)
        last = self._rounds
        pairs: Any = send(url, "GET /v1/kv/team/?recurse&consistent").json
        assert {
            one["Key"]: (int(b64decode(one["Value"])), one["Flags"], one.get("Session"))
            for one in pairs
        } == {
            "team/primary": (0, 0, self._session),
            f"team/moved/{last}": (last, 0, None),
            **{f"team/rounds/{n}": (n, n, None) for n in range(1, last + 1)},
        }
        locks: Any = send(url, "GET /locks")["locks"]
        assert {one["name"]: (one["state"], one["fence"]) for one in locks} == {
            name: ("held", fence) for name, fence in self._fences.items()
        }
        leaders = instances(url, "team-web", query="?tag=leader")
        assert [one["service_id"] for one in leaders] == ["web-1"]
        assert listed(url, "far-shop") == {f"far-shop-{last}@west"}
        routes: Any = send(url, "GET /services/team-web/policy")["routes"]
        shares = {
            one["subset"].get("version"): one["pct"] for one in routes[-1]["split"]
        }
        assert shares["v2"] == last
        assert send(url, "GET /services/team-web/state")["expected"] == last


class TeamWithTokens(TeamWithKeys):
    """A team that also uses what 0.5.0 has brought.

    Each round ends the secret, session and lead of the round before, which the other
    version may have written.
    """

    LEAD = "leader:team-moving"
    WITH_POLICY = ("team-app", "team-web")

    def __init__(self, urls: list[str], token: str) -> None:
        super().__init__(urls, token)
        self._parts += [self._write_with_new_secret, self._fail_over]

    def _write_with_new_secret(self, admin: str, n: int) -> None:
        new = {"secret": secret(f"round-{n}")}
        if n == 1:
            rights = {right: ["team-*"] for right in ("register", "policy", "lock")}
            send(
                admin, "POST /tokens", {"name": "ci", "discover": ["*"]} | rights | new
            )
            self._add_services(admin)
        else:
            send(admin, "POST /tokens/ci/rotate", new | {"overlap_seconds": 0})
        url = with_token(admin, new["secret"])

        send(admin, "PUT /v1/session/create", {"Node": f"node-{n}"})
        if n > 1:
            send(admin, f"PUT /v1/agent/force-leave/node-{n - 1}")
        self._move_the_leader(url, n)

        # The canary is unlisted in one round, and released again in the next.
        send(url, "PUT /services/team-app/canary", {"version": "v2", "pct": 10})
        if n % 2:
            send(url, "POST /services/team-app/canary/abort", {"unlist": True})

        expect = "PUT /services/team-app/expectation"
        send(url, f"{expect}?was={n - 1 or 'none'}", {"instances": n})
        assert answer(url, f"{expect}?was=none", {"instances": 0}).status == 412

        for status in ("unhealthy", "healthy"):
            send(url, "POST /heartbeat/team-unsteady-1", {"status": status})

    def _fail_over(self, admin: str, n: int) -> None:
        """The failover must avoid the copy at our lost instance's address."""
        name = f"far-lost{n}"
        add_instance(admin, name, 1, "10.0.9.101")
        end(admin, f"{name}-1?crashed=killed")
        changes = {
            "term": send(admin, "PUT /syncs/@east", LINK)["term"],
            "step": n,
            "put": [remote_copy(name, number, "east") for number in (101, 102)],
        }
        assert send(admin, "POST /syncs/@east/copies", changes)["remarks"] == []

    def _add_services(self, url: str) -> None:
        for number in (1, 2):
            host = f"10.5.5.{number}"
            add_instance(url, "team-app", number, host, version=f"v{number}")
            add_instance(url, "team-unsteady", number, f"10.5.6.{number}")

    def _move_the_leader(self, url: str, n: int) -> None:
        add_instance(url, "team-moving", 1, f"10.5.7.{n}")
        if n > 1:
            former = f"/locks/{self.LEAD}/grant-{n - 1}"
            assert instances(url, "team-moving", query="?tag=leader") == []
            assert answer(url, f"POST {former}").status == 404
            # That ends the lock's delay.
            assert answer(url, f"DELETE {former}").status in (200, 404)
        terms = {"ttl_seconds": 60, "service_id": "team-moving-1"}
        taken = send(url, f"PUT /locks/{self.LEAD}/grant-{n}", terms)
        self._fences[self.LEAD] = taken["fence"]

    def verify(self, url: str) -> None:
        super().verify(url)
        last = self._rounds
        for n, status in ((last, 200), (last - 1, 401)):
            holder = with_token(url, secret(f"round-{n}"))
            assert answer(holder, "GET /services?limit=1").status == status
        sessions: Any = send(url, "GET /v1/session/list").json
        nodes = {one["Node"] for one in sessions if one["Node"].startswith("node-")}
        assert nodes == {f"node-{last}"}
        assert ("team-app-2" in listed(url, "team-app")) == (last % 2 == 0)
        policies: Any = send(url, "GET /policies")["policies"]
        assert [one["service_name"] for one in policies] == sorted(self.WITH_POLICY)
        assert send(url, "GET /services/team-app/state")["expected"] == last
        for name in ("far-lost1", f"far-lost{last}"):
            assert listed(url, name) == {f"{name}-102@east"}
        problems: Any = send(url, "GET /services/team-unsteady/state")["problems"]
        assert ("crashing" in [one["code"] for one in problems]) == (last >= 3)


class TeamWithTimeouts(TeamWithTokens):
    """A team that also uses what 0.6.0 has brought."""

    WITH_POLICY = (*TeamWithTokens.WITH_POLICY, "team-timed")

    def __init__(self, urls: list[str], token: str) -> None:
        super().__init__(urls, token)
        self._parts += [self._apply_and_report, self._leak_and_purge]

    def _apply_and_report(self, admin: str, n: int) -> None:
        path = "/services/team-timed"
        if n == 1:
            for number in (1, 2):
                host = f"10.5.8.{number}"
                add_instance(admin, "team-timed", number, host, version=f"v{number}")
        else:
            send(admin, f"POST {path}/canary/abort")
        send(admin, f"PUT {path}/policy", POLICY | {"timeout_ms": n})
        send(admin, f"PUT {path}/policy/applied", default_route(f"v{n}"))
        # During a canary release, reported calls reach the log much sooner.
        send(admin, f"PUT {path}/canary", {"version": "v2", "pct": 10})
        calls = {"service": "team-timed", "instance": "team-timed-1", "ok": 9}
        send(admin, "POST /report", {"reports": [calls | {"given_up": 1}]})

    def _leak_and_purge(self, admin: str, n: int) -> None:
        """The purge removes the round before, but not what follows its preview."""
        purge = "/purge/services?match=team-leak*&force=true"
        index = send(admin, f"GET {purge}")["index"]
        add_instance(admin, "team-leak", n, f"10.5.9.{n}")
        send(admin, f"POST {purge}&index={index}")

    def verify(self, url: str) -> None:
        super().verify(url)
        last = self._rounds
        assert listed(url, "team-leak") == {f"team-leak-{last}"}
        policies: Any = send(url, "GET /policies")["policies"]
        (timed,) = (one for one in policies if one["service_name"] == "team-timed")
        assert timed["policy"].pop("routes")
        assert timed["policy"] == POLICY | {"timeout_ms": last}
        assert timed["applied"] == default_route(f"v{last}")

        def has_given_up_calls() -> bool:
            traffic: Any = send(url, "GET /services/team-timed/traffic")["traffic"]
            return bool(traffic and traffic["given_up_ratio"])

        wait_until(has_given_up_calls, f"the given-up calls at {url}")


# By the schema that each needs.
TEAMS = {
    SchemaOf.outages: Team,
    SchemaOf.keys: TeamWithKeys,
    SchemaOf.tokens: TeamWithTokens,
    SchemaOf.applied_routes: TeamWithTimeouts,
}


def add_instance(url: str, name: str, number: int, host: str, **fields: object) -> None:
    fields |= {"service_id": f"{name}-{number}", "ttl_seconds": 0}
    send(url, "POST /register", registration(name, host, 80, **fields))


class Crowds:
    """Several ids at one address, by each API. The newest of each address is unwell."""

    def __init__(self, open_port: int, closed_port: int) -> None:
        self._ports = {"master": open_port, "replica": closed_port}
        self._released: dict[str, object] = {}

    def add_instances(self, url: str) -> None:
        self._register_role(url, "master")
        self.register_again(url)

    def register_again(self, url: str) -> None:
        """Each version writes these, and the other one must apply them alike."""
        self._register_role(url, "replica")
        for number, status in enumerate(("UP", "STARTING", "UP", "DOWN")):
            body = instance_body(
                "ROUTE",
                instanceId=f"route-{number}",
                status=status,
                leaseInfo={"durationInSecs": HOUR_S},
            )
            send(url, "POST /eureka/apps/ROUTE", body)
        for service_id in ("twin-a", "twin-b"):
            twin = {"name": "twin", "host": "10.6.0.1", "port": 80, "ttl_seconds": 0}
            send(url, "POST /register", twin | {"service_id": service_id})

    def _register_role(self, url: str, role: str) -> None:
        check = {"TCP": f"127.0.0.1:{self._ports[role]}", "Interval": "1s"}
        service = {"ID": f"pg-{role}", "Name": "pg", "Tags": [role], "Check": check}
        address = {"Address": "127.0.0.1", "Port": self._ports["master"]}
        send(url, "PUT /v1/agent/service/register", service | address)

    def note_the_answers(self, url: str, schema: int) -> None:
        """Ask the release, when its checks have run."""
        if schema >= SchemaOf.separate_instances:
            self.wait_split(url)
        else:
            failed = [("pg-replica", "unhealthy", 2)]
            wait_until(lambda: self._answers(url)["pg"] == failed, "a failed check")
        self._released = self._answers(url)

    def wait_as_released(self, url: str) -> None:
        self._wait_for(url, self._released)

    def wait_split(self, url: str) -> None:
        statuses = ("UP", "STARTING", "UP", "DOWN")
        expected = {
            "consul": {"pg-master": ["passing"], "pg-replica": ["critical"]},
            "eureka": {f"route-{n}": status for n, status in enumerate(statuses)},
            "pg": [("pg-master", "healthy", 1)],
            "route": [("route~route-2", "healthy", 1)],
            "twin": [("twin-b", "healthy", 2)],
        }
        self._wait_for(url, expected)

    def _wait_for(self, url: str, expected: dict[str, object]) -> None:
        with suppress(AssertionError):  # The comparison below says more.
            wait_until(lambda: self._answers(url) == expected, "the expected answers")
            return
        assert self._answers(url) == expected

    def _answers(self, url: str) -> dict[str, object]:
        entries: Any = send(url, "GET /v1/health/service/pg?consistent").json
        route: Any = send(url, "GET /eureka/apps/ROUTE")["application"]
        found: dict[str, object] = {
            "consul": {
                entry["Service"]["ID"]: [check["Status"] for check in entry["Checks"]]
                for entry in entries
            },
            "eureka": {one["instanceId"]: one["status"] for one in route["instance"]},
        }
        for name in ("pg", "route", "twin"):
            listed: Any = send(url, f"GET /services/{name}?status=all")["instances"]
            found[name] = [
                (one["service_id"], one["status"], sharing(url, one["service_id"]))
                for one in listed
            ]
        return found


def sharing(url: str, service_id: str) -> object:
    """Return how many registrations stand behind an instance."""
    return send(url, f"GET /instances/{service_id}")["registrations"]


def may_be_repeated(reply: Reply) -> bool:
    """True without a leader. Consul's keys then answer 500 instead of 503 or 504."""
    return reply.status in TRY_AGAIN or (
        reply.status == 500 and reply.headers.get("X-Registry-Code") in NO_LEADER
    )


def send(url: str, request: str, body: object = None) -> Reply:
    """Like ``answer``, for a request that must succeed."""
    reply = answer(url, request, body)
    assert reply.status < 300, (request, reply.body)
    return reply


def answer(url: str, request: str, body: object = None) -> Reply:
    """Send a request; repeat it while the cluster has no leader."""
    method, path = request.split()
    headers = {"Accept": "application/json"}

    def answered() -> Reply | None:
        reply = ask(url, path, method=method, body=body, headers=headers)
        return None if may_be_repeated(reply) else reply

    return wait_for(answered, f"an answer to {request}")


def end(url: str, service_id: str) -> None:
    """Deregister an id. If the outcome was unknown, the repetition may get a 404."""
    path = f"/deregister/{service_id}"
    wait_until(lambda: ask(url, path, method="DELETE").status in (200, 404), path)


def body_of(service_id: str, **fields: object) -> dict[str, object]:
    """An id such as ``large-7`` holds the name and the port."""
    name, port = service_id.split("-")
    return registration(name, HOSTS[name], int(port), service_id=service_id, **fields)


def fill_until_snapshots(cluster: ProcessCluster) -> None:
    """Register large instances again and again until each replica has a snapshot."""
    metadata = {f"key{number}": "x" * 1_000 for number in range(7)}
    tags = [f"{number:0128}" for number in range(30)]
    url = cluster.leader().url
    bodies = [
        body_of(one, ttl_seconds=0, metadata=metadata, tags=tags) for one in LARGE
    ]

    def have_snapshots() -> bool:
        together(*(partial(send, url, "POST /register", body) for body in bodies))
        made = "registry_raft_snapshots_made_total"
        return all(metric(one, made) for one in cluster.urls)

    # About seven rounds fill the log. `wait_until` would sleep between them.
    assert any(have_snapshots() for _ in range(100)), "a replica has made no snapshot"


def agreed_schema(cluster: ProcessCluster) -> int:
    """Return the schema that is written, once all replicas name the same one."""

    def agreed() -> int | None:
        written = {send(url, "GET /upgrade")["written"] for url in cluster.urls}
        is_agreed = len(written) == 1 and NONE_YET not in written
        return int(str(written.pop())) if is_agreed else None

    return wait_for(agreed, "an agreed schema")


def finalize(cluster: ProcessCluster) -> None:
    """Run the command, which also succeeds if there is no newer schema.

    It is refused while a replica is not connected, and may then be repeated.
    """
    command = (sys.executable, "-m", "registry", "upgrade", "finalize", "--url")
    given = environment({"SERVICE_REGISTRY_TOKEN": ADMIN})

    def succeeds() -> bool:
        words = (*command, without_token(cluster.leader().url))
        done = subprocess.run(words, cwd=TOP, env=given, check=False, timeout=60)
        return done.returncode == 0

    wait_until(succeeds, "a finalized upgrade")


def have_equal_lists(cluster: ProcessCluster) -> bool:
    first, *others = (lists(replica.url) for replica in cluster)
    return others == [first, first]


def lists(url: str) -> dict[str, object]:
    """Return the instances of every service by id, as their order rotates."""
    services: Any = send(url, "GET /services?consistent=true")["services"]
    names = [service["service_name"] for service in services]
    return {
        name: {i["service_id"]: i for i in instances(url, name, query="?status=all")}
        for name in names
    }
