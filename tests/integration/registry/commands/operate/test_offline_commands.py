"""Commands on the data directory of a replica that does not run."""

import json
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from cluster.entry import NO_OP
from cluster.identity import Identity, Standing
from cluster.storage.files import DirectoryFiles
from cluster.storage.records import EntryRecord
from cluster.storage.wal import Wal
from registry.commands.root import root

MEMBERS = ("a", "b", "c")


def command(*arguments: object) -> Result:
    """Run a command."""
    return CliRunner().invoke(root, list(map(str, arguments)))


def stopped(directory: Path, standing: Standing) -> Path:
    """Leave what a replica has written."""
    directory.mkdir(mode=0o700)
    wal, _ = Wal.recover(DirectoryFiles(directory))
    wal.write_identity(Identity("a", "cafe", 1, MEMBERS, standing))
    wal.write([EntryRecord(1, 0, NO_OP)])
    wal.close()
    return directory


def test_incomplete_replica_cannot_begin_a_cluster(tmp_path: Path) -> None:
    data, file = stopped(tmp_path / "data", Standing.JOINING), tmp_path / "x.snap"
    saved = command("snapshot", "save", file, "--data-dir", data)
    recovered = command("recover", "--data-dir", data, "--yes")

    assert saved.exit_code == 0
    assert "still catching up: other replicas have more" in saved.stderr
    assert recovered.exit_code == 1
    assert "still catching up: recover from another one" in recovered.output


def test_new_cluster_begins_at_a_higher_index(tmp_path: Path) -> None:
    data, file = stopped(tmp_path / "data", Standing.MEMBER), tmp_path / "x.snap"
    saved = command("snapshot", "save", file, "--data-dir", data)
    told = [command("recover", "--data-dir", data, "--yes") for _ in range(2)]
    told.append(command("snapshot", "restore", file, "--data-dir", tmp_path / "new"))
    begun = [int(one.output.partition("at index ")[2].split(":")[0]) for one in told]

    assert "note" not in saved.stderr
    assert begun == sorted(set(begun))


@pytest.mark.parametrize(
    "arguments",
    [
        ("snapshot", "save", "{place}", "--stale"),
        ("snapshot", "save", "x.snap", "--data-dir", "{place}"),
        ("snapshot", "restore", "{place}", "--data-dir", "data"),
        ("snapshot", "inspect", "{place}"),
        ("recover", "--data-dir", "{place}", "--yes"),
    ],
)
def test_unusable_path_gives_a_short_message(
    arguments: tuple[str, ...], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    place = "x" * 300
    result = command(*(one.format(place=place) for one in arguments))

    assert result.exit_code == 1
    assert isinstance(result.exception, SystemExit)
    assert f"{place}: File name too long" in result.output


def test_compared_snapshots_are_called_equal_only_if_both_were_read(
    tmp_path: Path,
) -> None:
    data, file = stopped(tmp_path / "data", Standing.MEMBER), tmp_path / "x.snap"
    command("snapshot", "save", file, "--data-dir", data)
    equal = command("snapshot", "compare", file, file)
    broken = tmp_path / "broken.snap"
    broken.write_bytes(file.read_bytes()[:-1])
    unread = command("snapshot", "compare", file, broken)

    assert "both hold the same instances, policies, drains" in equal.output
    assert (
        json.loads(
            command("snapshot", "compare", file, file, "--output", "json").output
        )
        == []
    )
    assert unread.exit_code == 1
    assert str(broken) in unread.output
