"""Replicas with certificates for all connections, and tokens for clients."""

from collections.abc import Iterator

import pytest

from cluster.links.keys import generate_key
from registry.http.access import token_file
from tests.k8s.applying import applied
from tests.k8s.cert_manager import issued
from tests.k8s.manifests import render_with
from tests.k8s.statefulset import StatefulSet, running
from tests.support.processes.waiting import wait_for

pytestmark = pytest.mark.docker

TOKEN, DIGEST = token_file.mint()


@pytest.fixture(scope="module")
def replicas(tmp_path_factory: pytest.TempPathFactory) -> Iterator[StatefulSet]:
    """Run what `apply`, `rollout undo` and `apply` leave: both key and certificates."""
    folder = tmp_path_factory.mktemp("secured")
    key_only = render_with("prod", ("tokens", "tls"), folder)
    both = render_with("prod", ("raft-tls", "tokens", "tls"), folder)
    secrets = issued(both, folder) | {
        "service-registry-raft": {"raft.key": generate_key() + "\n"},
        "service-registry-tokens": {
            "tokens.toml": token_file.entry("ops", {}, admin=True) % DIGEST
        },
    }
    with running(applied(key_only, both, both), secrets) as made:
        yield made


def test_the_doctor_says_which_replicas_it_could_not_ask(replicas: StatefulSet) -> None:
    found = replicas.pods[0].execute("registry", "doctor")

    assert found.code == 1
    assert "service-registry-1" in found.said
    assert "service-registry-2" in found.said
    assert "not asked" in found.said
    assert "all is well" not in found.said


def test_the_doctor_asks_every_replica_with_a_token(replicas: StatefulSet) -> None:
    token = f"SERVICE_REGISTRY_TOKEN={TOKEN}"

    def all_is_well() -> str | None:
        # On a busy machine it may find an answer too slow to compare the clocks.
        found = replicas.pods[0].execute("env", token, "registry", "doctor")
        return None if found.code else found.said

    said = wait_for(all_is_well, "a good verdict")
    assert "3 of 3 replicas answer" in said
    # They use the certificates, and still accept the key.
    assert "the secret service-registry-raft" in said
