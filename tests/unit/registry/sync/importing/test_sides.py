"""An import tells a registry like ours from other servers."""

import pytest

from registry.client.errors import Refused
from registry.sync.importing.sides import SourceResponse


@pytest.mark.parametrize(
    "body", [b'{"members": []}', b'{"members": [], "cluster_id": null}', b"[]", b"<p>"]
)
def test_a_cluster_without_an_id_is_no_registry(body: bytes) -> None:
    reply = SourceResponse("http://a", "http://a/cluster", 200, {}, body)

    with pytest.raises(Refused, match="does not answer as a service registry"):
        reply.cluster_id()
