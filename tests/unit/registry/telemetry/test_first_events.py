"""Counters start at 0, so that Prometheus sees the first event as an increase."""

import re
from math import inf

from registry.errors import OutcomeUnknown
from registry.http.connections.request_queue import SHARES
from registry.protocols.native.endpoints.explain import ExplainApi
from registry.protocols.xds.frontend import XdsFrontend
from registry.telemetry.metric_table import COUNTER, KNOWN_VALUES, METRICS, labels_of
from tests.support.api.protocols import protocol_context
from tests.support.api.use_cases import UseCases
from tests.support.pages import TOP

_ALERTS = (TOP / "deploy" / "prometheus" / "alerts.yaml").read_text()
_COUNTER = re.compile(r"(?:increase|rate)\((\w+)\{")


def test_the_counters_of_all_alerts_are_there_before_the_first_event() -> None:
    cases = UseCases()
    XdsFrontend(context := protocol_context(cases))
    ExplainApi(context)
    exposition = cases.metrics.exposition().decode()
    used = set(_COUNTER.findall(_ALERTS))
    ours = {name for name in used if name.startswith("registry_")}
    labelled = {name for name in ours if labels_of(name)}
    labelled.remove("registry_requests_total")  # The last test here has its rule.

    assert {METRICS[name][0] for name in used} == {COUNTER}
    assert labelled == {
        "registry_proposals_total",
        "registry_refusals_total",
        "registry_requests_shed_total",
        "registry_token_refusals_total",
        "registry_xds_rejections_total",
    }
    for name in labelled:
        assert re.search(rf"^{name}\{{.+\}} 0\.0$", exposition, re.MULTILINE), name
    unknown = f'registry_proposals_total{{result="{OutcomeUnknown.code}"}} 0.0'
    assert unknown in exposition
    for code in ("too_many_keys", "too_many_key_bytes", "too_many_sessions"):
        assert f'registry_refusals_total{{code="{code}"}} 0.0' in exposition


def test_each_kind_of_request_that_can_be_refused_is_known() -> None:
    refused = {kind.value for kind, share in SHARES.items() if share.max_wait_s < inf}

    assert set(KNOWN_VALUES["registry_requests_shed_total"]) == {*refused, "handshake"}


def test_a_route_has_no_errors_from_its_first_request_on() -> None:
    cases = UseCases()
    cases.metrics.observe_request("GET", "/services", 200)
    labels = 'method="GET",route="/services",status="5xx"'

    exposition = cases.metrics.exposition().decode()
    assert f"registry_requests_total{{{labels}}} 0.0" in exposition
