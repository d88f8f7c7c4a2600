"""Login by ServiceAccount: a real API server, and replicas with TLS."""

import signal
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import jwt
import pytest

from bench.launchers.api_server import ISSUER, ApiServer, api_server
from bench.launchers.certificates import Authority
from bench.launchers.cluster import ProcessCluster, process_cluster
from bench.launchers.http import ask
from bench.launchers.ports import LOOPBACK
from bench.launchers.waiting import wait_until
from registry.client import Registry
from registry.http.access.accounts import AUDIENCE
from tests.clients.running import installed
from tests.clients.site import Site
from tests.support.api.tokens import bearer
from tests.support.processes.duties import try_register

pytestmark = pytest.mark.clients

ENTRY = """
[[token]]
name = "services"
service_account = "shop/*"
register = ["{name}"]
discover = ["*"]
"""
# Runs `registry` with another folder in place of /var/run/secrets/….
IN_POD = """
import functools, pathlib, runpy, sys
from registry.support.kubernetes.pod import Pod
folder = pathlib.Path(sys.argv.pop(1))
Pod.__init__ = functools.partialmethod(Pod.__init__, folder=folder)
runpy.run_module("registry", run_name="__main__")
"""
SHORT_LIFE_S = 10


@pytest.fixture(scope="module")
def api(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ApiServer]:
    installed("conda")
    with api_server(tmp_path_factory.mktemp("api")) as server:
        yield server


@contextmanager
def replicas(
    api: ApiServer, folder: Path, *, size: int = 1, issuer: str = ""
) -> Iterator[ProcessCluster]:
    """Without a table ``issuer`` they run as in pods."""
    tls = Authority(folder).issue("replica", dns=("localhost",))
    (folder / "values.toml").write_text(ENTRY + issuer)
    settings = {
        "SERVICE_REGISTRY_TOKENS_FILE": str(folder),
        "SERVICE_REGISTRY_TLS_CERT_FILE": str(tls.cert_file),
        "SERVICE_REGISTRY_TLS_KEY_FILE": str(tls.key_file),
    }
    with (
        process_cluster(folder, size=size, start=False) as cluster,
        pytest.MonkeyPatch.context() as patch,
    ):
        patch.setenv("SSL_CERT_FILE", str(tls.ca_file))
        for replica in cluster:
            replica.url = f"https://localhost:{replica.url.rpartition(':')[2]}"
            replica.headers = {"Authorization": api.token("shop/test", AUDIENCE)}
            replica.settings |= settings
            if not issuer:
                own = str(api.pod("registry/replica").folder)
                replica.command = (sys.executable, "-c", IN_POD, own, "serve")
                replica.settings |= api.environ
        cluster.start()
        yield cluster


def test_pod_registers_only_its_own_name_even_without_the_api_server(
    api: ApiServer, site: Site
) -> None:
    web, cart = (api.token(f"shop/{name}", AUDIENCE) for name in ("web", "cart"))
    refused = {
        "claim aud": api.token("shop/web"),
        "claim sub": api.token("other/web", AUDIENCE),
    }
    with replicas(api, site.folder, size=3) as cluster:
        for replica in cluster:
            assert (
                try_register(replica.url, "web", LOOPBACK, headers=bearer(web)).status
                == 200
            )
        assert (
            try_register(replica.url, "cart", LOOPBACK, headers=bearer(web)).status
            == 403
        )
        for claim, token in refused.items():
            reply = try_register(replica.url, "web", LOOPBACK, headers=bearer(token))
            assert (reply.status, claim in str(reply["detail"])) == (401, True)
        wait_until(lambda: "other/web" in replica.log.read_text(), "the audit log")
        assert "shop/web" in {line["who"] for line in replica.logged("Audit")}

        # The replica starts again, and nothing listens at the API server's address.
        replica.kill()
        replica.settings["KUBERNETES_SERVICE_PORT"] = str(site.ports.take())
        replica.start()
        cluster.wait_ready()
        assert (
            try_register(replica.url, "cart", LOOPBACK, 81, headers=bearer(cart)).status
            == 200
        )
        wait_until(
            lambda: b"issuer_keys_stale" in ask(replica.url, "/health").body,
            "the complaint",
        )
        scrape = ask(replica.url, "/metrics", headers=replica.headers).body
        assert b'registry_issuer_keys{issuer="kubernetes"} 1' in scrape
        assert "eyJ" not in replica.log.read_text()


def test_clients_go_on_with_a_renewed_token(
    api: ApiServer, site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    outside = f"""
        [[issuer]]
        url = "{ISSUER}"
        keys_url = "{api.url}/openid/v1/jwks"
        ca_file = "{api.ca_file}"
        token_file = "{api.pod("registry/outside").folder}/token"
    """
    renewed, file = api.token("shop/web", AUDIENCE), site.folder / "pod.token"
    with replicas(api, site.folder, issuer=outside) as (replica,), ExitStack() as stack:
        # The API server makes no token for less than ten minutes.
        parts = jwt.decode_complete(renewed, options={"verify_signature": False})
        claims = parts["payload"] | {"exp": int(time.time()) + SHORT_LIFE_S}
        first = jwt.encode(
            claims, jwt.Key.load(api.signing_key, "RS256"), headers=parts["header"]
        )
        file.write_text(first)
        settings = {
            "SERVICE_REGISTRY_URL": replica.url,
            "SERVICE_REGISTRY_TOKEN_FILE": str(file),
            "SERVICE_REGISTRY_CA_FILE": str(site.folder / "ca.pem"),
        }
        for name, value in settings.items():
            monkeypatch.setenv(name, value)
        view = stack.enter_context(Registry()).watch("web")
        registry, port = (sys.executable, "-m", "registry"), site.shop().port
        options = f"--name web --host 127.0.0.1 --port {port} --drain 0 -- sleep 60"
        run = site.run(*registry, "run", *options.split(), **settings)
        watch = site.run(*registry, "watch", "web", **settings)
        wait_until(lambda: f":{port}" in watch.output, "the instance", deadline_s=20)
        file.write_text(renewed)

        old = {"Authorization": first}
        wait_until(
            lambda: ask(replica.url, "/services/web", headers=old).status == 401,
            "the expiry",
        )
        assert (
            try_register(
                replica.url, "web", LOOPBACK, 82, headers=bearer(renewed)
            ).status
            == 200
        )
        wait_until(lambda: "127.0.0.1:82" in watch.output, "the second instance")
        wait_until(lambda: len(view.instances) == 2, "the event")
        run.assert_running()
        run.process.send_signal(signal.SIGTERM)
        run.process.wait(30)
        listed = ask(replica.url, "/services/web", headers=replica.headers)
        assert f'"port":{port}'.encode() not in listed.body
        results = [line["result"] for line in replica.logged("Audit")]
        assert results.count("unknown_token") == 1  # The request of this test.
