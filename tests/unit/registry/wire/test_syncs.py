"""What a sync reads from replicas of other versions."""

import msgspec
import pytest
from msgspec import UNSET

from registry.sync.source_listing import digest_of
from registry.wire.reading import decode
from registry.wire.syncs import (
    Copies,
    Copy,
    CopyRemarks,
    Export,
    ExportedAddress,
    ExportedInstance,
    SyncTerm,
)

COPY_OF_0_3 = {
    "service_id": "a", "service_name": "web", "host": "h", "port": 80, "origin": "o",
    "digest": "d",
}  # fmt: skip
TERM_OF_0_3 = {"term": 1, "holder": "me", "checksum": 7}
INSTANCE = {
    "service_id": "a", "registration": {"name": "web", "metadata": {"b": 1.0, "a": 1}},
    "status": "healthy", "trouble": "", "annotations": {},
}  # fmt: skip
ADDRESS = {"name": "web", "host": "h", "port": 80, "instances": [INSTANCE]}
PAGE = {
    "cluster_id": "c", "datacenter": "west", "cursor": "x", "first": True,
    "rewound": False, "complete": True, "denied": [], "addresses": [ADDRESS],
}  # fmt: skip


def received(document, kind):
    return decode(msgspec.json.encode(document), kind)


def test_what_a_replica_of_0_3_does_not_send_is_unknown_and_not_empty():
    copy, term = received(COPY_OF_0_3, Copy), received(TERM_OF_0_3, SyncTerm)

    assert (copy.trouble, copy.machine) == (UNSET, UNSET)
    assert (term.keeps_machines, term.names_checksum) == (False, None)


@pytest.mark.parametrize(
    ("kind", "document"),
    [
        (Export, PAGE),
        (ExportedAddress, ADDRESS),
        (ExportedInstance, INSTANCE),
        (SyncTerm, TERM_OF_0_3),
        (Copies, {"copies": []}),
        (Copy, COPY_OF_0_3),
        (CopyRemarks, {"remarks": []}),
    ],
)
def test_no_field_that_decides_about_copies_is_guessed(kind, document):
    received(document, kind)
    for name in document:
        without = {key: value for key, value in document.items() if key != name}
        for broken in (without, document | {name: None}):
            with pytest.raises(msgspec.DecodeError):
                received(broken, kind)


@pytest.mark.parametrize("more", [{}, {"elected": False}, {"status": "dozing"}])
def test_digest_of_an_exported_instance_is_that_of_its_known_fields(more):
    instance = received(INSTANCE | more | {"later": 1}, ExportedInstance)

    assert digest_of(instance) == digest_of(INSTANCE | more)
