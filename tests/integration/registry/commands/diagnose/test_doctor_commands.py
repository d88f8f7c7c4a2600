"""The doctor against canned answers: which replicas it asks, and how it ends."""

import json
import socket
import time
from urllib.parse import urlsplit

import pytest

from registry.client.asking.reasons import NOT_LISTENING
from registry.client.credentials import FILE_SETTING, Authorization
from registry.commands.asking import all_replicas
from registry.commands.asking.all_replicas import Place, Replica, cluster_state
from tests.integration.registry.commands.time_outs import recorded_time_outs
from tests.support.command_line import run, unused_url
from tests.support.fakes.canned_server import canned_server

TOKEN_REQUIRED = {"detail": "a token is needed", "code": "token_required"}


def cluster(node_id: str, **members: str) -> tuple[int, str]:
    """Answer as a version before ours would, with members at these addresses."""
    told = {"node_id": node_id, "role": "leader", "term": 1, "index": 1, "leader": "a"}
    listed = [
        {"node_id": name, "http": url, "connected": True}
        for name, url in members.items()
    ]
    return 200, json.dumps(told | {"members": listed})


def test_members_known_to_any_replica_are_asked() -> None:
    with canned_server({}) as first, canned_server({}) as second:
        members = {"a": first.url, "b": second.url, "c": second.url, "d": ""}
        first.answers["GET /cluster"] = cluster("a", **members)
        second.answers["GET /cluster"] = cluster("b", **members)
        result = run(first.url, "doctor")

    lines = result.output.splitlines()
    assert result.exit_code == 1
    assert lines[0] == "not all is well: 2 of 4 replicas answer, a leads"
    assert f"c does not answer at {second.url}: b answers there" in lines[1]
    assert "- d: not asked, as no address is known" in lines


def test_an_address_that_only_a_later_answer_names_is_used() -> None:
    """A replica that has just started does not know all addresses yet."""
    with canned_server({}) as new, canned_server({}) as old, canned_server({}) as last:
        new.answers["GET /cluster"] = cluster("a", a=new.url, b=old.url, c="")
        old.answers["GET /cluster"] = cluster("b", a=new.url, b=old.url, c=last.url)
        last.answers["GET /cluster"] = cluster("c", a=new.url, b=old.url, c=last.url)
        result = run(new.url, "doctor")

    assert "3 of 3 replicas answer" in result.output


