"""What a replica tells systemd."""

import asyncio
import socket
from dataclasses import replace
from pathlib import Path
from unittest.mock import patch

import pytest

from bench.fakes.consensus import LEADING
from registry.node.systemd import keep_informed, state_of
from registry.ports import ClusterView

STARTING = replace(LEADING, caught_up=False, leader=None, waiting_for="b, c")
SILENT = replace(LEADING, node_id="b", contact_age_s=9.0)


@pytest.mark.parametrize(
    ("view", "state"),
    [
        (LEADING, "leads"),
        (replace(LEADING, node_id="b"), "follows a"),
        (replace(LEADING, degraded=("disk_low",)), "leads; reports disk_low"),
        (STARTING, "answers no reads yet: it waits for b, c"),
        (
            SILENT,
            "hears no leader: reads may be old, writes fail; reports leader_silent",
        ),
    ],
)
def test_state_is_one_line(view: ClusterView, state: str) -> None:
    assert state_of(view) == state


@pytest.mark.parametrize(
    ("own", "first"),
    [
        ({}, "WATCHDOG_USEC=60000000\nWATCHDOG=1"),
        ({"WATCHDOG_USEC": "3"}, "WATCHDOG=1"),
    ],
)
async def test_systemd_hears_signs_of_life_and_the_state(
    own: dict[str, str], first: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)  # The whole path may be too long for a socket.
    address = "notify"
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(address)
        environment = {"NOTIFY_SOCKET": address, **own}
        task = asyncio.create_task(keep_informed(lambda: LEADING, environment))
        await asyncio.sleep(0)
        task.cancel()
        message = systemd.recv(1000).decode()

    assert message == f"{first}\nSTATUS=leads"


async def test_without_systemd_nothing_is_sent() -> None:
    with patch("socket.socket") as new_socket:
        await keep_informed(lambda: LEADING, {})

    new_socket.assert_not_called()
