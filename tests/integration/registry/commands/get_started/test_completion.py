"""Completion: what a line gets, and that real shells insert it."""

import json
import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

import pytest

from bench.launchers.replica import environment
from tests.support.fakes.web_server import HANG_UP, web_server
from tests.support.machine.shells import shell

pytestmark = [pytest.mark.slow, pytest.mark.before_release]

REGISTRY = Path(sys.executable).with_name("registry")
BASH_BREAKS = " \t\n\"'><=;|&(:"
DRAINED = "shop"
# Completion gives up after a second, which a busy machine may need for less.
TRIES = 30


@contextmanager
def catalog(*services: str) -> Iterator[str]:
    """Serve the names of services, which have one instance each, like a replica.

    DRAINED is out of the list.
    """
    names = sorted(services)

    def answer(method: str, target: str, body: bytes) -> tuple[int, str]:
        path, query = urlsplit(target).path, parse_qs(urlsplit(target).query)
        if path == "/services":
            after, limit = query.get("after", [""])[0], int(query["limit"][0])
            listed = [name for name in names if name > after]
            page = [{"service_name": n, "instances": 1, "healthy": 1} for n in listed]
            more = {"next": listed[limit - 1]} if len(listed) > limit else {}
            return 200, json.dumps({"services": page[:limit], **more})
        if path == "/sd/prometheus":
            targets = [
                {
                    "targets": [f"10.0.0.{names.index(name)}:9000"],
                    "labels": {"__meta_registry_service_id": f"{name}-1"},
                }
                for name in query["service"]
                if query["status"] == ["all"] or name == DRAINED
            ]
            return 200, json.dumps(targets)
        if path == "/services/shop/traffic":
            versions = [{"version": version} for version in ("", "v1", "v2")]
            fields = {"service_name": "shop", "policy_etag": ""}
            return 200, json.dumps({"versions": versions, **fields})
        if path == "/machines":
            return 200, json.dumps({"machines": [{"name": "db-1"}, {"name": "web-1"}]})
        if path == "/cluster":
            return 200, json.dumps({"members": [{"node_id": "a"}, {"node_id": "b"}]})
        return 404, "{}"

    with web_server(answer) as url:
        yield url


def suggested(line: str, url: str, *, breaks: str = "") -> list[str]:
    """Return what the command answers for a line."""
    settings = {
        "SERVICE_REGISTRY_URL": url,
        "_REGISTRY_LINE": line,
        "_REGISTRY_BREAKS": breaks,
    }
    for _ in range(TRIES):
        done = subprocess.run(
            [REGISTRY], env=environment(settings), capture_output=True, text=True
        )
        assert done.returncode == 0
        if done.stdout:
            break
    return done.stdout.split("\n")[:-1]


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("registry stat", ["status"]),
        ("registry policy sh", ["shop", "shop-2"]),
        ("registry policy shop s", ["set", "show"]),
        ("registry policy edit sh", ["shop", "shop-2"]),
        ("registry breakers reset shop ", ["10.0.0.1:9000", "shop-1"]),
        ("registry breakers reset shop 10.0.0.1:9", ["10.0.0.1:9000"]),
        ("registry why orders-", ["orders-1"]),
        ("registry drain shop-2", ["shop-2-1"]),
        ("registry deregister 10.0.0.2", ["10.0.0.2:9000"]),
        ("registry undrain ", ["10.0.0.1:9000", "shop-1"]),
        ("registry canary o", ["orders"]),
        ("registry canary shop ", ["v1", "v2"]),
        ("registry machine show d", ["db-1"]),
        ("registry member remove ", ["a", "b"]),
        ("registry services --output=j", ["--output=json"]),
    ],
)
def test_a_line_gets_what_may_follow(line: str, expected: list[str]) -> None:
    with catalog("orders", "shop", "shop-2") as url:
        found = suggested(line, url)

    assert found == [f"plain\t{text}" for text in expected]


