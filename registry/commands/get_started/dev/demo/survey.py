"""Queries the registry about the shop.

The demo shows only what the registry reports.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from registry.client.asking.addresses import path_of
from registry.commands.asking.answer import JsonAnswer
from registry.commands.asking.replicas import ask
from registry.commands.change.canary import words
from registry.commands.failures import CommandFailed
from registry.commands.get_started.dev.demo.layout import (
    ELECTING,
    SERVICES,
    WITH_BAD_VERSION,
    WITH_CANARY,
)
from registry.commands.look.states import ask_states
from registry.wire.instances import Service, Services
from registry.wire.states import MAX_STATES, HealthList, HealthState
from registry.wire.traffic import ServiceTraffic

TIMEOUT_S = 1.0
UNKNOWN = "unknown"


class Row(NamedTuple):
    """One service's row in the demo's table."""

    state: str = UNKNOWN
    listed: int | None = None
    # A text about the service's problem, its release or its leader.
    note: str = ""


@dataclass(frozen=True, slots=True)
class Survey:
    """The shop at one moment. It is empty if the registry has not responded."""

    rows: Mapping[str, Row] = field(default_factory=dict)
    # The host of the elected leader of the service "ledger" (``ELECTING``). Empty if
    # that service has no leader.
    leading_host: str = ""
    # The versions of the listed instances of "catalog" (``WITH_BAD_VERSION``), the
    # service that gets the bad version.
    versions: frozenset[str] = frozenset()

    def row(self, service: str) -> Row:
        return self.rows.get(service, Row())


def survey(leader_url: str) -> Survey:
    """Ask the registry's leader. ``leader_url`` is empty if there is no leader."""
    try:
        return _survey(leader_url) if leader_url else Survey()
    except CommandFailed:
        return Survey()


def _survey(url: str) -> Survey:
    def get(*segments: str, **query: object) -> JsonAnswer:
        return ask([url], "GET", path_of(*segments, **query), timeout_s=TIMEOUT_S)

    states = ask_states([url], MAX_STATES, TIMEOUT_S).read(HealthList)
    troubled = {one.service_name: one for one in states.services}
    services = get("services").read(Services).services
    listed = {one.service_name: one.healthy for one in services}
    leaders = get("services", ELECTING, tag="leader").read(Service).instances
    leading_host = leaders[0].host if leaders else ""
    releases = {
        name: get("services", name, "traffic", instances=0).read(ServiceTraffic)
        for name in (WITH_CANARY, WITH_BAD_VERSION)
    }
    notes = {
        name: words.release_line(traffic).removeprefix(f"{name} ")
        for name, traffic in releases.items()
        if traffic.canary
    }
    notes[ELECTING] = leading_host and f"its leader is on {leading_host}"
    rows = {}
    for name in SERVICES:
        note, count = notes.get(name, ""), listed.get(name)
        if state := troubled.get(name):
            problem = state.problems[0].text if state.problems else note
            rows[name] = Row(state.health, state.listed, problem)
        elif count is not None:
            rows[name] = Row(HealthState.HEALTHY, count, note)
    versions = (
        one.version for one in releases[WITH_BAD_VERSION].versions if one.listed
    )
    return Survey(rows, leading_host, frozenset(versions))
