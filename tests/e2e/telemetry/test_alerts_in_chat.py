"""The manual's recipe for Slack. Only Slack itself is a mock."""

import json
import os
import shutil
import subprocess
import time
from functools import partial

import pytest

from bench.launchers.http import ask
from bench.launchers.waiting import wait_until
from tests.support.fakes.web_server import web_server
from tests.support.machine import prometheus
from tests.support.pages import TOP, block_with, replaced
from tests.support.processes.releasing import secured_cluster

pytestmark = [pytest.mark.e2e, pytest.mark.before_release]

PAGE, FILES = "docs/operations/monitoring.md", TOP / "deploy" / "prometheus"
DOWN, BACK = "Firing: RegistryServiceDown", "Resolved: RegistryServiceDown"
NO_LEADER = "RegistryHasNoLeader service-registry"


class Chat:
    def __init__(self):
        self.channels = {"platform": [], "payments": [], "search": []}

    def answer(self, _method, path, body):
        self.channels[path.removeprefix("/")] += json.loads(body)["attachments"]
        return 200, "ok"

    def titles(self, channel):
        return sorted(one["title"] for one in self.channels[channel])

    def text(self, channel, title, deadline_s=90):
        """Wait for a message, and return its text."""
        wait_until(lambda: title in self.titles(channel), title, deadline_s=deadline_s)
        (message,) = [one for one in self.channels[channel] if one["title"] == title]
        return message["text"]


@pytest.fixture
def chat(tmp_path):
    chat = Chat()
    with web_server(chat.answer) as url:
        for channel in chat.channels:
            (tmp_path / f"{channel}.url").write_text(f"{url}/{channel}\n")
        yield chat


@pytest.fixture
def alertmanager(chat, tmp_path):
    file = tmp_path / "alertmanager.yaml"
    words = {
        "/etc/alertmanager": str(tmp_path),
        # The real interval would hide an alert that resolves only for a moment.
        "group_interval: 1m": "group_interval: 1s",
    }
    file.write_text(replaced((FILES / file.name).read_text(), words))
    with prometheus.alertmanager(file) as url:
        yield {"alertmanager:9093": url.removeprefix("http://")}


@pytest.fixture
def watched(alertmanager, tmp_path, monkeypatch):
    """A cluster with tokens and TLS, and a Prometheus configured as on the page."""
    rights = {"prometheus": 'discover = ["*"]'}
    with secured_cluster(tmp_path, monkeypatch, (), rights) as cluster:
        targets = ", ".join(url.removeprefix("https://") for url in cluster.urls)
        words = alertmanager | {
            "host1:8100, host2:8100, host3:8100": targets,
            "scrape_interval: 15s": "scrape_interval: 2s",
            "ca.pem": os.environ["SSL_CERT_FILE"],
        }
        parts = [block_with("yaml", one, PAGE) for one in ("rule_files", "alerting:")]
        parts.append("global: {evaluation_interval: 1s}")
        (tmp_path / "prometheus.yaml").write_text(replaced("\n".join(parts), words))
        (tmp_path / "prometheus.token").write_text("prometheus\n")
        shutil.copy(FILES / "alerts.yaml", tmp_path)
        with prometheus.running(tmp_path / "prometheus.yaml") as found:
            yield cluster, found


def test_the_test_message_reaches_the_owner(chat, alertmanager):
    command = replaced(block_with("bash", "amtool", PAGE), alertmanager)
    subprocess.run(command.split(), check=True, timeout=30)

    assert chat.text("payments", "Firing: Test ").strip() == "Owner: payments"


def test_only_the_owner_hears_once_of_an_outage_and_of_its_end(chat, watched):
    cluster, found = watched
    request = partial(ask, cluster.urls[0], headers={"Authorization": "Bearer apps"})

    def add_service(name, ttl_s, **metadata):
        body = {"name": name, "host": f"{name}.invalid", "port": 80}
        body |= {"ttl_seconds": ttl_s, "metadata": metadata}
        assert request("/register", method="POST", body=body).status < 300

    # Each lease of a second expires, and takes the instance's metadata with it.
    add_service(
        "checkout", 1, owner="payments", runbook="https://wiki.invalid/?a=1&b=2"
    )
    add_service("refunds", 1, owner="payments")
    add_service("orphan", 1)
    add_service("stray", 1, owner="<!channel>", runbook="Ask <@U1> {{ .Status }}")
    add_service("index", 3600, owner="search")

    assert chat.text("payments", f"{DOWN} checkout").splitlines() == [
        "The service checkout is down: callers get no instance",
        "Try: `registry why checkout` says since when, why, and who calls it.",
        "Owner: payments",
        "Runbook: https://wiki.invalid/?a=1&amp;b=2",
        "Manual: `registry docs docs/operations/on-call.md#a-service-is-down`",
        "Prometheus job: service-registry",
    ]
    assert "Owner" not in chat.text("platform", f"{DOWN} orphan")
    escaped = "Owner: &lt;!channel&gt;\nRunbook: Ask &lt;@U1&gt; {{ .Status }}\n"
    assert escaped in chat.text("platform", f"{DOWN} stray")
    assert "<" not in json.dumps(chat.channels)

    first = cluster.leader()
    first.kill()
    second = cluster.leader().url.removeprefix("https://")
    chosen = f'registry:chosen_replica{{instance="{second}"}} offset 3s'
    wait_until(lambda: found.query(chosen), "the rules to read the new leader")

    for replica in cluster.others(first):
        replica.kill()
    assert "registry doctor" in chat.text("platform", f"Firing: {NO_LEADER}")
    cluster.start()
    chat.text("platform", f"Resolved: {NO_LEADER}")

    # The new instance names no owner, but the channel that heard of the outage is told.
    began_s = time.monotonic()
    add_service("checkout", 3600)
    assert chat.text("payments", f"{BACK} checkout", deadline_s=240) == (
        "Prometheus no longer reports this alert."
        " `registry services` shows whether the service is back."
    )
    assert time.monotonic() - began_s > 170, "it must first stay up for three minutes"

    assert {channel: chat.titles(channel) for channel in chat.channels} == {
        "payments": [f"{DOWN} checkout", f"{DOWN} refunds", f"{BACK} checkout"],
        "search": [],
        "platform": [
            f"Firing: {NO_LEADER}",
            f"{DOWN} orphan",
            f"{DOWN} stray",
            f"Resolved: {NO_LEADER}",
        ],
    }
