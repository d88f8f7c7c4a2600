"""The recipes of edge.md with real certbot, nginx and HAProxy, and a hot restart."""

import asyncio
import json
import os
import ssl
import sys
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import aiohttp
import pytest

from bench.launchers.ports import LOOPBACK
from bench.launchers.programs import Program
from bench.launchers.waiting import wait_until
from tests.clients.gateway_site import HOST, Site
from tests.clients.running import installed, on_path
from tests.support.pages import Shell, block_with, replaced

pytestmark = pytest.mark.clients

PAGE = "docs/guides/edge.md"


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with ExitStack() as stack:
        yield Site(tmp_path_factory.mktemp("recipes"), stack)


def start(site: Site, name: str, *command: str | Path, **settings: str) -> Program:
    program = Program(command, settings, site.folder / f"{name}.log")
    site.stack.callback(program.kill)
    return program


def test_nginx_with_a_plain_proxy_pass_or_the_recipe(
    site: Site, tmp_path: Path
) -> None:
    envoy, port = site.envoy("behind-nginx", "--route /=shop"), site.ports.take()
    kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    (tmp_path / "conf").write_text(f"""
        daemon off; master_process off; pid pid; events {{}}
        http {{
          access_log off; {" ".join(f"{kind}_temp_path {kind};" for kind in kinds)}
          server {{ listen {LOOPBACK}:{port};
                    location / {{ proxy_pass {envoy.url}; }}
                    location /recipe {{ proxy_pass {envoy.url};
                                        {block_with("nginx", "Host", PAGE)}
                    }} }}
        }}
    """)
    start(site, "nginx", on_path("nginx"), "-e", "stderr", "-p", tmp_path, "-c", "conf")
    site.wait_for(url := f"http://{LOOPBACK}:{port}")

    assert site.http.post(url, content=bytes(100_000)).json()["size"] == 100_000
    assert site.http.get(f"{url}?pause=0.1").text == "data: first\ndata: last\n"
    reply = site.http.get(f"{url}/recipe", headers={"Host": HOST})
    assert reply.json()["headers"]["host"] == HOST


@pytest.mark.parametrize("host", ["", HOST, "*.example.com"])
def test_haproxys_check_without_a_host(site: Site, tmp_path: Path, host: str) -> None:
    envoy = site.envoy(tmp_path.name, f"--route {host}/=shop --route other.test=late")
    (tmp_path / "conf").write_text(f"""
        listen edge
          bind {LOOPBACK}:{site.ports.take()}
          option httpchk
          option log-health-checks
          server gateway {envoy.url.removeprefix("http://")} check\n""")
    haproxy = start(
        site, f"haproxy-{len(host)}", on_path("haproxy"), "-f", tmp_path / "conf"
    )

    wait_until(lambda: "Layer7 check passed" in haproxy.output, "a passed check")


def test_certbot_renews_the_served_certificate(site: Site, tmp_path: Path) -> None:
    acme = f"{LOOPBACK}:{site.ports.take()}"
    config = {
        "listenAddress": acme,
        "certificate": "edge.pem",
        "privateKey": "edge.key",
    }
    (site.folder / "pebble.json").write_text(json.dumps({"pebble": config}))
    # It neither looks up nor calls the domain.
    start(
        site,
        "pebble",
        installed("pebble") / "pebble",
        "-config",
        "pebble.json",
        PEBBLE_VA_ALWAYS_VALID="1",
        PEBBLE_VA_NOSLEEP="1",
        PEBBLE_WFE_NONCEREJECT="0",
    )
    site.wait_for(f"https://{acme}/dir")
    certbot = f"""certbot() {{
      env -i PATH="$PATH" HOME=. PYTHONPATH={installed("certbot")} \
        REQUESTS_CA_BUNDLE={site.folder}/ca.pem {sys.executable} \
        {installed("certbot")}/bin/certbot "$@" --server https://{acme}/dir \
        --http-01-address {LOOPBACK} --http-01-port {site.ports.take()} \
        --config-dir etc --work-dir work --logs-dir logs \
        --non-interactive --agree-tos --register-unsafely-without-email
    }}\n"""
    shell, pem = Shell(tmp_path), tmp_path / "tls" / "shop.pem"
    ours = {"/etc/envoy": str(tmp_path), "-g envoy": f"-g {os.getgid()}"}
    shell.run(certbot + replaced(block_with("bash", "certbot", PAGE), ours))
    tls = f"--certificate {pem} {pem} --sds-file {tmp_path}/sds.json"
    envoy = site.envoy("renewed", f"--route /=shop {tls}")
    wait_until(lambda: "LIVE" in envoy.admin("/ready"), "a ready gateway")
    address = (LOOPBACK, int(envoy.url.rpartition(":")[2]))

    for number in (2, 3):
        shell.run(certbot + "certbot renew --force-renewal --no-random-sleep-on-renew")
        new = (tmp_path / f"etc/archive/{HOST}/cert{number}.pem").read_text()
        wait_until(
            lambda new=new: ssl.get_server_certificate(address) == new, "renewal"
        )


def test_hot_restart_fails_no_call(site: Site) -> None:
    port = site.ports.take()
    url, program = f"http://{LOOPBACK}:{port}", installed("envoy") / "envoy/_bin/envoy"
    # The id keeps it apart from any other Envoy on this machine.
    ours = {"900": "30", "envoy --": f"exec {program} --base-id {port} --"}
    recipe = replaced(block_with("bash", "--restart-epoch", PAGE), ours)
    memory = Path(f"/dev/shm/envoy_shared_memory_{port}0")
    site.stack.callback(memory.unlink, missing_ok=True)

    def envoy(epoch: str, more: str) -> Program:
        printed = site.command(f"--listen {port} --route /old=shop {more}").stdout
        (site.folder / "envoy.json").write_text(printed)
        return start(site, f"epoch-{epoch}", "bash", "-c", recipe, EPOCH=epoch)

    async def post(pause_s: float, idle_s: float, reconnects: bool) -> None:
        connector = aiohttp.TCPConnector(force_close=reconnects)
        async with aiohttp.ClientSession(url, connector=connector) as session:
            while old.process.poll() is None:
                async with session.post(f"/old?pause={pause_s}", data="x") as reply:
                    results[await reply.text()] += 1
                await asyncio.sleep(idle_s)

    async def restart() -> None:
        async with asyncio.timeout(120), asyncio.TaskGroup() as calls:
            # After 12 s, the old process must open a new internal connection.
            for kind in [
                (2, 0, False),
                (0.01, 0, False),
                (0.01, 0, True),
                (0.01, 12, False),
            ] * 2:
                calls.create_task(post(*kind))
            await asyncio.sleep(1)
            envoy("1", "--route /new=admin")

    old, results = envoy("0", ""), Counter[str]()
    site.wait_for(f"{url}/old")
    asyncio.run(restart())

    assert set(results) == {"data: first\ndata: last\n"}, results
    old.assert_succeeds()
    assert site.http.get(f"{url}/new").json()["name"] == "two"
