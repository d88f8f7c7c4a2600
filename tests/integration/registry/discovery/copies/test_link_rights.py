"""Which tokens write the copies of another datacenter, and which read them."""

import pytest
from click.testing import CliRunner
from structlog.testing import capture_logs

from registry.commands.root import root
from registry.http.access import token_file
from tests.support.api.harness import running
from tests.support.api.key_tokens import entry, gate_with
from tests.support.api.links import Link
from tests.support.api.tokens import bearer

pytestmark = pytest.mark.usefixtures("token_kind")

FILE = (
    entry("west", link=["west", "eu-*"])
    + entry("all", register=["*"], discover=["*"])
    + entry("caller", discover=["shop"])
    + entry("other", discover=["cart"])
)
WEST, ALL, CALLER, OTHER = map(bearer, ("west", "all", "caller", "other"))
REPORT = {"kind": "datacenter", "holder": "test", "ttl_seconds": 600}


async def test_only_the_right_link_writes_a_datacenter():
    async with running(gate=gate_with(FILE)) as api:
        with capture_logs() as lines:
            west = await Link(api, headers=WEST).report()
            copy = await west.put("10.1.0.1")
        (audit,) = (line for line in lines if line["event"] == "Audit")
        assert (audit["who"], audit["of_sync"]) == ("west", "@west")
        await Link(api, "eu-1", headers=WEST).report()
        assert (await api.get("/access", WEST)).json["link"] == ["west", "eu-*"]
        for method, rest in (
            ("PUT", ""),
            ("DELETE", ""),
            ("GET", "/copies"),
            ("POST", "/copies"),
            ("POST", "/preview"),
            ("GET", "/names"),
            ("POST", "/names"),
        ):
            body = None if method == "GET" else REPORT
            answer = await api.request(
                method, f"/syncs/@west{rest}", body=body, headers=ALL
            )
            assert answer.json["detail"].startswith(
                "the client 'all' may not do this for the link to west: it needs"
                ' link = ["west"] in the '
            )
        for path in ("/syncs/@north", "/syncs/pods"):
            answer = await api.request("PUT", path, body=REPORT, headers=WEST)
            assert answer.code == "not_permitted"
        assert (await api.register(headers=WEST)).code == "not_permitted"

        pods = REPORT | {"kind": "files"}
        sync = await api.request("PUT", "/syncs/pods", body=pods, headers=ALL)
        body = {"term": sync.json["term"], "step": 1, "remove": [copy]}
        await api.request("POST", "/syncs/pods/copies", body=body, headers=ALL)
        assert (await api.get("/services/shop@west", ALL)).json["instances"]


async def test_reading_a_remote_service_needs_discover_for_its_name():
    async with running(gate=gate_with(FILE)) as api:
        copy = await (await Link(api, headers=WEST).report()).put("10.1.0.1")
        for path in (
            "/services/shop@west",
            "/services/shop@west/routing",
            "/services/shop@west/history",
            "/sd/prometheus?service=shop@west",
            "/history?service=shop@west,shop",
            "/why?q=shop@north",
        ):
            assert (await api.get(path, CALLER)).status == 200, path
            detail = (await api.get(path, OTHER)).json["detail"]
            assert 'discover = ["cart", "shop"]' in detail, path
        assert (await api.get(f"/instances/{copy}", CALLER)).status == 200
        for path, client in (
            (f"/instances/{copy}", OTHER),
            ("/events?service=shop@west", OTHER),
            ("/events?datacenter=west", CALLER),
            ("/services/shop@west", WEST),
        ):
            assert (await api.get(path, client)).code == "not_permitted", path


async def test_without_tokens_a_link_is_like_other_syncs():
    remote = {"X-Forwarded-For": "10.0.0.7"}
    async with running() as api:
        await (await Link(api, headers=remote).report()).put("10.1.0.1")
        assert (await api.get("/access", remote)).json["link"] == ["*"]
        removal = await api.request("DELETE", "/syncs/@west", headers=remote)
        assert removal.code == "local_only"


@pytest.mark.parametrize(
    ("fields", "advice"),
    [
        ({"link": ["West"]}, "use the name of a datacenter"),
        ({"link": ["@west"]}, "use the name of a datacenter"),
        ({"link": True}, 'write link = ["west"]'),
        ({"discover": ["shop@west"]}, "write 'shop', as a right for a service holds"),
        ({"discover": ["*@west"]}, "write '*'"),
        ({"register": ["shop@west"]}, "name that in link"),
        (
            {"sha256": "", "service_account": "*/link", "link": ["{namespace}"]},
            "gives link to accounts of namespaces that it does not name",
        ),
    ],
)
def test_mistakes_in_the_file_are_explained(fields, advice):
    with pytest.raises(ValueError, match="token 1") as raised:
        token_file.read(entry("a", **fields))
    assert advice in raised.value.args[0]


def test_token_command_makes_and_lists_the_right(tmp_path):
    file = str(tmp_path / "tokens.toml")

    def token(*words):
        return CliRunner().invoke(root, ["token", *words])

    token("create", file, "--name=a", "--discover=shop")
    assert "link" not in token("list", file).stdout.lower()
    made = token("create", file, "--name=b", "--link=west,eu-*")
    assert not made.stderr
    assert token("list", file).stdout.split()[-2:] == ["west", "eu-*"]
