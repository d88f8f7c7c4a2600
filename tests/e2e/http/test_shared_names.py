"""Two tokens compete for one name at different replicas, and all replicas agree."""

from concurrent.futures import ThreadPoolExecutor

import dns.message
import dns.query
import pytest

from bench.launchers.cluster import process_cluster
from bench.launchers.ports import LOOPBACK, ReservedPorts
from bench.launchers.waiting import MAX_WAIT_S, wait_until
from registry.http.access import token_file
from registry.http.access.grants import Permission
from tests.support.api.tokens import bearer
from tests.support.processes.duties import try_register

pytestmark = pytest.mark.e2e

HOSTS = {"shop": "10.0.0.1", "Shop": "10.0.0.2"}
TOKENS = {name: token_file.mint() for name in HOSTS}


def claim(url, name):
    """Ask for a name with the token that has the right to it."""
    headers = bearer(TOKENS[name][0])
    return try_register(url, name, HOSTS[name], service_id=name, headers=headers)


def addresses(port):
    query = dns.message.make_query("shop.service.consul", "A")
    answer = dns.query.tcp(query, LOOPBACK, MAX_WAIT_S, port)
    return [record.to_text() for records in answer.answer for record in records]


def test_one_of_two_spellings_gets_the_name_and_keeps_it_after_a_restart(
    tmp_path, request
):
    ports = ReservedPorts()
    request.addfinalizer(ports.close)
    dns_ports = {node_id: ports.take_with_udp() for node_id in "abc"}
    tokens = tmp_path / "tokens.toml"
    tokens.write_text(
        "".join(
            token_file.entry(f"team-{n}", {Permission.REGISTER: [name]}, admin=False)
            % digest
            for n, (name, (_, digest)) in enumerate(TOKENS.items())
        )
    )

    def settings(node_id):
        return {
            "SERVICE_REGISTRY_DNS_BIND": f"{LOOPBACK}:{dns_ports[node_id]}",
            "SERVICE_REGISTRY_TOKENS_FILE": str(tokens),
        }

    def wait_for(name):
        for port in dns_ports.values():
            wait_until(lambda at=port: addresses(at) == [HOSTS[name]], name)

    with process_cluster(tmp_path, settings=settings, start=False) as three:
        for replica in three:
            replica.headers = {"Authorization": f"Bearer {TOKENS['shop'][0]}"}
        three.start()
        with ThreadPoolExecutor() as pool:
            replies = dict(zip(HOSTS, pool.map(claim, three.urls, HOSTS), strict=True))

        assert [reply.status for reply in replies.values()] == [200, 200]
        (first,) = (name for name in HOSTS if "warnings" not in replies[name].json)
        (second,) = HOSTS.keys() - {first}
        wait_for(first)

        for replica in three:
            replica.kill()
        three.start()
        assert "warnings" in claim(three.urls[2], second).json
        wait_for(first)
