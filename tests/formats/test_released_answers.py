"""Today's commands read the answers of each released replica, which takes reports."""

import json

import httpx
import msgspec
import pytest

from bench.launchers.cluster import process_cluster
from bench.launchers.http import metric
from bench.launchers.other_version import serve_command
from registry.client.calling.reporter import Tally
from tests.formats.asking import send
from tests.formats.data_directories import NO_CHECKS, unpack_disks
from tests.support.command_line import run
from tests.support.released_code import EACH_RELEASE, released_code

pytestmark = pytest.mark.e2e

# Each command, the first release that has its route, and a word that it must print.
COMMANDS = (
    ("status", "0.1.0", "leader"),
    ("doctor", "0.1.0", "replica"),
    ("member list", "0.1.0", "127.0.0.1"),
    ("upgrade status", "0.1.0", "schema"),
    ("services", "0.1.0", "shop"),
    ("services shop", "0.1.0", "shop-"),
    ("why shop", "0.1.0", "shop-"),
    ("history gone", "0.1.0", "deregistered"),
    ("route shop --key a", "0.1.0", "shop"),
    ("policy shop", "0.1.0", "shop"),
    ("breakers", "0.1.0", "shop"),
    ("machine list", "0.3.0", "resting.logged"),
    ("callers crashed-saved", "0.3.0", "crashed-saved"),
    ("sync list", "0.3.0", "pods-saved"),
    ("canary canary-running-saved", "0.4.0", "10%"),
    ("locks", "0.4.0", "team-held-logged"),
    ("keys list saved", "0.4.0", "raw"),
    ("services unlisted-saved --all", "0.5.0", "unlisted-saved-2"),
    ("dump", "0.5.0", "guarded-logged"),
    ("token list", "0.5.0", "rotated-saved"),
    ("audit", "0.5.0", "audited"),
    ("policy timed-saved", "0.6.0", "adaptive"),
    ("purge services timed-* --dry-run --force", "0.6.0", "timed-saved"),
)


def _takes_todays_reports(url):
    send(url, "POST /register", name="called", host="127.0.0.1", port=1, service_id="c")
    tally, reports = Tally(), []
    call = {"took_s": 1, "is_slow": False, "is_excused": True, "key": "ann"}
    for outcomes in ("hung", "given_up", "success given_up hung timeout"):
        for outcome in outcomes.split():
            tally.count("called", "c", outcome, 0, **call)
        reports += tally.take()
    body = msgspec.to_builtins({"reports": reports})
    answer = httpx.post(f"{url}/report", json=body, timeout=30, trust_env=False)

    assert answer.json()["accepted"] == len(reports) == 4
    assert "warning" not in f"{answer.headers}{answer.text}"
    for outcome in ("success", "timeout"):
        assert metric(url, f'registry_reported_calls_total{{outcome="{outcome}"}}') == 1


@pytest.mark.parametrize("release", EACH_RELEASE)
def test_commands_show_what_a_released_cluster_holds(
    release, tmp_path, tmp_path_factory
):
    command = serve_command(released_code(release, tmp_path_factory))
    unpack_disks(release, tmp_path)
    with process_cluster(tmp_path, settings=lambda _: NO_CHECKS, start=False) as three:
        for replica in three:
            replica.command = command
        three.start()
        urls = ",".join(three.urls)
        send(three.urls[0], "PUT /services/audited/policy", failover=["shop"])
        _takes_todays_reports(three.urls[0])

        for line, first_release, word in COMMANDS:
            if release >= first_release:
                done = run(urls, *line.split())

                assert isinstance(done.exception, SystemExit | None), line
                assert done.exit_code in (0, 1), (line, done.output)
                assert word in done.stdout, (line, done.output)

        printed = run(urls, "history", "gone", "--output", "json").stdout
        sent = send(three.urls[0], "GET /services/gone/history")
        assert json.loads(printed) == json.loads(sent.body)
