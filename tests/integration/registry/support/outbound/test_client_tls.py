"""All clients accept the same certificates; rights need a chain to a root."""

import asyncio
import ssl
import threading
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from http.client import HTTPSConnection
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from click.testing import CliRunner

from bench.launchers.certificates import Authority
from bench.launchers.ports import LOOPBACK
from bench.launchers.waiting import MAX_WAIT_S
from cluster.transport import tls as raft_tls
from cluster.transport.settings import Tls
from registry.client import Registry, RegistryError
from registry.client.authorities import CA_SETTING
from registry.commands.root import root
from registry.health.probes import prober
from registry.http.access.accounts import Issuer
from registry.http.access.certificates import Certificates, TlsFiles
from registry.node.issuer_fetch import fetch
from registry.support.kubernetes.api import ApiFailed
from registry.support.kubernetes.pod import Pod
from registry.support.kubernetes.secrets import Secrets
from registry.support.outbound import client_tls
from registry.sync.docker.engine import Address
from registry.sync.kubernetes.api import Api, ApiError
from registry.telemetry.sinks.odata import ODataSink
from registry.telemetry.sinks.sink import Destination, SinkError
from tests.support.strict_tls import strict_by_default


class Refusing(BaseHTTPRequestHandler):
    server: Site

    def do_GET(self) -> None:
        self.server.requests += 1
        self.send_error(403)

    def log_message(self, *_: object) -> None:
        pass


class Site(HTTPServer):
    """An https server. A client whose request arrives has accepted its certificate."""

    def __init__(self, files: Tls) -> None:
        super().__init__((LOOPBACK, 0), Refusing)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(files.cert_file, files.key_file)
        self.socket = context.wrap_socket(self.socket, server_side=True)
        self.url = f"https://localhost:{self.server_port}"
        self.ca_file, self.folder = str(files.ca_file), files.ca_file.parent
        self.requests = 0


@pytest.fixture(params=["intermediate", "old root on Python 3.13"])
def site(
    request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Site]:
    if request.param == "intermediate":
        authority = Authority(tmp_path, parent=Authority(tmp_path, "root"))
    else:
        authority = Authority(tmp_path, is_old=True)
        strict_by_default(monkeypatch)
    (tmp_path / "ca.crt").symlink_to(authority.ca_file)
    for name in ("token", "namespace"):
        (tmp_path / name).write_text("a")
    with Site(authority.issue("site", dns=("localhost",))) as site:
        thread = threading.Thread(target=site.serve_forever, args=(0.01,))
        thread.start()
        yield site
        site.shutdown()
        thread.join()


def library(site: Site) -> None:
    with Registry(site.url, timeout_s=MAX_WAIT_S) as registry, suppress(RegistryError):
        registry.services()


def command_line(site: Site) -> None:
    CliRunner().invoke(root, ["services", "--url", site.url])


def import_source(site: Site) -> None:
    # Only the source can reach the site: the other side does not speak TLS.
    other_side = f"http://{LOOPBACK}:{site.server_port}"
    CliRunner().invoke(root, ["import", site.url, "--url", other_side])


def kubernetes_sync(site: Site) -> None:
    async def ask() -> None:
        api = Api(site.url)
        with suppress(ApiError):
            await api.write("GET", "/")
        await api.close()

    asyncio.run(ask())


def login_keys(site: Site) -> None:
    with suppress(ValueError):
        asyncio.run(fetch(Issuer(), Pod(site.url, site.folder)))


def issuer_keys(site: Site) -> None:
    with suppress(ValueError):
        asyncio.run(fetch(Issuer(url=site.url), None))


def chart_set_up(site: Site) -> None:
    with suppress(ApiFailed):
        Secrets(Pod(site.url, site.folder), {}, retry_for_s=0).read("a")


def log_sink(site: Site) -> None:
    sink = ODataSink(Destination(f"{site.url}/logs/Entries", tls_ca_file=site.ca_file))
    with closing(sink), suppress(SinkError):
        sink.check()


def probe(site: Site) -> None:
    get(site, prober.tls_context(verify=True, ca_file=site.ca_file))


