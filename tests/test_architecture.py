"""Every file keeps the import rules, and each rule finds its violation."""

import re
from functools import cache
from pathlib import Path

import pytest

from registry.protocols.native.api import ENDPOINTS
from registry.wire.locks import Lock
from tests.support import (
    cause_rules,
    import_rules,
    name_rules,
    private_api_rules,
    suite_rules,
    wire_rules,
)
from tests.support.import_rules import OWN, Module, Rule, circles

# In one worker, which parses the project once.
pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("architecture")]

RULES = (
    *import_rules.RULES,
    *cause_rules.RULES,
    *name_rules.RULES,
    *private_api_rules.RULES,
    *suite_rules.RULES,
    *wire_rules.RULES,
)
TOP = Path(__file__).parent.parent


@cache
def project() -> list[Module]:
    files = [file for name in OWN for file in sorted((TOP / name).rglob("*.py"))]
    return [Module(f.relative_to(TOP).as_posix(), f.read_text()) for f in files]


@pytest.mark.parametrize("rule", RULES, ids=lambda rule: rule.__name__)
def test_the_project_keeps_the_rule(rule: Rule) -> None:
    assert [line for module in project() for line in rule(module)] == []


def test_no_modules_of_the_product_import_each_other_in_a_circle() -> None:
    product = [m for m in project() if m.within(("registry/", "cluster/"))]

    assert len(product) > 300
    assert circles(product) == []


def test_the_architecture_page_opens_with_every_folder() -> None:
    page = (TOP / "docs/internals/architecture.md").read_text()
    named = re.findall(r"^\| `registry/(\w+)/` \|", page.split("\n## ")[1], re.M)
    folders = [file.parent.name for file in TOP.glob("registry/*/__init__.py")]

    assert sorted(named) == sorted(folders)


@pytest.mark.parametrize("kind", ["unit", "integration"])
def test_tests_are_in_the_folders_of_the_product(kind: str) -> None:
    tests = TOP / "tests" / kind
    folders = {file.parent.relative_to(tests) for file in tests.rglob("test_*.py")}

    assert len(folders) > 20
    assert [f for f in folders if not (TOP / f / "__init__.py").is_file()] == []


def test_the_console_decides_nothing_by_the_text_of_a_cause() -> None:
    assets = TOP / "registry/console/assets"
    scripts = [*assets.glob("*.js"), *assets.glob("page/*.js")]
    search = cause_rules.lines_that_search_causes

    assert search('one.cause.startsWith("lease_expired")')
    assert len(scripts) > 20
    for file in scripts:
        assert not search(file.read_text()), f"{file.name} must decide by cause_kind"


def test_every_answer_has_a_wire_type() -> None:
    answers = tuple((one.answer, *one.others.values()) for one in ENDPOINTS.values())

    assert len(answers) > 50
    assert wire_rules.types_outside_wire(answers) == []


@pytest.mark.parametrize("answer", [Module, list[Module], (Lock, Module)])
def test_a_planted_answer_type_is_found(answer) -> None:
    assert wire_rules.types_outside_wire(answer) == [Module]


def test_a_circle_is_found_also_through_a_third_module() -> None:
    modules = [
        Module("registry/a.py", "from registry import b"),
        Module("registry/b.py", "from registry.c import x"),
        Module("registry/c.py", "def f():\n    import registry.a"),
        Module("registry/d.py", "import registry.a"),
    ]

    assert circles(modules) == ["registry.a", "registry.b", "registry.c"]
    assert circles(modules[:2]) == []


