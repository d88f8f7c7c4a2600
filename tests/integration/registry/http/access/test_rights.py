"""Who may send which request: the manual's table, and the advice of refusals."""

import re
import tomllib
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import orjson
import pytest
from aiohttp import ClientSession

from registry.http.access import token_file
from registry.protocols.native.api import ENDPOINTS
from tests.support.api.harness import Harness, running
from tests.support.api.tokens import ENTRIES, TOKENS, by, gate_of

pytestmark = pytest.mark.usefixtures("token_kind")

MANUAL = Path("docs/reference/tokens.md").read_text("utf-8")
# The rows between "What each right permits" and the next heading.
ROW = re.compile(r"^\| (.+?) \| (.*`[A-Z]+ /.+) \|$", re.MULTILINE)
ROUTE = re.compile(r"`([A-Z]+ /[^`]*)`")

# The rights of an entry in the file of tokens.
Entry = dict[str, list[str] | bool]

NAME = "pay:v2"
NAMES = (NAME, "_internal", "a~b", "web")
# What is written into the entry of each role; None: it has no token.
ROLES: dict[str, Entry | None] = {
    "nobody": None,
    "other service": {right: ["other"] for right in ("register", "discover", "policy")},
    "register": {"register": [NAME]},
    "discover": {"discover": [NAME]},
    "discover all": {"discover": ["*"]},
    "report": {"report": [NAME]},
    "policy": {"policy": [NAME]},
    "lock": {"lock": [NAME]},
    "backup": {"backup": True},
    "admin": {"admin": True},
}
PERMITTED = {
    "no token": set(ROLES),
    "any token": set(ROLES) - {"nobody"},
    "`register`": {"register", "admin"},
    "`register` for at least one service": {"other service", "register", "admin"},
    "`discover`": {"discover", "discover all", "admin"},
    "`discover` for at least one service": {
        "other service",
        "discover",
        "discover all",
        "admin",
    },
    '`discover = ["*"]`': {"discover all", "admin"},
    "`report` or `discover`": {"report", "discover", "discover all", "admin"},
    "`policy`": {"policy", "admin"},
    "`policy` and `discover`": {"admin"},
    "`lock`": {"lock", "admin"},
    '`lock`, or `discover = ["*"]`': {"lock", "discover all", "admin"},
    # No entry has `backup` while the role is "discover all".
    "`backup`": {"backup", "discover all", "admin"},
    "`admin`": {"admin"},
}


class Client:
    """Sends a request with the token of one entry, which can be changed."""

    def __init__(self, harness: Harness, session: ClientSession) -> None:
        self.harness = harness
        self._session = session

    def entry(self, fields: Entry | None) -> None:
        """Replace the file of tokens: this entry, and an administrator's."""
        text = ENTRIES["ops"] % TOKENS["ops"][1]
        if fields is not None:
            lines = [f"{key} = {orjson.dumps(v).decode()}" for key, v in fields.items()]
            text += "\n".join(["[[token]]", 'name = "shop"', *lines])
            text += f'\nsha256 = "{TOKENS["shop"][1]}"\n'
        self.harness.context.gate.tokens = token_file.read(text)

    async def send(self, route: str, name: str, *, token: bool = True) -> str:
        """Send a request about a service; return the detail of a refusal, or ""."""
        host = "10.0.0.1"
        registration = {"name": name, "host": host, "port": 80, "service_id": "id"}
        await self.harness.request(
            "POST", "/register", body=registration, headers=by("ops")
        )
        method, _, path = route.partition(" ")
        for variable, value in (
            ("service_name", name),
            ("service_id", "id"),
            ("host", host),
            ("machine", host),
            ("sync", "vms"),
            ("kind", "services"),
            ("lock", name),
            ("id", "mine"),
            ("instance", f"{host}:80"),
            ("action", "open"),
            ("node_id", "b"),
            ("token_name", "other"),
        ):
            path = path.replace(f"{{{variable}}}", value)
        path = path.replace("=NAME", f"={name}").replace("fence=N", "fence=1")
        body: object = {}
        if path == "/register":
            body = registration
        elif path == "/report":
            body = {"service": name, "instance": "id", "outcome": "success"}
        headers = by("shop") if token else {}
        async with self._session.request(
            method, self.harness.url + path, json=body, headers=headers
        ) as answer:
            if answer.status not in (401, 403):
                return ""
            detail = (await answer.json(content_type=None))["detail"]
            assert isinstance(detail, str)
            return detail


@asynccontextmanager
async def client() -> AsyncIterator[Client]:
    async with running(gate=gate_of("ops")) as harness, ClientSession() as session:
        yield Client(harness, session)


@pytest.mark.slow
async def test_each_right_permits_what_the_manual_says(token_kind) -> None:
    rows = {needs: ROUTE.findall(routes) for needs, routes in ROW.findall(MANUAL)}
    assert rows.keys() == PERMITTED.keys()
    documented = {route.partition("?")[0] for some in rows.values() for route in some}
    assert documented == ENDPOINTS.keys()
    wrong = []
    async with client() as shop:
        for role, entry in ROLES.items():
            shop.entry(entry)
            for needs, routes in rows.items():
                for route in routes:
                    refused = await shop.send(route, NAME, token=entry is not None)
                    is_permitted = role in PERMITTED[needs]
                    if (role, needs) == ("discover all", "`backup`"):
                        is_permitted = token_kind == "file"
                    if is_permitted == bool(refused):
                        wrong.append((role, route, refused))

    assert not wrong


@pytest.mark.parametrize("name", NAMES)
@pytest.mark.slow
async def test_a_refusal_names_the_line_that_permits_the_request(
    name: str, token_kind
) -> None:
    home = "the tokens file" if token_kind == "file" else "the cluster's tokens"
    async with client() as shop:
        for route in ENDPOINTS:
            entry: Entry = {"discover": ["other", "else-*"]}
            shop.entry(entry)
            while refused := await shop.send(route, name):
                found = re.search(f"needs (.*) in {home}", refused)
                assert found is not None, refused
                if found[1].startswith(
                    "that service in "
                ):  # It is hidden, behind an id.
                    entry["discover"] = ["other", name]
                    shop.entry(entry)
                    assert await shop.send(route, name) != refused
                    continue
                if found[1] == "the service in register":  # Any service will do.
                    assert "register" not in entry
                    entry["register"] = [name]
                    shop.entry(entry)
                    continue
                line = tomllib.loads(found[1])
                assert not line.items() <= entry.items(), (route, refused)
                entry |= line
                shop.entry(entry)
            # It keeps what was permitted before.
            assert entry["discover"] == ["*"] or "other" in str(entry["discover"])


@pytest.mark.parametrize(
    "query",
    [
        "service=pay:v2&service=pay:v2",
        "Service=pay:v2&Service=pay:v2",
        "Service=pay:v2&Service=pay:v2&state=all",
    ],
)
async def test_a_wrong_option_is_never_left_out_of_what_was_permitted(
    query: str,
) -> None:
    async with client() as one:
        one.entry({"discover": [NAME]})
        path = f"/breakers?{query}"
        answer = await one.harness.request("GET", path, headers=by("shop"))

        assert answer.status in (400, 403)
