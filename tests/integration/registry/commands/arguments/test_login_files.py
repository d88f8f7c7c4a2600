"""--token-file and --ca-file take the place of their variables."""

import asyncio
import json
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from click.shell_completion import ShellComplete
from click.testing import CliRunner, Result

from bench.launchers.certificates import Authority
from bench.launchers.replica import TOP, environment
from registry.client.asking import plain_http
from registry.commands.root import root
from registry.http.access.certificates import Certificates
from tests.support.api.tls import files_of, serving
from tests.support.command_line import unused_url
from tests.support.fakes.canned_server import canned_server

ANSWERS = {
    "POST /breakers/shop/a/reset": (200, '{"state": "closed"}'),
    "PUT /machines/m/maintenance": (200, '{"name": "m", "instances": 1}'),
    "GET /cluster": (200, '{"members": [{"node_id": "a"}]}'),
    "GET /upgrade": (401, '{"code": "token_required"}'),
}


def run(line: str, **env: str) -> Result:
    return CliRunner().invoke(root, line, env=env, catch_exceptions=False)


@pytest.fixture
def url(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    """A replica, and the file `token` in the current folder."""
    monkeypatch.chdir(tmp_path)
    Path("token").write_text("srt_first\n")
    with canned_server(ANSWERS) as server:
        yield server.url


@pytest.fixture
def sent(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The token of each request. The file gets a new token after each request."""
    tokens, send = [], plain_http.request

    def record(url, *arguments, authorization, **options):
        tokens.append(authorization.header(url).get("Authorization", "")[7:])
        Path("token").write_text("srt_next")
        return send(url, *arguments, authorization=authorization, **options)

    monkeypatch.setattr(plain_http, "request", record)
    return tokens


@pytest.mark.parametrize(
    "line", ["breakers reset shop a {}", "breakers {} reset shop a", "policy shop {}"]
)
def test_the_option_comes_before_the_variables(
    url: str, sent: list[str], line: str
) -> None:
    env = {"SERVICE_REGISTRY_TOKEN": "srt_other", "SERVICE_REGISTRY_TOKEN_FILE": "gone"}
    run(line.format(f"--token-file token --url {url}"), **env)
    run(line.format(f"--url {url}"), **env)

    assert (sent[0], sent[-1]) == ("srt_first", "srt_other")


def test_a_replaced_file_is_read_again(url: str, sent: list[str]) -> None:
    run(f"member list --token-file token --url {unused_url()},{url}")

    assert sent == ["srt_first", "srt_next"]


def test_the_pipe_of_a_shell_serves_all_requests(url: str, sent: list[str]) -> None:
    reading, writing = os.pipe()
    os.write(writing, b"srt_piped")
    os.close(writing)
    run(f"member list --token-file /dev/fd/{reading} --url {unused_url()},{url}")
    os.close(reading)

    assert sent == ["srt_piped", "srt_piped"]


def test_completion_uses_the_token_on_the_line(url: str, sent: list[str]) -> None:
    words = ["member", "remove", "--url", url, "--token-file", "token"]
    found = ShellComplete(root, {}, "registry", "").get_completions(words, "")

    assert ([one.value for one in found], sent) == (["a"], ["srt_first"])


@pytest.mark.parametrize(
    ("option", "error"),
    [
        ("--token-file gone", "--token-file: gone cannot be read: No such file"),
        ("--token-file .", "--token-file: . cannot be read: Is a directory"),
        ("--token-file /dev/null", "--token-file: /dev/null is empty"),
        ("--token-file ''", "--token-file is empty; is a shell variable unset?"),
        ("--token-file srt_secret", "--token-file holds a token instead of a file"),
        ("--ca-file gone", "--ca-file: gone: No such file"),
        ("--ca-file token", "--ca-file: token: holds no CERTIFICATE"),
    ],
)
def test_an_unusable_file_is_a_wrong_setting(url: str, option: str, error: str) -> None:
    done = run(f"status --url {url} --output json {option}")

    assert done.exit_code == 2
    assert json.loads(done.stderr)["detail"].startswith(error)
    assert "secret" not in done.output


def test_a_missing_token_names_the_option(url: str) -> None:
    assert "or use --token-file" in run(f"upgrade status --url {url}").stderr


def test_a_suggested_command_has_the_same_options(url: str) -> None:
    options = f"--url {url} --token-file token"

    done = run(f"machine maintenance m {options}")

    assert f"`registry machine maintenance m --end {options}`" in done.stdout


@pytest.mark.slow
def test_a_program_does_not_inherit_the_option(url: str) -> None:
    line = f"-m registry run --name a --port 1 --url {url} --token-file token -- env"
    settings = {"SERVICE_REGISTRY_TOKEN": "srt_own", "SERVICE_REGISTRY_REGISTER": "0"}
    done = subprocess.run(
        [sys.executable, *line.split()],
        env=environment(settings) | {"PYTHONPATH": str(TOP)},
        capture_output=True,
        text=True,
        timeout=60,
    )

    assert "SERVICE_REGISTRY_TOKEN=srt_own" in done.stdout
    assert "SERVICE_REGISTRY_TOKEN_FILE" not in done.stdout


@pytest.mark.slow
async def test_the_ca_file_verifies_the_replicas(tmp_path: Path) -> None:
    ours, other = Authority(tmp_path), Authority(tmp_path, "other")
    certificates = Certificates(files_of(ours), are_clients_known_otherwise=True)

    async def errors(line: str, ca_file: object = "") -> str:
        line += f" --url https://localhost:{port}"
        env = {"SERVICE_REGISTRY_CA_FILE": str(ca_file)}
        return (await asyncio.to_thread(run, line, **env)).stderr

    async with serving(certificates) as port:
        right = await errors(f"status --ca-file {ours.ca_file}", other.ca_file)
        wrong = await errors(f"status --ca-file {other.ca_file}", ours.ca_file)
        without = await errors("status")

    assert "not trusted" not in right
    assert f"is not in {other.ca_file} (--ca-file)" in wrong
    assert "or use --ca-file" in without