PLANTED: dict[str, list[tuple[str, str]]] = {
    "imports_point_downwards": [
        ("registry/sync/x.py", "from registry.commands import failures"),
        ("registry/state/catalog/x.py", "import registry.replication.proposals"),
        ("registry/health/x.py", "from registry.http import server"),
        ("registry/discovery/x.py", "from registry import node"),
        ("registry/discovery/x.py", "from registry.telemetry.metrics import Metrics"),
        ("registry/http/x.py", "def f():\n import registry.commands.operate.serve"),
        ("registry/http/x.py", "from registry.protocols.native import rules"),
        ("registry/http/reading/x.py", "from registry.http.access import rules"),
        ("registry/http/access/x.py", "from registry.http.connections import limits"),
        ("registry/http/x.py", ""),
        ("registry/consul/x.py", ""),
        ("registry/support/x.py", ""),
        ("registry/state/catalog/x.py", "import registry.state.keys.store"),
        ("registry/health/leases/x.py", "from registry.health import monitor"),
        ("registry/routing/picks/x.py", "import registry.routing.canaries.plans"),
        ("registry/client/watching/x.py", "import registry.client.calling.calls"),
        ("registry/client/locking/x.py", "from registry.client import presence"),
        ("registry/client/presence/x.py", "import registry.client.presence.helper"),
        (
            "registry/protocols/native/rules.py",
            "import registry.protocols.native.hints",
        ),
    ],
    "protocols_stand_apart": [
        ("registry/protocols/consul/x.py", "import registry.protocols.native.rules"),
        ("registry/protocols/native/x.py", "from registry.protocols import xds"),
        ("registry/protocols/writes.py", "from registry.protocols.native import rules"),
    ],
    "pure_rooms_stay_pure": [
        ("registry/model.py", "import time"),
        ("registry/state/catalog/machine.py", "import os.path"),
        ("registry/state/catalog/x.py", "from random import random"),
        ("registry/state/catalog/x.py", "import registry.ports"),
        ("registry/state/catalog/x.py", "from sys import argv"),
        ("registry/selection/balancing/p2c.py", "def f():\n import asyncio"),
        ("registry/state/catalog/x.py", "open('x')"),
        ("registry/state/catalog/x.py", "import sys\nsys.stdout"),
    ],
    "cluster_is_used_through_few_rooms": [
        ("cluster/replica.py", "from registry import model"),
        ("registry/telemetry/metrics.py", "import cluster.status"),
        ("registry/commands/operate/serve.py", "import cluster"),
    ],
    "client_stands_alone": [
        ("registry/client/aio.py", "import orjson"),
        ("registry/client/calling/calls.py", "from registry.ports import Clock"),
        ("registry/client/aio.py", "import httpx"),
        ("registry/client/integrations/flask.py", "import click"),
        ("registry/http/x.py", "from registry.client import Registry"),
    ],
    "libraries_have_one_owner": [
        ("registry/sync/x.py", "import click"),
        ("cluster/raft/core.py", "import pysyncobj"),
        ("cluster/batcher.py", "importlib.import_module('pysyncobj')"),
        ("registry/config/x.py", "from hdbcli import dbapi"),
        ("registry/node/node.py", "import prometheus_client"),
        ("registry/node/node.py", "from tests.support import fake_clock"),
        ("registry/commands/x.py", "from docs.generators import settings_page"),
    ],
    "private_apis_have_two_homes": [
        ("registry/proxy/x.py", "from aiohttp.client_proto import ResponseHandler"),
        ("registry/http/x.py", "from asyncio import _enter_task"),
        ("registry/client/x.py", "asyncio._set_running_loop(None)"),
        ("registry/node/x.py", "uvloop.loop.SSLProtocol"),
        ("registry/proxy/x.py", "request._message.path"),
        ("registry/client/x.py", "session._retry_connection = False"),
        (
            "registry/proxy/x.py",
            "from registry.support.private_apis.request_handler import RequestHandler\n"
            "class A(RequestHandler):\n def f(self): self._waiter = None",
        ),
        (
            "registry/proxy/x.py",
            "import aiohttp\n"
            "class A(aiohttp.TCPConnector):\n def _wrap_create_connection(self): pass",
        ),
    ],
    "tls_contexts_are_made_in_one_place": [
        ("registry/node/x.py", "ssl.create_default_context(cafile=file)"),
        ("cluster/x.py", "SSLContext(PROTOCOL_TLS_CLIENT)"),
        ("registry/client/x.py", "context.verify_flags |= ssl.VERIFY_X509_STRICT"),
        ("registry/node/x.py", "aiohttp.ClientSession()"),
        ("registry/node/x.py", "aiohttp.request('GET', url)"),
        ("registry/node/x.py", "aiohttp.TCPConnector(limit=1)"),
        ("registry/node/x.py", "aiohttp.TCPConnector(ssl=tls or True)"),
        ("registry/node/x.py", "http.client.HTTPSConnection(host, context=None)"),
        ("registry/node/x.py", "urllib.request.urlopen(url)"),
        ("registry/node/x.py", "asyncio.open_connection(host, 443, ssl=True)"),
        ("registry/commands/x.py", "HttpTransport(headers)"),
    ],
    "causes_are_read_by_their_kind": [
        ("registry/health/x.py", "slot.cause.startswith(BEGINNING)"),
        ("registry/health/x.py", "phrase in instance.cause"),
        ("registry/health/x.py", "text = slot.cause\ntext.startswith(BEGINNING)"),
        ("registry/health/x.py", "cause == 'registered'"),
        ("registry/health/x.py", "cause[:8] != ENDED"),
        ("registry/health/x.py", "PATTERN.match(line.cause)"),
        ("registry/health/x.py", "text == cause_texts.drained(drain)"),
        ("registry/health/x.py", "match gone.cause:\n case _: pass"),
        ("registry/commands/x.py", "str(one.get('cause')).partition(':')"),
        ("registry/commands/x.py", "'slow' in one['breaker_cause']"),
        (
            "registry/state/catalog/x.py",
            "from registry.state.catalog.causes.cause_texts import CRASHED\n"
            "x.startswith(CRASHED)",
        ),
    ],
    "causes_are_written_in_one_file": [
        ("registry/health/x.py", "SetStatus(cause='it is tired')"),
        ("registry/health/x.py", "cause = f'check_failed: {output}'"),
    ],
    "only_realtime_tests_assert_a_wall_time": [
        ("tests/test_a.py", f"async def test_a():\n {body}")
        for body in (
            "assert time.monotonic() - began_s < 3",
            "took = loop.time() - began\n assert LIMIT_S >= took",
            "end = perf_counter()\n took = end - began\n assert 1 < took < 2",
            "assert time.time() - began_s == pytest.approx(1, abs=0.1)",
            "assert await f() < 1\nasync def f():\n return monotonic() - began_s",
            "_, gap_s = f()\n assert gap_s < 1\ndef f():\n return 0, x.longest_gap_s()",
            "assert at_best_s(measure, 1.0) < 1.0",
            "site.expect_failure_is_noticed(uses, ports)",
            "async with asyncio.timeout(5.0): pass",
            "await asyncio.wait_for(task, timeout=SOON_S)\nSOON_S = 2",
        )
    ],
    "registrations_use_the_shared_helper": [
        ("tests/e2e/test_a.py", "def register(url): pass"),
        ("tests/unit/test_a.py", "class World:\n async def _register(self): pass"),
    ],
    "seeds_can_be_repeated": [
        ("tests/e2e/test_a.py", "seed = time.time_ns() % 2**32"),
        ("tests/e2e/test_a.py", "run_chaos(bed, seed=int(time.time()))"),
        ("tests/support/a.py", "Random(monotonic())"),
        ("tests/unit/test_a.py", "Random().choice(faults)"),
        ("tests/unit/test_a.py", "import random\nrandom.choice(faults)"),
    ],
    "prefix_patterns_are_matched_in_one_file": [
        (
            "registry/state/catalog/x.py",
            'right[-1:] == "*" and name.startswith(right[:-1])',
        ),
        ("registry/http/x.py", "pattern.endswith(EVERY)"),
    ],
    "remote_names_are_read_in_one_file": [
        ("registry/commands/x.py", "MARK in name"),
        ("registry/state/catalog/x.py", "name.partition(model.MARK)"),
        ("registry/state/catalog/x.py", '"@" in one.service_id'),
        ("registry/discovery/copies/x.py", 'name.split("@")'),
        ("registry/discovery/copies/x.py", 'f"{name}@{datacenter}"'),
    ],
    "commands_define_no_structs": [
        ("registry/commands/look/x.py", "class Answer(Struct, frozen=True): pass"),
        ("registry/commands/x.py", "def f():\n class Page(msgspec.Struct): pass"),
    ],
    "no_file_imports_a_test": [
        ("tests/e2e/test_a.py", "from tests.e2e.test_b import cluster"),
        ("tests/e2e/test_a.py", "from tests.e2e import test_b"),
        ("bench/x.py", "from tests.conftest import FIGURE"),
    ],
    "tools_need_no_tests": [
        ("bench/scenarios/x.py", "from tests.support.watching import Replica"),
        ("bench/launchers/x.py", "def f():\n import pytest"),
        ("docs/generators/x.py", "from tests.support.pages import TOP"),
    ],
    "programs_stand_apart": [
        ("tests/programs/chaos/test_run.py", ""),
        ("tests/programs/demo/x.py", "from tests.e2e.disks import lose_disk"),
    ],
}


