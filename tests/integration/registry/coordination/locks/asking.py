"""Requests about locks, and what the leader and other replicas do meanwhile."""

import asyncio
from typing import Any

from registry.replication.proposals import encode
from registry.state.keys.records import Terms
from registry.state.locks.commands import ExpireLocks, TakeLock
from tests.support.api.harness import Answer, Harness
from tests.support.until import until

Headers = dict[str, str] | None


async def take(api: Harness, path: str, by: Headers = None, **terms: Any) -> Answer:
    return await api.request("PUT", f"/locks/{path}", body=terms or None, headers=by)


async def renew(api: Harness, path: str, by: Headers = None) -> Answer:
    return await api.request("POST", f"/locks/{path}", headers=by)


async def delete(api: Harness, path: str, by: Headers = None) -> Answer:
    return await api.request("DELETE", f"/locks/{path}", headers=by)


async def state(api: Harness, name: str, by: Headers = None) -> object:
    return (await api.get(f"/locks/{name}", by)).json["state"]


def told(answer: Answer) -> str:
    """Return the status of a success, or the code and the text of an error."""
    if answer.status < 400:
        return str(answer.status)
    return f"{answer.code}: {answer.json['detail']}"


async def end_delay(api: Harness, name: str) -> None:
    command = ExpireLocks(delays=(name,), seen=api.consensus.index, at_ms=0)
    await api.cases.proposals.propose(command, deadline_s=api.context.deadline_s())


async def fill(api: Harness, names: list[str]) -> None:
    """Grant many locks, as through another replica."""
    terms = Terms(15.0, owner="/id", name="elsewhere")
    commands = [encode(TakeLock(session_id=n, terms=terms, at_ms=0)) for n in names]
    for start in range(0, len(commands), 250):
        some, deadline_s = commands[start : start + 250], api.context.deadline_s()
        await api.consensus.propose_all(some, tuple, deadline_s=deadline_s)
        api.context.quotas.follow_growth()


async def waiting(
    api: Harness, path: str, by: Headers = None, *, index: int = 0, more: str = ""
) -> asyncio.Task[Answer]:
    """Start a blocking read, and return when the replica holds it."""
    watchers, index = api.context.watchers, index or api.consensus.index
    before = watchers.count
    task = asyncio.create_task(api.get(f"{path}?index={index}&wait=5m{more}", by))
    await until(lambda: watchers.count > before or task.done())
    assert not task.done(), task.result().body
    return task
