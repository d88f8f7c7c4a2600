"""A simulated replica that admits clients and manages tokens. Only HTTP is left out."""

from collections.abc import Sequence
from contextvars import ContextVar
from functools import partial
from typing import Any

from registry.errors import NotPermitted, TokenUnconfirmed, Unauthenticated
from registry.http.access import token_file
from registry.http.access.accounts import Account
from registry.http.access.admission import Admission
from registry.http.access.gate import Gate
from registry.http.access.grants import STRANGER, Permission
from registry.http.access.managing.manager import Author, TokenManager
from registry.http.request import ConnectionPeer
from registry.state.catalog.tokens.entries import TokenEntry
from registry.wire.tokens import TokensConfirmed
from tests.programs.simulation.duty_replica import DutyReplica
from tests.programs.tokens.clients import ADMIN, FILE, Order
from tests.programs.tokens.judge import Op, Result, Token

ISSUER = '[[issuer]]\nname = "company"\nurl = "https://company.invalid"\n'
BY = Author(lambda: ADMIN, within_s=2.0)
# The read replicas that were connected when this task last asked for confirmations.
CONNECTED: ContextVar[Sequence[str]] = ContextVar("connected", default=())


def entry_of(token: Token, **rights: Any) -> TokenEntry:
    """Return the entry that recognizes a token."""
    sha256 = token.secret and token_file.digest_of(token.secret).hex()
    return TokenEntry(token.name, sha256, token.certificate, **rights)


class TokenReplica(DutyReplica):
    """Adds the gate, the admission and the use case."""

    def __init__(self, *arguments: Any, **named: Any) -> None:
        super().__init__(*arguments, **named)
        context, consensus = self.context, self.consensus
        file = token_file.read(FILE + ISSUER)
        self._gate = Gate(file, lambda: context.clock.wall_ms() / 1000)
        self._gate.follow(context)
        self._admission = Admission(self._gate, context, consensus)
        self._manager = TokenManager(context, self._gate, consensus, consensus)

    async def ask(self, *question: Any, deadline_s: float) -> dict[str, bytes | None]:
        """Note the read replicas that are connected at this moment."""
        CONNECTED.set([one.node_id for one in self.status().readers])
        return await super().ask(*question, deadline_s=deadline_s)

    @property
    def is_synced(self) -> bool:
        """True if its disk has all that it has applied."""
        if self.status().is_reader:
            return False
        return self._running().journal.durable_index >= self.applied_index

    @property
    def waits_with_whole_log(self) -> bool:
        """True if it has applied its log as a member, and has heard no leader yet."""
        view = self.status()
        if view.is_reader:
            return False
        is_member = self._running().eligibility.may_vote()
        is_applied = view.applied_index == view.last_index
        return is_member and is_applied and view.contact_age_s is None

    async def use(self, token: Token, op: Op) -> Result:
        """Admit a request, as the guard does."""
        admit = self._gate.admit
        if op == "key":
            admit = partial(self._gate.admit_optional, permission=Permission.READ_KEYS)
        caller = ConnectionPeer("client", names=token.certificate.split())
        try:
            grant = await self._admission.admit(
                admit, caller, token.secret or None, is_read=op != "write"
            )
        except TokenUnconfirmed:
            return Result.TRY_AGAIN
        except Unauthenticated:
            return Result.UNKNOWN
        except NotPermitted:
            return Result.FORBIDDEN
        return Result.NO_KEY if grant is STRANGER else Result.ADMITTED

    async def admit_group(self, group: str) -> None:
        entry = TokenEntry(group, issuer="company", group=(group,), register=(group,))
        await self._manager.create(BY, entry)

    async def remove_group(self, group: str) -> None:
        await self._manager.remove(BY, group)

    def entries_for(self, *groups: str) -> list[str]:
        """Return the names of the entries that admit a person in these groups."""
        person = Account("", "ann", tuple(("company", group) for group in groups))
        grants = self._gate.cluster.grants_of_account(["company"], person)
        return [grant.name for grant in grants]

    async def manage(self, order: Order) -> TokensConfirmed:
        """Call the use case, as the routes do."""
        manager, entry = self._manager, entry_of(order.token, **order.rights)
        time_ms = int(order.seconds * 1000)
        match order.verb:
            case "create":
                return await manager.create(BY, entry)
            case "import":
                return await manager.import_entries(BY, [entry])
            case "change":
                return await manager.change(BY, entry.name, order.rights)
            case "expire":
                return await manager.change(BY, entry.name, {}, time_ms)
            case "rotate":
                return await manager.rotate(BY, entry.name, entry.sha256, time_ms)
            case "remove":
                return await manager.remove(BY, entry.name)