@pytest.mark.parametrize(
    ("name", "path", "source"),
    [(name, *planted) for name, cases in PLANTED.items() for planted in cases],
)
def test_a_planted_violation_is_found(name: str, path: str, source: str) -> None:
    rule = next(rule for rule in RULES if rule.__name__ == name)

    assert rule(Module(path, source))


def test_every_rule_has_a_planted_violation() -> None:
    assert set(PLANTED) == {rule.__name__ for rule in RULES}


ALLOWED = [
    ("registry/state/catalog/x.py", 'MARK in name or "@" in url.netloc or name == "*"'),
    ("registry/health/x.py", "kind_of(slot.cause) in SAID or slot.cause != cause"),
    ("registry/state/catalog/x.py", "import msgspec\nfrom sys import intern"),
    ("registry/state/catalog/x.py", "import sys\nsys.intern('x')"),
    ("registry/state/catalog/x.py", "from registry.model import Status"),
    ("registry/discovery/x.py", "import asyncio\nfrom registry.ports import Consensus"),
    ("registry/health/probes/http.py", "import aiohttp"),
    (
        "registry/node/node.py",
        "import cluster.replica\nimport registry.http.app",
    ),
    (
        "registry/commands/operate/keygen.py",
        "from cluster.transport.keys import generate_key",
    ),
    ("cluster/raft/library.py", "import pysyncobj"),
    (
        "registry/client/aio.py",
        "import aiohttp\nfrom registry.selection.balancing import NAMES",
    ),
    ("registry/client/integrations/httpx.py", "import httpx"),
    ("registry/commands/look/watch.py", "from registry.client import AsyncRegistry"),
    ("registry/node/x.py", "aiohttp.TCPConnector(ssl=tls or client_tls.verifying())"),
    ("docs/generators/x.py", "from bench.launchers.demo import demo"),
    ("tests/x.py", "import pysyncobj, cluster, registry"),
    ("tests/x.py", "def f():\n assert time.monotonic() - began_s >= TTL_S"),
    ("tests/x.py", "def f():\n while waits():\n  assert time.monotonic() < end_s"),
    ("tests/x.py", "async def f():\n await asyncio.wait_for(task, 60)"),
    ("tests/x.py", "@virtually\nasync def f():\n assert loop.time() < 1"),
    ("tests/x.py", "@pytest.mark.realtime\ndef f():\n assert at_best_s(g, 1) < 1"),
    ("tests/x.py", "pytestmark = mark.realtime\ndef f():\n assert at_best_s(g, 1) < 1"),
]


@pytest.mark.parametrize(("path", "source"), ALLOWED)
def test_what_the_architecture_allows_passes(path: str, source: str) -> None:
    assert [line for rule in RULES for line in rule(Module(path, source))] == []