def test_beside_a_stopped_replica_its_peers_are_asked(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    with canned_server({}) as other:
        port = urlsplit(other.url).port
        stopped = f"http://127.0.0.5:{port}"
        monkeypatch.setenv("SERVICE_REGISTRY_NODE_ID", "a")
        monkeypatch.setenv("SERVICE_REGISTRY_BIND", f"127.0.0.5:{port}")
        monkeypatch.setenv("SERVICE_REGISTRY_PEERS", "a=127.0.0.5:1,b=127.0.0.1:1")
        other.answers["GET /cluster"] = cluster("b", a=stopped, b=other.url)
        result = run(stopped, "doctor")
        other.answers["GET /cluster"] = cluster("b", b=other.url)
        stranger = run(stopped, "doctor")
        other.answers["GET /cluster"] = (401, json.dumps(TOKEN_REQUIRED))
        refused = run(stopped, "doctor")

    assert result.exit_code == 1
    assert "1 of 2 replicas answer" in result.output
    assert stranger.exit_code == 1
    assert f"a does not answer at {stopped}: nothing listens there" in stranger.output
    assert refused.exit_code == 3
    assert f"{other.url}: " in refused.output


def test_replica_that_was_not_asked_is_not_called_well() -> None:
    refused = {"GET /cluster": (401, json.dumps(TOKEN_REQUIRED))}
    with canned_server({}) as first, canned_server(refused) as closed:
        told = json.loads(cluster("a", a=first.url, b=closed.url, c=closed.url)[1])
        newest = {"time_ms": int(time.time() * 1000), "disk_free_bytes": 2**40}
        newest["disk_free_inodes"] = 2**20
        first.answers["GET /cluster"] = (200, json.dumps(told | newest))
        result = run(first.url, "doctor")
        as_json = run(first.url, "doctor", "--output", "json")

    assert result.exit_code == as_json.exit_code == 1
    assert result.output.splitlines()[0] == (
        "nothing wrong found, but b and c were not asked: 1 of 3 replicas answer,"
        " a leads"
    )
    said = json.loads(as_json.stdout)
    assert (said["well"], said["unchecked"]) == (False, ["b", "c"])
    assert [one["severity"] for one in said["findings"]] == ["unchecked"]


def test_replica_that_only_our_settings_name_is_said_to_want_a_token(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """After a restore on several machines they refuse each other, so none tells us
    where the others serve HTTP.
    """
    real = all_replicas.replica_at

    def at(place: Place, token: Authorization, *, timeout_s: float) -> Replica:
        if place.url == f"http://host2:{port}":
            return Replica("", place.url, None, "it needs a token", FILE_SETTING)
        return real(place, token, timeout_s=timeout_s)

    monkeypatch.setattr(all_replicas, "replica_at", at)
    monkeypatch.setenv("SERVICE_REGISTRY_NODE_ID", "a")
    monkeypatch.setenv("SERVICE_REGISTRY_PEERS", "a=host1:8101,b=host2:8101")
    with canned_server({}) as first:
        port = urlsplit(first.url).port
        monkeypatch.setenv("SERVICE_REGISTRY_BIND", f"127.0.0.1:{port}")
        first.answers["GET /cluster"] = cluster("a", a=first.url, b="")
        result = run(first.url, "doctor")

    assert "b: not asked, as we have no token that they know" in result.output


def test_without_any_status_each_reason_is_shown() -> None:
    answers = {"GET /cluster": (401, json.dumps(TOKEN_REQUIRED))}
    with canned_server(answers) as closed, canned_server({}) as other:
        other.answers["GET /cluster"] = (200, "<html>")
        urls = ",".join((unused_url(), closed.url, other.url))
        result = run(urls, "doctor")
        watched = run(urls, "status", "--watch")

    assert (result.exit_code, watched.exit_code) == (3, 3)
    assert "nothing listens there" in result.output
    assert "set SERVICE_REGISTRY_TOKEN_FILE to a token file" in result.output
    assert "it is not a service registry" in result.output


def test_if_all_replicas_are_down_the_doctor_says_where_the_reason_is() -> None:
    refusing = {"GET /cluster": (401, json.dumps(TOKEN_REQUIRED))}
    down = run(unused_url(), "doctor")
    with canned_server(refusing) as closed:
        refused = run(closed.url, "doctor")

    assert (down.exit_code, refused.exit_code) == (3, 3)
    assert "its log says why" in down.output
    assert "its log says why" not in refused.output


def well(url: str, **told: object) -> tuple[int, str]:
    """Answer as a replica that runs alone, and is well."""
    _, text = cluster("registry", registry=url)
    told |= {"leader": "registry", "disk_free_bytes": 2**40, "version": "1"}
    told |= {"disk_free_inodes": None}
    told |= {"time_ms": int(time.time() * 1000)}
    return 200, json.dumps(json.loads(text) | told)


def test_single_replicas_of_the_same_name_are_not_taken_for_one() -> None:
    with canned_server({}) as first, canned_server({}) as second:
        first.answers["GET /cluster"] = well(first.url, cluster_id="cafe")
        second.answers["GET /cluster"] = well(second.url, cluster_id="beef")
        alone = run(first.url, "doctor")
        both = run(f"{first.url},{second.url}", "doctor")

    assert alone.output.startswith("the cluster is well: 1 of 1 replicas answer")
    assert both.exit_code == 1
    assert "these replicas belong to 2 clusters" in both.output


def test_every_named_address_is_checked() -> None:
    with canned_server({}) as first, canned_server({}) as page:
        first.answers["GET /cluster"] = well(first.url)
        page.answers["GET /cluster"] = (200, "<h1>Log in</h1>")
        silent = unused_url()
        result = run(f"{first.url},{page.url},{silent}", "doctor")

    assert result.exit_code == 1
    assert result.output.startswith("nothing wrong found, but not everything was")
    assert f"{page.url} is no member's address" in result.output
    assert f"not checked: {NOT_LISTENING}" in result.output


@pytest.mark.realtime
def test_replica_that_hangs_is_not_waited_for_longer_than_asked(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    time_outs_s = recorded_time_outs(monkeypatch)
    with socket.create_server(("127.0.0.1", 0)) as hung, canned_server({}) as first:
        url = f"http://127.0.0.1:{hung.getsockname()[1]}"
        first.answers["GET /cluster"] = cluster("a", a=first.url, b=url)
        _, silent = cluster_state([first.url], timeout_s=0.5).replicas

    assert silent.reason == "no answer in time"
    assert set(time_outs_s) == {0.5}


def test_well_cluster_is_told_from_services_without_instances() -> None:
    def listed(healthy: int) -> tuple[int, str]:
        one = {"service_name": "shop", "instances": 1, "healthy": healthy}
        return 200, json.dumps({"services": [one]})

    with canned_server({"GET /breakers?limit=1000": (200, '{"breakers": []}')}) as only:
        only.answers["GET /cluster"] = well(only.url)
        only.answers["GET /services?limit=1000"] = listed(1)
        too_old = run(only.url, "doctor")
        only.answers["GET /outages?limit=1000"] = (200, '{"down": []}')
        all_well = run(only.url, "doctor")
        only.answers["GET /services?limit=1000"] = listed(0)
        service_down = run(only.url, "doctor")
        as_json = run(only.url, "doctor", "--output", "json")

    assert too_old.output.startswith("the cluster is well:")
    assert "it is unknown whether a service is down" in too_old.output
    assert all_well.output == "all is well: 1 of 1 replicas answer, registry leads\n"
    assert service_down.output.splitlines()[:3] == [
        "the cluster is well: 1 of 1 replicas answer, registry leads",
        "- 1 of 1 services has no healthy instance",
        "    shop",
    ]
    said = json.loads(as_json.stdout)
    assert (said["well"], said["findings"]) == (True, [])
    assert said["services"]["none_healthy"] == ["shop"]
    assert {one.exit_code for one in (too_old, all_well, service_down, as_json)} == {0}
