"""Which files count, and what they hold."""

import os
import time

import pytest

from registry.catalog.policies.policy import BreakerSettings, Policy
from registry.client.instance import Instance
from registry.client.watching import list_files
from registry.client.watching.list_files import ListFiles, SavedList
from registry.client.watching.listing import Entry

LEADER = Instance(service_id="a", host="a", port=1, tags=("leader", "eu"))
POLICY = Policy(timeout_ms=70, failover=("spare",), breaker=BreakerSettings(slow_ms=9))


def save(folder, name="shop", age_s=0.0):
    files, entries = ListFiles(folder, "me", 60), [Entry(LEADER, is_elected=True)]
    saved = SavedList(name, entries, POLICY, confirmed_s=time.time() - age_s)
    files.write({name: saved}, prunes=True)
    return files


def test_list_is_private_and_has_its_policy_but_no_leader(tmp_path):
    listing = save(tmp_path / "new").read("shop").listing()

    assert listing.policy.whole() == POLICY
    assert [(e.instance.tags, e.is_elected) for e in listing.entries] == [
        (("eu",), False)
    ]
    assert {path.stat().st_mode & 0o77 for path in tmp_path.rglob("*")} == {0}
    assert ListFiles(tmp_path / "new", "another", 60).read("shop") is None


@pytest.mark.parametrize(
    "damage",
    [lambda b: b[:-9], lambda b: b.replace(b":70", b":71"), lambda b: b"2" + b[1:]],
)
def test_damaged_file_or_another_format_counts_as_missing(tmp_path, damage):
    files = save(tmp_path)
    [file] = tmp_path.iterdir()
    file.write_bytes(damage(file.read_bytes()))

    assert files.read("shop") is None


def test_list_counts_neither_when_old_nor_from_the_future(tmp_path):
    save(tmp_path, age_s=30)
    assert ListFiles(tmp_path, "me", 20).read("shop") is None
    assert save(tmp_path, age_s=-600).read("shop") is None


def test_what_others_could_have_written_is_refused(tmp_path):
    files = save(tmp_path)
    for path in (*tmp_path.iterdir(), tmp_path):
        path.chmod((mode := path.stat().st_mode) | 0o020)
        with pytest.raises(PermissionError):
            files.read("shop")
        path.chmod(mode)


def test_older_list_does_not_replace_that_of_another_process(tmp_path):
    newer = save(tmp_path, age_s=1).read("shop")

    assert save(tmp_path, age_s=30).read("shop") == newer


def test_full_folder_loses_its_oldest_lists_and_no_other_file(tmp_path, monkeypatch):
    monkeypatch.setattr(list_files, "MAX_FILES", 2)
    (tmp_path / "notes").touch()
    os.utime(tmp_path / "notes", (0, 0))
    for age_s, name in enumerate("abc"):
        files = save(tmp_path, name, age_s)

    assert [name for name in "abc" if files.read(name)] == ["a", "b"]
    files.delete(None)
    assert [path.name for path in tmp_path.iterdir()] == ["notes"]
