"""All readers get the same scheme and protocol, whichever API has registered."""

import msgspec
import pytest

from registry.client import Instance
from registry.commands.diagnose.why import answer_lines
from registry.state.catalog import limits
from registry.wire.explanations import Why
from tests.integration.registry.sync.datacenter.sites import copies, datacenters
from tests.support.api.eureka import instance_body
from tests.support.api.use_cases import KINDS

pytestmark = pytest.mark.slow

HOST = "10.0.0.1"
URL = f"https://{HOST}:8080/up"
GRPC = {"kind": "grpc"}


def native(**fields):
    own = {"name": "shop", "host": HOST, "port": 8080, "initial_status": "healthy"}
    return "POST", "/register", own | fields


def eureka(secure_port, **fields):
    secure = {"$": secure_port, "@enabled": "true"}
    return "POST", "/eureka/apps/SHOP", instance_body(securePort=secure, **fields)


def consul(*checks):
    passing = [one | {"Interval": "9s", "Status": "passing"} for one in checks]
    body = {"Name": "shop", "Address": HOST, "Port": 8080, "Checks": passing}
    return "PUT", "/v1/agent/service/register", body


async def send(api, request):
    method, path, body = request
    assert (await api.request(method, path, body=body)).status < 300


@pytest.mark.parametrize(
    ("sent", "scheme", "protocol"),
    [
        (eureka(8080), "https", "http"),
        (eureka(8443, port={"$": 80, "@enabled": "false"}), "https", "http"),
        (eureka(8443), "http", "http"),
        (eureka(8080, metadata={"secure": "false"}), "http", "http"),
        (native(health_endpoint=URL), "https", "http"),
        (native(check={"path": URL}), "https", "http"),
        (native(port=443, check={"path": f"http://{HOST}:443/"}), "http", "http"),
        (native(check=GRPC), "http", "http+grpc"),
        (native(check=GRPC | {"port": 9}), "http", "http"),
        (native(check=GRPC, tags=["grpc"]), "http", "http2"),
        (native(check=GRPC, metadata={"protocol": "http"}), "http", "http"),
        (consul({"HTTP": URL}), "https", "http"),
        (consul({"HTTP": URL}, {"HTTP": f"http://{HOST}:8080/"}), "http", "http"),
        (consul({"HTTP": f"https://{HOST}:9/"}, {"GRPC": f"{HOST}:9"}), "http", "http"),
        (consul({"HTTP": "https://10.0.0.2:8080/"}), "http", "http"),
        (consul({"GRPC": f"{HOST}:8080", "GRPCUseTLS": True}), "https", "http+grpc"),
    ],
)
async def test_lists_picks_why_and_links_agree(sent, scheme, protocol, monkeypatch):
    monkeypatch.setitem(KINDS, "grpc", value=True)
    async with datacenters() as (sites, east, west):
        await send(west, sent)
        await sites.link(east, "west", west).round()

        for api, name in ((west, "shop"), (east, "shop@west")):
            (listed,) = (await api.get(f"/services/{name}")).json["instances"]
            picked = (await api.get(f"/route/{name}")).json["instance"]
            for fields in (listed, picked):
                assert msgspec.convert(fields, Instance).scheme == scheme
            why = msgspec.convert((await api.get(f"/why?q={name}")).json, Why)
            (found,) = why.instances
            assert (found.scheme, found.app_protocol) == (scheme, protocol)
            assert "called by" not in "".join(answer_lines(why))  # In a pipe.
            with monkeypatch.context() as patch:
                patch.setattr("sys.stdout.isatty", lambda: True)
                text = "\n".join(answer_lines(why))
            assert ("called by https" in text) == (scheme == "https")
            assert ("HTTP/2" in text) == (protocol != "http")


def test_implied_scheme_changes_neither_equality_nor_copies():
    fields = {"service_id": "a", "host": HOST, "port": 443}
    listed = msgspec.convert(fields | {"scheme": "https"}, Instance)

    assert listed == Instance(**fields)
    assert msgspec.structs.replace(listed, port=80).scheme == "http"


async def test_springs_load_balancers_learn_of_https():
    async with datacenters() as (_, east, _):
        await send(east, native(health_endpoint=URL))

        (entry,) = (await east.get("/v1/health/service/shop")).json
        assert entry["Service"]["Meta"] == {"secure": "true"}
        reply = await east.get("/eureka/apps/SHOP")
        assert b'<securePort enabled="true">8080<' in reply.body


async def test_instance_with_full_metadata_still_crosses_a_link():
    full = {f"k{n}": n for n in range(limits.MAX_METADATA_KEYS)}
    async with datacenters() as (sites, east, west):
        await send(west, native(health_endpoint=URL, metadata=full))
        await sites.link(east, "west", west).round()

        assert len(copies(east)) == 1
