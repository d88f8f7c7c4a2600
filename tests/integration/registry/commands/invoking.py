"""Runs commands against the replica of a test, in a pipe or as in a terminal."""

import asyncio
from unittest import mock

import click
from click.testing import CliRunner, Result

from registry.commands.asking.all_replicas import ClusterState, Replica
from registry.commands.root import root
from tests.support.api.outages import Bed
from tests.support.fakes.cluster_documents import status


async def piped(at: Bed, line: str, token: str = "") -> Result:
    env = {"SERVICE_REGISTRY_URL": at.api.url, "SERVICE_REGISTRY_TOKEN": token}
    env |= {"COLUMNS": "120", "NO_COLOR": "1"}
    return await asyncio.to_thread(
        CliRunner().invoke, root, line.split(), env=env, catch_exceptions=False
    )


async def shown(at: Bed, line: str, token: str = "") -> str:
    """Return what a terminal shows."""
    with mock.patch("click.testing._NamedTextIOWrapper.isatty", return_value=True):
        return click.unstyle((await piped(at, line, token)).output)


async def doctor(at: Bed, options: str = "") -> str:
    state = ClusterState((Replica("a", at.api.url, status("a")),))
    with mock.patch(
        "registry.commands.diagnose.doctor.command.cluster_state", return_value=state
    ):
        return await shown(at, f"doctor {options}")
