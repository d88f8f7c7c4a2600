"""Real files, and a clock that the test moves."""

import asyncio
import os
import shutil
import sys
import threading
from contextlib import closing, suppress

import pytest

from registry.sync.files import folder as rules
from registry.sync.files.folder import (
    MAX_MISSING_S,
    MISSING_S,
    Folder,
    Unusable,
)
from registry.sync.files.source import FileSource
from registry.sync.files.writers import Writers

needs_linux = pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")


def defining(names):
    return "".join(f"- {{name: {name}, host: a.invalid, port: 1}}\n" for name in names)


class Synced:
    """Keeps copies as the reconciler does. Each service's name is one letter."""

    def __init__(self, path):
        self.path, self.now_s = path, 0.0
        self.copies, self.removed, self.problems = {}, set(), []
        self.start()

    def start(self, **options):
        self.folder = Folder(str(self.path), "s", "m", lambda: self.now_s, **options)

    def restart(self, **options):
        self.folder.close()
        self.start(**options)

    def write(self, name, services):
        (self.path / name).parent.mkdir(parents=True, exist_ok=True)
        (self.path / name).write_text(defining(services) or "[]")

    def after(self, seconds=0.75):
        for _ in range(int(seconds * 4)):
            self.now_s += 0.25
            with suppress(Unusable):
                if listing := self.folder.look():
                    copies = {n: o for n, o in self.copies.items() if listing.keeps(o)}
                    copies |= {one.body["name"]: one.origin for one in listing.wanted}
                    self.removed |= self.copies.keys() - copies.keys()
                    self.copies, self.problems = copies, listing.problems
        return "".join(sorted(self.copies))


@pytest.fixture
def synced(tmp_path):
    synced = Synced(tmp_path / "services")
    synced.write("one.yaml", "ab")
    synced.write("sub/two.yaml", "c")
    assert synced.after(MISSING_S + 1) == "abc"
    yield synced
    synced.folder.close()


def test_changes_count_within_a_second(synced):
    synced.write("one.yaml", "ade")
    assert synced.after() == "acde"
    synced.write("sub/two.yaml", "")
    assert synced.after() == "ade"
    synced.write("one.yaml", "")
    assert synced.after() == ""
    assert synced.folder.look() is synced.folder.look()


def test_an_editor_and_a_move_between_files_leave_no_gap(synced):
    (synced.path / "one.yaml").rename(synced.path / "one.yaml~")
    synced.after(0.25)
    synced.write("one.yaml", "a")
    synced.after(0.25)
    synced.write("three.yaml", "b")

    assert (synced.after(), synced.removed) == ("abc", set())


@pytest.mark.parametrize("content", ["", "- {name: "])
def test_services_of_a_broken_file_stay_over_a_restart_and_a_rename(synced, content):
    (synced.path / "one.yaml").write_text(content)
    synced.restart()
    assert synced.after(30) == "abc"
    (synced.path / "one.yaml").rename(synced.path / "new.yaml")
    assert synced.after(30) == "abc"
    synced.write("new.yaml", "a")
    assert synced.after() == "ac"


@needs_linux
def test_a_file_counts_only_when_its_writer_has_closed_it(synced):
    with (synced.path / "one.yaml").open("w", buffering=1) as file:
        file.write(defining("a"))
        synced.write("sub/two.yaml", "d")
        assert synced.after() == "abcd"
        assert synced.after(60) == "abd"
        assert "one.yaml: is open for writing" in synced.problems[0]

    assert synced.after() == "ad"


@needs_linux
def test_a_writer_is_also_seen_without_the_right_to_a_lease(tmp_path):
    path = tmp_path / "a.yaml"
    with closing(Writers()) as writers:
        writers.watch(str(tmp_path))
        with path.open("wb", buffering=0) as file:
            file.write(b"a")
            assert writers.saw_writer(str(path))
        assert not writers.saw_writer(str(path))


def test_a_file_that_keeps_changing_does_not_block_the_others(synced):
    synced.write("sub/two.yaml", "d")
    for count in range(1, 90):
        synced.write("one.yaml", "a" * count)
        listed = synced.after(0.25)

    assert listed == "abd"


def test_a_missing_or_empty_folder_is_an_error(synced):
    shutil.rmtree(synced.path)
    assert synced.after(30) == "abc"
    synced.path.mkdir()
    assert synced.after(30) == "abc"
    with pytest.raises(Unusable, match=r"put a file none.json with \[\] there"):
        synced.folder.look()


@pytest.mark.parametrize("away_s", [0, 200])
def test_a_folder_that_is_copied_again_slowly_loses_only_what_is_gone(synced, away_s):
    shutil.rmtree(synced.path)
    synced.after(away_s)
    for name, services in (("new.yaml", "d"), ("no.yaml", ""), ("one.yaml", "ab")):
        synced.write(name, services)
        assert synced.after(MISSING_S - 1) == "abcd"

    assert (synced.after(2), synced.removed) == ("abd", {"c"})


def delete_file(synced):
    (synced.path / "sub/two.yaml").unlink()


