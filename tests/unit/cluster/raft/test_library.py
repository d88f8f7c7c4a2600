"""PySyncObj itself: the exact release that the repairs were made for, or none."""

import random
import re
import socket
from pathlib import Path
from types import ModuleType, SimpleNamespace
from typing import Any

import pysyncobj.syncobj
import pytest
from pysyncobj.version import VERSION

from cluster.raft import library
from cluster.raft.library import Node, NodeId, missing_names


def module(**globals_: object) -> ModuleType:
    """Return a module with ``globals_``."""
    made = ModuleType("other")
    vars(made).update(globals_)
    return made


def test_the_installed_release_is_the_one_that_was_repaired() -> None:
    assert missing_names(pysyncobj.syncobj, VERSION, optimised=False) == []


def test_another_version_is_named() -> None:
    wrong = missing_names(pysyncobj.syncobj, "0.3.18", optimised=False)

    assert wrong == ["its version is 0.3.18"]


def test_python_without_asserts_is_refused() -> None:
    wrong = missing_names(pysyncobj.syncobj, "0.3.17", optimised=True)

    assert wrong == ["python -O strips the checks that it relies on"]


def test_everything_that_is_missing_is_named() -> None:
    class SyncObj:
        def __init__(self) -> None:
            self._SyncObj__raftLog: Any = None

    other = module(SyncObj=SyncObj, random=random, pickle=SimpleNamespace())
    wrong = missing_names(other, "0.3.17", optimised=False)

    assert "__raftLog is missing" not in wrong
    assert "__raftNextIndex is missing" in wrong
    assert "__setCurrentTerm() is missing" in wrong
    assert "global createJournal is missing" in wrong
    assert "global random is missing" not in wrong


def test_the_librarys_pickle_is_gone() -> None:
    library.install()

    for name in ("loads", "load", "dumps", "to_bytes"):
        with pytest.raises(RuntimeError, match="pickle is not used"):
            getattr(pysyncobj.syncobj.pickle, name)(b"")


def test_clock_and_random_numbers_are_replaced() -> None:
    library.install(lambda: 123.5, random.Random(7))

    assert library.now_s() == 123.5
    assert library.random_unit() == random.Random(7).random()
    library.install()
    assert library.now_s() != 123.5


def test_every_private_name_in_use_is_checked_at_the_start() -> None:
    source = Path(library.__file__).read_text()
    used = set(re.findall(r"\b_SyncObj__[A-Za-z]+", source))
    checked = {f"_SyncObj__{name}" for name in library.ATTRIBUTES} | library.METHODS

    assert used <= checked


def test_only_one_file_uses_the_private_members_of_the_library() -> None:
    cluster = Path(library.__file__).parent.parent
    private = re.compile(r"_SyncObj__|\b_(isLeader|\w+Command|\w+CommandsToApply)\b")
    users = [f.name for f in cluster.rglob("*.py") if private.search(f.read_text())]

    assert users == ["library.py"]


def test_a_member_is_its_id() -> None:
    member = NodeId("a")
    places: dict[str, int] = {member: 1}

    assert places["a"] == 1
    assert member == NodeId("a") != NodeId("b")
    assert isinstance(member, Node)
    assert type(member.id) is str


def test_the_library_leaves_addresses_readable() -> None:
    assert socket.inet_ntop(socket.AF_INET6, bytes(15) + b"\1") == "::1"
