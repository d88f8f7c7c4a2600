"""Puts commands into the log and returns their outcomes.

This module encodes each command, and sets the schema that it needs. If the calling task
is cancelled, its command is dropped. But a command that was already proposed may still
take effect.
"""

import asyncio
from collections.abc import Callable, Sequence
from typing import Protocol

import msgspec

from registry.errors import RegistryError
from registry.ports import LEFT_OUT, Applied, Clock, Consensus, Withdrawn
from registry.replication.readiness import is_leader_silent
from registry.state.catalog.commands import SCHEMA, AnyCommand, needing
from registry.state.catalog.outcomes import Code, Outcome, decode
from registry.state.catalog.rules import SchemaRules, rules_of
from registry.state.keys.commands import AnyKeyCommand
from registry.state.locks.commands import AnyLockCommand
from registry.wire.versions import NONE_YET

TOOK_EFFECT = frozenset((Code.OK, Code.REVIVED, Code.UNCHANGED))

encode = msgspec.msgpack.Encoder().encode


Proposable = AnyCommand | AnyKeyCommand | AnyLockCommand


def with_schema[Command: Proposable](command: Command) -> Command:
    """Return the command with the schema that it needs."""
    schema = needing(command)
    if command.schema == schema:
        return command
    return msgspec.structs.replace(command, schema=schema)


class ProposalObserver(Protocol):
    """Counts the proposals by result. It must not block."""

    def observe_proposal(self, result: str, latency_s: float, count: int = 1) -> None:
        """Count ``count`` proposals with this result.

        ``result`` is ``committed``, ``refused``, ``withdrawn`` or an error's code.
        """


class Proposals:
    """Proposes commands for the requests and background tasks of one replica."""

    def __init__(
        self, consensus: Consensus, clock: Clock, observer: ProposalObserver
    ) -> None:
        self._consensus = consensus
        self._clock = clock
        self._observer = observer
        # A hook that runs before each command, so that batched heartbeats can join the
        # same log entry. If it returns True, the command waits one iteration of the
        # event loop, which lets the heartbeats go first.
        self.before_each: Callable[[], bool] = lambda: False

    def has_leader(self) -> bool:
        """True if this replica has recently heard from a leader."""
        return not is_leader_silent(self._consensus.view())

    def agreed_rules(self) -> SchemaRules:
        """Return the schema rules for new commands.

        If the cluster's agreed schema is not known, return the newest rules.
        """
        view = self._consensus.view()
        is_known = view.caught_up and view.written_schema > NONE_YET
        return rules_of(view.written_schema if is_known else SCHEMA)

    async def propose(
        self, command: Proposable, *, deadline_s: float, alone: bool = True
    ) -> Applied[Outcome]:
        """Replicate one command. Raises a NotReplicated error, or OutcomeUnknown.

        ``alone=False`` skips the ``before_each`` hook. It is for the command that the
        hook itself proposes.
        """
        if alone and self.before_each():
            await asyncio.sleep(0)
        started_s = self._clock.now_s()
        command = with_schema(command)
        encoded = encode(command)
        try:
            applied = await self._consensus.propose(
                encoded, deadline_s=deadline_s, schema=command.schema
            )
        except RegistryError as error:
            self._observer.observe_proposal(error.code, self._clock.now_s() - started_s)
            raise
        outcome = decode(applied.outcome)
        result = "committed" if outcome.code in TOOK_EFFECT else "refused"
        self._observer.observe_proposal(result, self._clock.now_s() - started_s)
        return Applied(applied.position, outcome)

    async def propose_all(
        self,
        commands: Sequence[bytes],
        withdrawn: Withdrawn,
        *,
        schema: int,
        deadline_s: float,
        alone: bool = True,
    ) -> Applied[dict[int, Code | None]]:
        """Replicate commands in one entry; see ``Consensus.propose_all``.

        The commands must come from ``encode``, and must all need the schema ``schema``.
        The result maps the position of each command that did not take effect to its
        error code, or to None if the command was withdrawn. For ``alone``, see
        ``propose``.
        """
        if alone and self.before_each():
            await asyncio.sleep(0)
        started_s, observe = self._clock.now_s(), self._observer.observe_proposal
        try:
            applied = await self._consensus.propose_all(
                commands, withdrawn, deadline_s=deadline_s, schema=schema
            )
        except RegistryError as error:
            observe(error.code, self._clock.now_s() - started_s, len(commands))
            raise
        took_s = self._clock.now_s() - started_s
        failed: dict[int, Code | None] = {}
        for place, outcome in enumerate(applied.outcome):
            code = None if outcome == LEFT_OUT else decode(outcome).code
            if code not in TOOK_EFFECT:
                failed[place] = code
                observe("withdrawn" if code is None else "refused", took_s)
        observe("committed", took_s, len(commands) - len(failed))
        return Applied(applied.position, failed)