def delete_folder(synced):
    shutil.rmtree(synced.path / "sub")


def link_to_an_empty_folder(synced):
    delete_folder(synced)
    (synced.path / ".next").mkdir()
    (synced.path / "sub").symlink_to(".next")


def delete_and_restart(synced):
    delete_folder(synced)
    synced.restart()


LOSSES = [delete_file, delete_folder, link_to_an_empty_folder, delete_and_restart]


@pytest.mark.slow
@pytest.mark.parametrize("lose", LOSSES)
def test_a_file_that_comes_back_loses_nothing_and_blocks_nothing(synced, lose):
    lose(synced)
    synced.write("one.yaml", "ad")
    assert (synced.after(MISSING_S - 1), synced.problems) == ("acd", [])
    synced.write("sub/two.yaml", "c")

    assert (synced.after(MAX_MISSING_S), synced.removed) == ("acd", {"b"})


@pytest.mark.parametrize("lose", LOSSES)
def test_a_file_that_stays_away_ends_its_services(synced, lose):
    lose(synced)

    assert synced.after(MISSING_S + 1) == "ab"


def test_files_that_keep_arriving_delay_a_deletion_only_for_a_while(synced):
    delete_file(synced)
    for number in range(int(MAX_MISSING_S / 10)):
        synced.write(f"{number}.yaml", "")
        assert synced.after(10) == "abc"

    assert synced.after(1) == "ab"


def test_a_single_run_and_a_renamed_file_wait_for_nothing(synced):
    (synced.path / "one.yaml").rename(synced.path / "new.yaml")
    synced.after()
    synced.write("new.yaml", "a")
    assert synced.after() == "ac"
    delete_file(synced)
    synced.restart(is_followed=False)
    assert synced.after() == "a"


@pytest.mark.parametrize("is_emptied", [False, True])
def test_a_service_does_not_lose_its_check_while_that_file_is_away(synced, is_emptied):
    check = synced.path / "check.hcl"
    check.write_text('check { name = "up" tcp = "localhost:1" interval = "1s" }')
    (synced.path / "web.hcl").write_text('service { name = "w" port = 1 }')
    assert synced.after() == "abcw"
    check.write_text("") if is_emptied else check.unlink()

    assert synced.after(MISSING_S - 1) == "abcw"
    assert "w" not in [one.body["name"] for one in synced.folder.look().wanted]
    assert synced.problems[0].startswith("file check.hcl: is ")


def test_a_config_map_is_followed_through_its_links(synced):
    (synced.path / "map.yaml").symlink_to("..data/map.yaml")
    for service in "de":
        synced.write(f"..{service}/map.yaml", service)
        (synced.path / "..data_tmp").symlink_to(f"..{service}")
        (synced.path / "..data_tmp").rename(synced.path / "..data")
        assert (synced.after(), synced.problems) == (f"abc{service}", [])


def test_odd_files_are_named_or_ignored_and_remove_nothing(synced):
    path = synced.path
    for name in (".a.yaml", "#a.yaml#", "a.yaml.dpkg-old", "x.bak/a.yaml", "a.yamll"):
        synced.write(name, "x")
    os.mkfifo(path / "pipe.yaml")
    (path / "again").symlink_to(".")
    (path / "loop.yaml").symlink_to("loop.yaml")
    os.truncate(path / "one.yaml", rules.MAX_FILE_BYTES + 1)
    shutil.rmtree(path / "sub")
    (path / "sub").symlink_to("unmounted")

    assert synced.after(30) == "abc"
    named = [problem.split()[1] for problem in synced.problems]
    assert named == ["loop.yaml:", "one.yaml:", "pipe.yaml:", "sub:"]
    assert synced.folder.look().warnings[0].endswith(": a.yamll")


async def test_a_hanging_file_system_is_an_error_until_it_answers(synced, monkeypatch):
    answers, listing = threading.Event(), synced.folder.look()
    monkeypatch.setattr(Folder, "look", lambda _: answers.wait(60) and listing)
    source = FileSource(str(synced.path), deadline_s=0.2)
    following = asyncio.create_task(source.follow())

    await source.updated.wait()
    assert "check its file system" in source.error
    answers.set()
    while source.error:
        source.updated.clear()
        await source.updated.wait()

    following.cancel()
    assert len(source.listing().wanted) == 3


def test_machines_differ_but_a_new_pod_or_runner_may_take_over(monkeypatch):
    def on(machine, path="/a", *, in_container=False, **options):
        monkeypatch.setattr("socket.gethostname", lambda: machine)
        where = f"{FileSource.__module__}.is_in_container"
        monkeypatch.setattr(where, lambda: in_container)
        return FileSource(path, **options)

    assert (
        len({on("a").name, on("a", "/a/").name, on("b").name, on("a", "/b/a").name})
        == 3
    )
    assert on("a", name="n").identity != on("b", name="n").identity
    assert on("a", in_container=True).identity == on("b", in_container=True).identity
    assert on("a", once=True).identity == ""
