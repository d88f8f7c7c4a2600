"""A real Prometheus, with our rules, beside three replicas."""

import pytest
import yaml

from bench.launchers.http import ask
from bench.launchers.waiting import wait_until
from tests.support.machine import prometheus
from tests.support.pages import TOP

pytestmark = pytest.mark.e2e

ALERT = 'ALERTS{alertname="RegistryServiceDown", alertstate="firing"}'


def test_the_alert_of_a_dead_service_fires_across_a_change_of_leader(cluster, tmp_path):
    targets = [{"targets": [url.removeprefix("http://") for url in cluster.urls]}]
    config = {
        "global": {"scrape_interval": "2s", "evaluation_interval": "1s"},
        "rule_files": [str(TOP / "deploy" / "prometheus" / "alerts.yaml")],
        "scrape_configs": [{"job_name": "service-registry", "static_configs": targets}],
    }
    file = tmp_path / "prometheus.yaml"
    file.write_text(yaml.safe_dump(config))
    leader = cluster.leader()
    url = cluster.others(leader)[0].url
    body = {"name": "checkout", "host": "10.0.0.1", "port": 80, "ttl_seconds": 1}
    body["metadata"] = {"owner": "payments"}
    ask(url, "/register", method="POST", body=body)
    ask(url, "/services/chekout")

    with prometheus.running(file) as found:
        wait_until(lambda: len(found.query("registry_service_down")) == 3, "3 series")
        leader.kill()
        wait_until(lambda: found.query(ALERT), "the alert", deadline_s=90)
        (alert,) = found.query(ALERT)
        assert (alert["service_name"], alert["owner"]) == ("checkout", "payments")

        leader.start()
        cluster.wait_ready()
        assert ask(leader.url, "/outages?consistent=true")["down_count"] == 1
        assert ask(url, "/services/checkout/dismiss", method="POST").status == 200
        wait_until(lambda: not found.query(ALERT), "the end of the alert")