def test_bash_gets_only_what_follows_its_last_break() -> None:
    with catalog("orders", "shop") as url:
        line = "registry breakers reset shop 10.0.0.1:9"
        assert suggested(line, url, breaks=BASH_BREAKS) == ["plain\t9000"]
        option = "registry services --output=j"
        assert suggested(option, url, breaks=BASH_BREAKS) == ["plain\tjson"]


def test_url_on_the_line_counts() -> None:
    with catalog("orders") as other, catalog("shop") as url:
        assert suggested(f"registry why --url {url} ", other)[0] == "plain\tshop"


def test_many_services_give_a_bounded_list_with_their_true_common_beginning() -> None:
    names = [f"svc-{number:05}" for number in range(10_000)]
    with catalog("other", *names, "svd") as url:
        texts = [line.split("\t")[1] for line in suggested("registry policy s", url)]

    assert len(texts) < 110
    assert os.path.commonprefix(texts) == "sv"  # noqa: RUF071


def test_names_that_a_shell_could_run_are_not_suggested() -> None:
    with catalog("shop", "shop$(touch x)", "shop;ls", "shop`ls`", "shop *") as url:
        assert suggested("registry policy ", url) == ["plain\tshop"]


@pytest.mark.parametrize(
    "answer", [(401, '{"code": "token_required"}'), (200, "<html>"), HANG_UP]
)
def test_without_an_answer_there_is_nothing_and_no_message(answer: object) -> None:
    settings = {"_REGISTRY_LINE": "registry policy s"}
    with web_server(lambda *_: answer) as url:
        done = subprocess.run(
            [REGISTRY],
            env=environment({**settings, "SERVICE_REGISTRY_URL": url}),
            capture_output=True,
        )

    assert (done.returncode, done.stdout, done.stderr) == (0, b"", b"")


# The command on a machine that needs longer to load a module than a replica may take.
SLOW_MACHINE = """
import sys, time
from registry.cli import main

def delay(event, arguments):
    if event == "import" and arguments[0] == "registry.commands.arguments.known_names":
        time.sleep(1.1)

sys.addaudithook(delay)
main()
"""


def test_a_slow_machine_completes_options_all_the_same() -> None:
    environ = environment({"_REGISTRY_LINE": "registry drain --rea"})
    command = (sys.executable, "-c", SLOW_MACHINE)
    done = subprocess.run(command, env=environ, capture_output=True, text=True)

    assert done.stdout == "plain\t--reason\n"


def test_a_replica_that_hangs_gives_nothing() -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        url = f"http://127.0.0.1:{silent.getsockname()[1]}"
        settings = {"_REGISTRY_LINE": "registry why s", "SERVICE_REGISTRY_URL": url}
        done = subprocess.run(
            [REGISTRY], env=environment(settings), capture_output=True, timeout=60
        )

    assert (done.returncode, done.stdout, done.stderr) == (0, b"", b"")


SWITCH_ON = {
    "bash": 'eval "$({registry} completion bash)"',
    "zsh": 'eval "$({registry} completion zsh)"',
    "fish": "{registry} completion fish | source",
}


@pytest.mark.parametrize("name", SWITCH_ON)
@pytest.mark.parametrize("registry", ["registry", str(REGISTRY)])
def test_shells_complete_names_and_addresses(
    name: str, registry: str, tmp_path: Path
) -> None:
    with (
        catalog("orders", "shop") as url,
        shell(name, tmp_path, SERVICE_REGISTRY_URL=url) as terminal,
    ):
        # What it prints differs from what was typed.
        terminal.press(SWITCH_ON[name].format(registry=registry) + "; echo do''ne\n")
        terminal.read_until("done")
        terminal.press(f"{registry} breakers reset sh")
        terminal.press_until("\t", "reset shop ")
        terminal.press("10.0.0.1:")
        terminal.press_until("\t", "10.0.0.1:9000")
