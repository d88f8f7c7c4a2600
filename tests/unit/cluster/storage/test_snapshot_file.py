"""The quick check of a backup, which reads only its first and last frame."""

import pytest

from cluster.storage.snapshot_file import (
    SavedMeta,
    SnapshotDamaged,
    encoded,
    read_saved_ends,
)
from tests.unit.cluster.snapshot_files import file_of

# The second chunk looks like the content of a trailer.
CHUNKS = [b"one", (1).to_bytes(12, "little")]
WHOLE = b"".join(encoded(SavedMeta(4, 1, "c1", 1, ()), CHUNKS))


def test_a_file_is_damaged_wherever_it_was_cut() -> None:
    assert read_saved_ends(file_of(WHOLE)).index == 4
    for length in range(len(WHOLE)):
        with pytest.raises(SnapshotDamaged):
            read_saved_ends(file_of(WHOLE[:length]))


@pytest.mark.parametrize("erased", [b"\x00", b"\xff"])
def test_a_file_with_an_erased_end_is_damaged(erased: bytes) -> None:
    for length in range(len(WHOLE)):
        with pytest.raises(SnapshotDamaged):
            read_saved_ends(file_of(WHOLE[:length].ljust(len(WHOLE), erased)))
