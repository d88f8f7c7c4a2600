"""The command itself: which source it takes, where secrets go, and how it ends."""

import json
import signal
import ssl
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from bench.launchers.certificates import Authority
from registry.commands.connect.importing import parse_source
from tests.integration.registry.sync.importing.consul_source import (
    real_consul,
    register,
)
from tests.integration.registry.sync.importing.eureka_source import netflix
from tests.integration.registry.sync.importing.rig import registrations, rig_of, run
from tests.support.api.consul import running_consul
from tests.support.api.eureka import running_eureka
from tests.support.api.tls import files_of
from tests.support.api.tokens import TOKENS, gate_of
from tests.support.command_line import unused_url
from tests.support.processes.signals import heard
from tests.support.programs import program
from tests.support.until import until

OURS, THEIRS = TOKENS["ops"][0], "their-secret"
CONSUL = real_consul(("one", "10.0.0.1", {})) | {
    "GET /v1/status/leader": (200, '"10.0.0.2:8300"')
}


@dataclass
class Source:
    url: str = ""
    # All values of the headers that can have a secret.
    secrets: set[str] = field(default_factory=set)


@asynccontextmanager
async def source_of(
    answers: dict[str, tuple[int, str]],
    tls: ssl.SSLContext | None = None,
    headers: dict[str, str] | None = None,
) -> AsyncIterator[Source]:
    source = Source()

    async def answer(request: web.Request) -> web.Response:
        for header in ("Authorization", "X-Consul-Token"):
            source.secrets.update(request.headers.getall(header, ()))
        status, text = answers.get(f"{request.method} {request.path}", (404, ""))
        return web.Response(status=status, text=text, headers=headers)

    app = web.Application()
    app.router.add_route("*", "/{path:.*}", answer)
    server = TestServer(app)
    await server.start_server(ssl=tls)
    source.url = str(server.make_url("")).rstrip("/")
    try:
        yield source
    finally:
        await server.close()


@pytest.mark.parametrize(
    ("text", "kind", "base", "login"),
    [
        ("old:8100", "", "http://old:8100", ""),
        ("http://eureka", "", "http://eureka", ""),
        ("eureka:8761/eureka", "eureka", "http://eureka:8761", ""),
        ("https://me:p@s%2Fs@h/x/eureka/v2/", "eureka", "https://h/x", "me:p@s/s"),
        ("http://h/eureka/apps", "eureka", "http://h", ""),
        ("http://a:b,c@h/eureka/, http://d:e@i/eureka/", "eureka", "http://h", "a:b,c"),
        ("http://[::1]:8500/v1/", "consul", "http://[::1]:8500", ""),
    ],
)
def test_url_may_tell_the_kind(text: str, kind: str, base: str, login: str) -> None:
    source = parse_source(text, "")

    assert (source.kind, source.root, source.login) == (kind, base, login)


async def test_consul_is_recognised_and_gets_only_its_own_token(tmp_path: Path) -> None:
    file = tmp_path / "token"
    file.write_text(f"{THEIRS}\n")
    async with source_of(CONSUL) as there, running_consul(gate=gate_of("ops")) as here:
        result = await run(
            *(here.url, there.url, "--output", "json"),
            SERVICE_REGISTRY_TOKEN=OURS,
            CONSUL_HTTP_TOKEN_FILE=str(file),
        )

    assert result.exit_code == 0, result.output
    # The replica in this process logs to the same stdout.
    reported = result.stdout.splitlines()[-1]
    assert json.loads(reported)["copied"][0]["service_id"] == "web"
    assert "a copy is listed for at most 300 s more" in result.stderr
    assert there.secrets == {THEIRS}


async def test_eureka_is_recognised_and_gets_only_its_own_login() -> None:
    gate = gate_of("ops")
    async with source_of(netflix({})) as there, running_eureka(gate=gate) as here:
        url = there.url.replace("//", "//me:pw@")
        result = await run(
            here.url, url, SERVICE_REGISTRY_TOKEN=OURS, CONSUL_HTTP_TOKEN=THEIRS
        )

    assert result.exit_code == 0, result.output
    assert "SHOP 10.0.0.1:8080 (shop-1) copied" in result.stdout
    assert there.secrets == {"Basic bWU6cHc="}


async def test_first_server_of_a_default_zone_is_asked() -> None:
    async with source_of(netflix({})) as there, running_eureka() as here:
        result = await run(here.url, f"{there.url}/eureka/,{unused_url()}/eureka/")

    assert result.exit_code == 0, result.output
    assert f"only {there.url.removeprefix('http://')} is asked" in result.stderr


@pytest.mark.parametrize("page", ["dc2/services", "#/dc1/services", "dc1/nodes/a?x=1"])
async def test_page_of_consuls_dashboard_is_explained(page: str) -> None:
    result = await run(unused_url(), f"{unused_url()}/ui/{page}")

    assert (result.exit_code, "Consul's dashboard" in result.output) == (2, True)


@pytest.mark.parametrize(
    ("login", "words"),
    [("", "into the URL, as in defaultZone"), ("me:pw@", "the password in the URL")],
)
async def test_refused_login_is_explained(login: str, words: str) -> None:
    answers = {f"GET /eureka{end}": (401, "") for end in ("/apps/", "/v2/apps/delta")}
    answers["GET /eureka/apps/delta"] = (401, "")
    challenge = {"WWW-Authenticate": 'Basic realm="Realm"'}
    async with source_of(answers, None, challenge) as there, running_eureka() as here:
        result = await run(here.url, there.url.replace("//", f"//{login}"))

    assert result.exit_code == 1
    assert result.stderr.rstrip().endswith(words), result.output