def docker_sync(site: Site) -> None:
    settings = {"DOCKER_TLS_VERIFY": "1", "DOCKER_CERT_PATH": str(site.folder)}
    host = f"tcp://{urlsplit(site.url).netloc}"
    get(site, Address.of({"DOCKER_HOST": host, **settings}).tls)


def get(site: Site, context: ssl.SSLContext | None) -> None:
    with closing(HTTPSConnection("localhost", site.server_port, context=context)) as to:
        to.request("GET", "/")
        to.getresponse().close()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("client", "setting"),
    [
        (library, CA_SETTING),
        (library, "SSL_CERT_FILE"),
        (command_line, CA_SETTING),
        (command_line, "SSL_CERT_FILE"),
        (import_source, "SSL_CERT_FILE"),
        (kubernetes_sync, "SSL_CERT_FILE"),
        (issuer_keys, "SSL_CERT_FILE"),
        (login_keys, ""),
        (chart_set_up, ""),
        (log_sink, ""),
        (probe, ""),
        (docker_sync, ""),
    ],
)
def test_client_accepts_the_authority(
    site: Site,
    monkeypatch: pytest.MonkeyPatch,
    client: Callable[[Site], None],
    setting: str,
) -> None:
    if setting:
        monkeypatch.setenv(setting, site.ca_file)

    client(site)

    assert site.requests > 0


def test_trust_in_an_intermediate_does_not_extend_to_its_root(tmp_path: Path) -> None:
    top = Authority(tmp_path, "root")
    ours, other = (Authority(tmp_path, name, parent=top) for name in ("ours", "other"))
    files = with_chain(other.issue("site", dns=("localhost",)), other, top)
    serving = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    serving.load_cert_chain(files.cert_file, files.key_file)

    shake_hands(serving, client_tls.verifying(top.ca_file))
    with pytest.raises(ssl.SSLCertVerificationError):
        shake_hands(serving, client_tls.verifying(ours.ca_file))


def test_intermediate_without_its_root_makes_no_member(tmp_path: Path) -> None:
    top = Authority(tmp_path, "root")
    stray = Authority(tmp_path, "stray", parent=Authority(tmp_path, "foreign"))
    with top.ca_file.open("ab") as bundle:
        bundle.write(stray.ca_file.read_bytes())
    member, outsider = top.issue("a", dns=("a",)), stray.issue("b", dns=("b",))
    outsider = Tls(outsider.cert_file, outsider.key_file, top.ca_file)
    accepting = raft_tls.server_context(member, "a")
    dialling = raft_tls.client_context(member, "a")

    assert not raft_tls.flaw_of(accepting, dialling)
    assert raft_tls.flaw_of(accepting, raft_tls.client_context(outsider, "b"))
    assert raft_tls.flaw_of(raft_tls.server_context(outsider, "b"), dialling)


def test_intermediate_without_its_root_admits_no_client(tmp_path: Path) -> None:
    top = Authority(tmp_path, "root")
    middle = Authority(tmp_path, "middle", parent=top)
    own = top.issue("site", dns=("localhost",))
    caller = with_chain(middle.issue("ops", dns=("ops",)), middle)
    client = client_tls.verifying(top.ca_file)
    client.load_cert_chain(caller.cert_file, caller.key_file)

    def trusting(authority: Authority) -> ssl.SSLContext:
        files = TlsFiles(str(own.cert_file), str(own.key_file), str(authority.ca_file))
        return Certificates(files, are_clients_known_otherwise=False).context

    shake_hands(trusting(top), client)
    with pytest.raises(ssl.SSLCertVerificationError):
        shake_hands(trusting(middle), client)


def with_chain(files: Tls, *authorities: Authority) -> Tls:
    with files.cert_file.open("ab") as file:
        file.writelines(authority.ca_file.read_bytes() for authority in authorities)
    return files


def shake_hands(serving: ssl.SSLContext, calling: ssl.SSLContext) -> None:
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    server = serving.wrap_bio(to_server, to_client, server_side=True)
    client = calling.wrap_bio(to_client, to_server, server_hostname="localhost")
    for side in (client, server) * 2:
        with suppress(ssl.SSLWantReadError):
            side.do_handshake()
