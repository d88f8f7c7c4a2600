"""Consul's own commands with `-datacenter`."""

import pytest

from bench.launchers.programs import END_S
from tests.clients.configuration import start_with_tokens
from tests.clients.running import installed

pytestmark = pytest.mark.clients

HOST = "192.0.2.1"
# Each command with its options, and a text that it prints.
READS = (
    ("catalog datacenters", "west"),
    ("catalog services -tags", "far"),
    (f"catalog services -node={HOST}", "shop"),
    ("catalog nodes -detailed -near=_agent", HOST),
    ("catalog nodes -service=shop -stale", HOST),
    ("watch -type=services", "far"),
    ("watch -type=nodes", HOST),
    ("watch -type=service -service=shop -tag=far -passingonly=true", HOST),
    ("watch -type=checks -service=shop", HOST),
    ("watch -type=checks -state=passing", HOST),
)
REFUSED = (
    "kv get -datacenter=west a",
    "kv put -datacenter=west a b",
    "kv delete -datacenter=west a",
    "lock -datacenter=west a true",
    "services register -datacenter=west -name=shop",
    "services deregister -datacenter=west -id=shop",
    "watch -datacenter=north -type=services",
)


def test_commands_read_a_linked_datacenter_and_change_nothing_there(site):
    (token,) = start_with_tokens(site, "admin = true")
    link = {"kind": "datacenter", "holder": "test", "ttl_seconds": 600}
    term = site.ask("PUT", "/syncs/@west", link)["term"]
    shop = {"name": "shop", "host": HOST, "port": 80, "tags": ["far"]}
    copy = {"service_id": "s@west", "registration": shop, "digest": "1", "origin": "w"}
    site.ask("POST", "/syncs/@west/copies", {"term": term, "step": 1, "put": [copy]})

    def expect(command, code, text):
        program = site.run(
            *(installed("conda") / "bin/consul", *command.split()),
            CONSUL_HTTP_ADDR=site.replica.url,
            CONSUL_HTTP_TOKEN=token,
            CONSUL_CACERT=site.ca_file,
        )
        assert program.process.wait(END_S) == code, command
        assert text in program.output, command

    for command, text in READS:
        expect(f"{command} -datacenter=west", 0, text)
    for command in REFUSED:
        expect(command, 1, "400")
