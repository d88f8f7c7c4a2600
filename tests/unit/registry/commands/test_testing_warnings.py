"""`bench` and `drill` warn where a cluster cannot keep their instances harmless."""

import pytest

from registry.commands.testing.session import confirm
from registry.state.catalog.rules import SchemaOf
from registry.wire.cluster import Cluster
from registry.wire.reading import read


@pytest.mark.parametrize(
    ("version", "schema", "warnings"),
    [
        ("0.7.0", SchemaOf.service_states, []),
        ("0.10.0", SchemaOf.service_states, []),
        ("0.6.0", SchemaOf.service_states, ["b may be older than 0.7.0"]),
        ("0.7.0", SchemaOf.service_states - 1, ["test services may page"]),
    ],
)
def test_an_old_replica_or_schema_gets_a_warning(capsys, version, schema, warnings):
    members = [
        {"node_id": "a", "version": "0.7.0"},
        {"node_id": "b", "version": version},
    ]

    confirm(read({"members": members, "schema": int(schema)}, Cluster), yes=True)

    said = capsys.readouterr().err
    assert said.count("Warning") == len(warnings)
    assert all(one in said for one in warnings)
