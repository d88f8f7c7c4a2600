"""Commands where the advertised addresses lead nowhere, as outside of Kubernetes."""

import json
import socket
import ssl
from errno import ECONNREFUSED
from http.client import HTTPConnection
from itertools import cycle
from urllib.parse import urlsplit

import pytest
from click.testing import CliRunner

from bench.launchers.ports import LOOPBACK, ReservedPorts
from registry.commands.root import root
from tests.support.processes.releasing import secured_cluster

pytestmark = pytest.mark.e2e


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    folder = tmp_path_factory.mktemp("forwarded")
    with pytest.MonkeyPatch.context() as patch, secured_cluster(folder, patch, ()) as c:
        yield c


class Network:
    """This process reaches a replica only through a forwarded port."""

    def __init__(self, cluster):
        self._ports = {one.node_id: urlsplit(one.url).port for one in cluster}
        self._connect, self._targets = socket.create_connection, {}
        self.reserved = ReservedPorts()

    def forward(self, node_ids):
        """Return a URL whose connections go to these replicas in turn."""
        port = self.reserved.take()
        self._targets[port] = cycle(node_ids)
        return f"https://localhost:{port}"

    def advertised(self, node_id, leads_to):
        self._targets[self._ports[node_id]] = cycle(leads_to)

    def connect(self, address, *rest):
        if address[1] not in self._targets:
            raise ConnectionRefusedError(ECONNREFUSED, "")
        port = self._ports[next(self._targets[address[1]])]
        return self._connect((LOOPBACK, port), *rest)


@pytest.fixture
def network(cluster, monkeypatch):
    network = Network(cluster)
    monkeypatch.setattr(socket, "create_connection", network.connect)
    yield network
    network.reserved.close()


def run(url, line):
    settings = {"SERVICE_REGISTRY_URL": url, "SERVICE_REGISTRY_TOKEN": "ops"}
    result = CliRunner().invoke(root, line, env=settings)
    assert result.exit_code == 0, result.output
    return result


def why(url):
    """Return the replicas that answer, each of which must answer for itself."""
    found = json.loads(run(url, "why shop --output json").stdout)
    for node_id, answer in found["answers"].items():
        assert answer["replica"]["node_id"] == node_id
    assert sorted([*found["answers"], *found["silent"]]) == ["a", "b", "c"]
    return "".join(found["answers"])


@pytest.mark.parametrize("behind", ["b", "bca"])
@pytest.mark.parametrize("line", ["why shop", "hana status"])
def test_a_command_answers_and_names_the_replicas_out_of_reach(
    cluster, network, behind, line
):
    said = run(network.forward(behind), line).output

    words = "{0.node_id} did not answer: nothing listens there (tried {0.url})"
    silent = [one.node_id for one in cluster if words.format(one) in said]
    assert silent == ["a", "c"]


def test_each_given_address_is_used(network):
    assert why(f"{network.forward('c')},{network.forward('a')}") == "ac"


def test_a_response_counts_only_for_the_replica_that_sent_it(network):
    network.advertised("a", leads_to="b")

    assert why(network.forward("bca")) == "b"


def test_the_advertised_address_is_used_if_the_balancer_has_moved_on(network):
    for node_id in "abc":
        network.advertised(node_id, leads_to=node_id)

    assert why(network.forward("b" + "a" * 100)) == "abc"


def test_a_tunnel_that_adds_tls_keeps_getting_the_token(network, monkeypatch):
    url, connect = network.forward("b"), HTTPConnection.connect

    def add_tls(connection):
        connect(connection)
        if type(connection) is HTTPConnection:
            tls = ssl.create_default_context()
            connection.sock = tls.wrap_socket(
                connection.sock, server_hostname="localhost"
            )

    monkeypatch.setattr(HTTPConnection, "connect", add_tls)

    assert why(url.replace("https:", "http:")) == "b"
