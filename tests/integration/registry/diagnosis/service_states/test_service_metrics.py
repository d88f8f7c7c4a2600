"""What `GET /metrics` shows of services, and to whom."""

import pytest
from prometheus_client.parser import text_string_to_metric_families

from registry.config.settings import Config, MetricsConfig
from tests.support.api.harness import running
from tests.support.api.outages import Bed, bed
from tests.support.api.tokens import by, gate_of


async def contacts(at):
    text = (await at.send("GET", "/metrics")).body.decode()
    families = {one.name: one for one in text_string_to_metric_families(text)}
    assert families["registry_service_down"].samples
    return [sample.labels for sample in families["registry_service_contact"].samples]


@pytest.mark.parametrize(
    ("runbook", "url"),
    [("https://wiki/a%20b", "https://wiki/a%20b"), ("javascript:alert(1)", "")],
)
async def test_an_owner_stays_text_and_a_runbook_is_a_link_only_by_http(runbook, url):
    async with bed() as at:
        owner = 'Zoë "\\n"} 1\nup\x000'
        await at.crash("shop", metadata={"owner": owner, "runbook": runbook})

        assert await contacts(at) == [
            {
                "service_name": "shop",
                "owner": 'Zoë "\\n"} 1 up 0',
                "runbook": runbook,
                "runbook_url": url,
            }
        ]


@pytest.mark.parametrize(
    ("is_open", "open_details", "shown"),
    [(False, False, 1), (True, False, 0), (True, True, 1)],
)
async def test_owners_need_a_token_unless_they_are_opened(is_open, open_details, shown):
    config = Config(metrics=MetricsConfig(open_details=open_details))
    gate = gate_of("ops")
    async with running(gate=gate, has_open_metrics=is_open, config=config) as api:
        await Bed(api, by("ops")).crash("shop", metadata={"owner": "payments"})

        assert len(await contacts(Bed(api, {} if is_open else by("ops")))) == shown


async def test_the_setting_bounds_the_services_with_metrics():
    async with running(config=Config(metrics=MetricsConfig(max_services=0))) as api:
        await Bed(api, {}).start("shop")

        text = (await api.request("GET", "/metrics")).body.decode()

        assert 'registry_services_left_out{state="healthy"} 1' in text


@pytest.mark.parametrize("is_opened", [False, True])
async def test_a_reader_without_a_token_learns_no_healthy_name(is_opened):
    config = Config(metrics=MetricsConfig(open_details=is_opened))
    gate = gate_of("ops")
    async with running(gate=gate, has_open_metrics=True, config=config) as api:
        at = Bed(api, by("ops"))
        await at.start("payroll")
        await at.start("shop", "10.0.0.2")
        await at.crash("shop", "10.0.0.3")

        text = (await api.request("GET", "/metrics")).body.decode()

        assert ("payroll" in text) is is_opened
        assert 'service_name="shop",state="degraded",problem="lost"' in text