async def test_consul_that_hides_everything_is_no_success() -> None:
    answers = CONSUL | {"GET /v1/catalog/services": (200, "{}")}
    async with source_of(answers) as there, running_consul() as here:
        result = await run(here.url, there.url)

    assert result.exit_code == 1
    assert "CONSUL_HTTP_TOKEN must have a token" in result.stderr


@pytest.mark.parametrize(
    ("login", "options"), [("", ()), ("me:pw@", ()), ("", ("--follow", "--both-ways"))]
)
@pytest.mark.slow
async def test_silent_source_is_not_called_the_earlier_registry(
    login: str, options: tuple[str, ...], monkeypatch: pytest.MonkeyPatch
) -> None:
    for module in ("connecting", "earlier"):
        monkeypatch.setattr(f"registry.sync.importing.{module}.FIRST_ANSWER_S", 0.3)
    async with running_consul() as here:
        result = await run(here.url, unused_url().replace("//", f"//{login}"), *options)

    assert (result.exit_code, "Error: the source: " in result.stderr) == (3, True)


async def test_bare_url_of_a_registry_like_ours_is_an_earlier_registry() -> None:
    async with rig_of("consul") as rig:
        await register(rig.there, Check=None)
        result = await run(
            rig.here.url, rig.there.url, "--health-endpoint", "", "--output", "json"
        )
        copy = rig.here.cases.machine.catalog.registration("web")

    assert "moved" not in json.loads(result.stdout)
    assert copy is not None
    assert copy.metadata == {}


@pytest.mark.parametrize("kind", ["consul", "eureka"])
async def test_cluster_is_not_imported_into_itself(kind: str) -> None:
    # The two have one cluster id, like two replicas.
    gate = gate_of("ops")
    async with running_consul(gate=gate) as one, running_consul(gate=gate) as other:
        url = other.url.replace("//", f"//any:{OURS}@" if kind == "eureka" else "//")
        result = await run(
            *(one.url, url, "--from", kind),
            SERVICE_REGISTRY_TOKEN=OURS,
            CONSUL_HTTP_TOKEN=OURS,
        )

    assert result.exit_code == 2
    assert "both are the same registry" in result.output


@pytest.mark.parametrize(
    ("answer", "code", "words"),
    [
        ((403, f"no token {THEIRS}"), 1, "no token ***; its token belongs into"),
        ((200, "<html>Log in</html>"), 1, "does not answer as Consul does"),
        ((500, "No cluster leader"), 3, "answered 500: No cluster leader"),
    ],
)
async def test_source_that_cannot_be_read_ends_the_command_with_the_cause(
    answer: tuple[int, str], code: int, words: str
) -> None:
    answers = {"GET /v1/catalog/services": answer}
    async with source_of(answers) as there, running_consul() as here:
        result = await run(here.url, f"{there.url}/v1", CONSUL_HTTP_TOKEN=THEIRS)

    assert (result.exit_code, words in result.output) == (code, True), result.output


async def test_what_is_not_copied_makes_the_exit_code() -> None:
    answers = netflix({"hostName": "no host", "ipAddr": "no host"})
    async with source_of(answers) as there, running_eureka() as here:
        result = await run(here.url, f"{there.url}/eureka/")

    assert result.exit_code == 1
    assert "NOT COPIED" in result.stdout


@pytest.mark.parametrize(
    ("login", "arguments", "words"),
    [
        ("", "--from consul --both-ways", "needs --follow"),
        ("", "--from earlier --both-ways --follow", "is for Eureka and Consul"),
        ("", "--ca-file /no/such.pem", "No such file"),
        (f"me:{THEIRS}@", "--from consul", "CONSUL_HTTP_TOKEN"),
        (f"me:{THEIRS}@", "--from earlier", "EARLIER_URL"),
        (f"me:a/{THEIRS}@", "--from eureka", "%2F"),
    ],
)
async def test_wrong_usage_is_explained(login: str, arguments: str, words: str) -> None:
    source = unused_url().replace("//", f"//{login}")
    result = await run(unused_url(), source, *arguments.split())

    assert (result.exit_code, words in result.output) == (2, True), result.output
    assert THEIRS not in result.output


async def test_source_with_a_private_authority(tmp_path: Path) -> None:
    files = files_of(Authority(tmp_path))
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(files.cert_file, files.key_file)
    async with source_of(CONSUL, tls) as there, running_consul() as here:
        url = there.url.replace("127.0.0.1", "localhost")
        untrusted = await run(here.url, url, "--from", "consul")
        trusted = await run(here.url, url, "--ca-file", str(tmp_path / "ca.pem"))

    assert "certificate is not trusted" in untrusted.output
    assert (untrusted.exit_code, trusted.exit_code) == (3, 0), trusted.output


@pytest.mark.slow
async def test_sigterm_removes_our_instances_at_the_source() -> None:
    async with rig_of("consul") as rig:
        await register(rig.here)
        command = (sys.executable, "-m", "registry", "import", f"{rig.there.url}/v1")
        with heard():
            async with program(
                *command, "--url", rig.here.url, "--follow", "--both-ways"
            ) as process:
                await until(lambda: registrations(rig.there) == 1)
                process.send_signal(signal.SIGTERM)
                assert await process.wait() == 0

        assert (registrations(rig.there), registrations(rig.here)) == (0, 1)
