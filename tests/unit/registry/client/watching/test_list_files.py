"""Which files count, and what they hold."""

import errno
import os
import time

import pytest

from registry.client.instance import Instance
from registry.client.listing import Entry
from registry.client.watching import list_files
from registry.client.watching.list_files import NO_FILE, Cluster, ListFiles, SavedList
from registry.state.catalog.policies.policy import BreakerSettings, Policy

LEADER = Instance(service_id="a", host="a", port=1, tags=("leader", "eu"))
POLICY = Policy(timeout_ms=70, failover=("spare",), breaker=BreakerSettings(slow_ms=9))


def files_of(folder, caller="me", max_age_s=60, given="abc"):
    return ListFiles(folder, caller, max_age_s, Cluster(tuple(given)))


def save(folder, name="shop", age_s=0.0):
    files, entries = files_of(folder), [Entry(LEADER, is_elected=True)]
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
    assert files_of(tmp_path / "new", "another").read("shop") == NO_FILE


@pytest.mark.parametrize(
    "damage",
    [lambda b: b[:-9], lambda b: b.replace(b":70", b":71"), lambda b: b"2" + b[1:]],
)
def test_damaged_file_or_another_format_counts_as_missing(tmp_path, damage):
    files = save(tmp_path)
    [file] = tmp_path.iterdir()
    file.write_bytes(damage(file.read_bytes()))

    assert "damaged" in files.read("shop")


def test_list_counts_neither_when_old_nor_from_the_future(tmp_path):
    save(tmp_path, age_s=30)
    assert "the limit is 20 s" in files_of(tmp_path, max_age_s=20).read("shop")
    assert "future" in save(tmp_path, age_s=-600).read("shop")


def test_what_others_could_have_written_is_refused(tmp_path):
    files = save(tmp_path)
    for path in (*tmp_path.iterdir(), tmp_path):
        path.chmod((mode := path.stat().st_mode) | 0o020)
        with pytest.raises(PermissionError):
            files.read("shop")
        path.chmod(mode)


def apply_fs_group(folder, mask=0o660):
    """Do what the kubelet does for a new pod (pkg/volume/volume_linux.go)."""
    for path in (*folder.iterdir(), folder):
        mode = path.stat().st_mode
        os.chown(path, -1, os.getegid())
        path.chmod(mode | mask | (0o2110 if path.is_dir() else 0))


def test_lists_are_used_and_private_again_after_fs_group(tmp_path):
    save(tmp_path, "other")
    files = save(tmp_path)
    files.of("one", "def").write({}, prunes=True)
    apply_fs_group(tmp_path)

    assert files.find_cluster().id == "one"
    assert {p.stat().st_mode & 0o77 for p in (tmp_path, *tmp_path.iterdir())} == {0}
    assert files.read("shop").policy == POLICY


def test_lists_are_used_on_a_read_only_volume_with_fs_group(tmp_path):
    files = save(tmp_path)
    apply_fs_group(tmp_path, mask=0o440)

    assert files.read("shop").policy == POLICY


@pytest.mark.parametrize("flaw", ["group", "owner", "shared", "folder", "file"])
def test_fs_group_excuses_no_other_access(tmp_path, monkeypatch, flaw):
    files = save(tmp_path)
    [file] = tmp_path.iterdir()
    apply_fs_group(tmp_path)
    if flaw == "group":
        monkeypatch.setattr(os, "getegid", lambda: -1)
        monkeypatch.setattr(os, "getgroups", list)
    elif flaw == "owner":
        monkeypatch.setattr(os, "geteuid", lambda: -1)
    elif flaw == "shared":
        (tmp_path / "notes").touch()
    else:
        path = file if flaw == "file" else tmp_path
        path.chmod(path.stat().st_mode | 0o002)

    with pytest.raises(PermissionError):
        files.read("shop")
    assert file.stat().st_mode & 0o020


def test_older_list_does_not_replace_that_of_another_process(tmp_path):
    newer = save(tmp_path, age_s=1).read("shop")

    assert save(tmp_path, age_s=30).read("shop") == newer


def test_full_folder_loses_its_oldest_lists_and_no_other_file(tmp_path, monkeypatch):
    monkeypatch.setattr(list_files, "MAX_FILES", 2)
    (tmp_path / "notes").touch()
    os.utime(tmp_path / "notes", (0, 0))
    for age_s, name in enumerate("abc"):
        files = save(tmp_path, name, age_s)

    assert [name for name in "abc" if files.read(name) != NO_FILE] == ["a", "b"]
    files.delete(None)
    assert [path.name for path in tmp_path.iterdir()] == ["notes"]


def test_failed_write_deletes_the_outdated_list(tmp_path, monkeypatch):
    def fail(*_, **__):
        raise OSError(errno.ENOSPC, "No space left on device")

    save(tmp_path, age_s=5)
    monkeypatch.setattr(os, "replace", fail)
    with pytest.raises(OSError, match="No space"):
        save(tmp_path)

    assert not list(tmp_path.iterdir())


def test_cluster_is_found_only_by_its_caller_and_by_its_own_urls(tmp_path):
    def found(given, caller="me"):
        cluster = files_of(tmp_path, caller, given=given).find_cluster()
        return cluster and cluster.id

    files_of(tmp_path).of("one", "def").write({}, prunes=True)
    assert [found(given) for given in ("abc", "ab", "def", "ad")] == ["one"] * 4
    assert (found("dx"), found("abc", "another")) == (None, None)

    files_of(tmp_path, given="d").of("two", "d").write({}, prunes=True)
    files_of(tmp_path).of("one", "def").write({}, prunes=True)
    assert found("d") == "two", "what these very URLs have said wins"
