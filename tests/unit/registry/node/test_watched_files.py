"""Changes of watched files are noticed, however they are made."""

import asyncio
import threading
from pathlib import Path

from registry.node.tls_and_tokens import WatchedFiles


def test_writing_replacing_and_removing_a_file_are_changes(tmp_path: Path) -> None:
    first, second, link = tmp_path / "1", tmp_path / "2", tmp_path / "token"
    first.write_text("one")
    second.write_text("two")
    link.symlink_to(first)
    changes: list[None] = []
    watched = WatchedFiles([link], lambda: changes.append(None))
    counts = []

    def look() -> None:
        for _ in range(2):
            watched.look()
        counts.append(len(changes))

    look()
    first.write_text("another")
    look()
    look()
    link.unlink()
    link.symlink_to(second)
    look()
    second.unlink()
    look()

    assert counts == [0, 1, 1, 2, 3]


def test_file_is_read_only_after_it_has_stopped_changing(tmp_path: Path) -> None:
    file = tmp_path / "tokens"
    file.write_text("")
    changes: list[None] = []
    watched = WatchedFiles([file], lambda: changes.append(None))

    for length in range(1, 5):
        file.write_text("a" * length)
        watched.look()
    assert not changes
    watched.look()

    assert len(changes) == 1


def test_new_permissions_are_a_change(tmp_path: Path) -> None:
    file = tmp_path / "tokens"
    file.write_text("one")
    file.chmod(0o000)
    changes: list[None] = []
    watched = WatchedFiles([file], lambda: changes.append(None))

    file.chmod(0o600)
    watched.look()
    watched.look()

    assert len(changes) == 1


async def test_files_are_read_in_another_thread(tmp_path: Path) -> None:
    file = tmp_path / "tokens"
    file.write_text("one")
    read_by: asyncio.Queue[int] = asyncio.Queue()
    loop = asyncio.get_running_loop()

    def changed() -> None:
        loop.call_soon_threadsafe(read_by.put_nowait, threading.get_ident())

    watching = asyncio.create_task(WatchedFiles([file], changed).run(every_s=0.001))
    await asyncio.sleep(0)
    file.write_text("another")

    assert await read_by.get() != threading.get_ident()
    watching.cancel()
