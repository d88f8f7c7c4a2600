"""`/tokens`: administrators manage the cluster's tokens."""

from typing import Any

import msgspec
from aiohttp import web

from registry.errors import (
    InvalidField,
    TokenConflict,
    TokensNotReady,
    TooManyTokens,
    UnknownTokenName,
)
from registry.http.access.gate import demand
from registry.http.access.grants import EVERY, Permission
from registry.http.access.managing.manager import Author, TokenManager
from registry.http.access.managing.survey import TokenPageQuery
from registry.http.access.rules import ADMIN
from registry.http.access.token_file import digest_of, mint
from registry.http.answers import INDEX_HEADER, fast_struct_response, read_headers
from registry.http.guard import grant_of
from registry.http.reading.parse import SUBJECT
from registry.protocols.frontend import Context
from registry.protocols.native import problems
from registry.protocols.native.endpoints import Endpoint, Endpoints
from registry.protocols.native.messages import options, parameters, tokens
from registry.protocols.native.problems import Problems
from registry.protocols.native.rules import READ_ADMIN
from registry.wire.fields import Table, described
from registry.wire.tokens import (
    DEFAULT_OVERLAP_S,
    MAX_IMPORT_BYTES,
    TokenList,
    TokensConfirmed,
    TokensImported,
    TokenWritten,
)

_NO_STORE = {"Cache-Control": "no-store"}

_TOKENS: Problems = (*problems.WRITE, *problems.BODY, TokensNotReady)
_TOKEN: Problems = (*_TOKENS, UnknownTokenName, TokenConflict, TooManyTokens)


class TokensApi(Endpoints):
    """Handlers for tokens."""

    subject = "Tokens"

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        gate, consensus = context.gate, context.consensus
        self._manager = TokenManager(context, gate, consensus, context.members)

    @Endpoint(
        "GET /tokens",
        "The tokens of the cluster and of all members' files",
        rule=READ_ADMIN,
        takes=(*options.CONSISTENCY, *tokens.PAGE),
        answer=TokenList,
        refused=problems.READ,
    )
    async def page(self, request: web.Request) -> web.Response:
        given = parameters.values(tokens.PAGE, request.query)
        wanted = TokenPageQuery(given.pop("limit", options.MAX_PAGE), **given)
        provenance = await self._context.reach(options.consistency(request.rel_url))
        headers = read_headers(self._context.catalog.index, provenance)
        page = await self._manager.survey.page(wanted)
        self._author(request).judge()
        return fast_struct_response(page, headers | _NO_STORE)

    @Endpoint(
        "POST /tokens",
        "Create a token. Only this answer has its secret",
        rule=ADMIN,
        body=described("NewToken", "An entry as in the file.", tokens.CREATE),
        example={"name": "shop", "register": ["shop"], "discover": ["*"]},
        answer=TokenWritten,
        status=201,
        refused=_TOKEN,
    )
    async def create(self, request: web.Request) -> web.Response:
        sent = await self._read(request, tokens.CREATE)
        secret, life_ms = sent.pop("secret", None), sent.pop("expires_seconds", 0)
        entry = tokens.entry_of(sent)
        request[SUBJECT] |= {"token_name": entry.name[:100]}
        if secret or not (entry.certificate or entry.accounts):
            secret, sha256 = _minted(secret)
            entry = msgspec.structs.replace(entry, sha256=sha256)
        written = await self._manager.create(self._author(request), entry, life_ms)
        written.secret = secret
        response = self._answer(written)
        response.set_status(201)
        return response

    @Endpoint(
        "PATCH /tokens/{token_name}",
        "Replace some rights or the expiry. A `per_second` of 0 lifts the limit",
        rule=ADMIN,
        body=described("TokenChange", "The fields to replace.", tokens.CHANGE),
        example={"register": ["shop", "shop-*"]},
        answer=TokenWritten,
        refused=_TOKEN,
    )
    async def change(self, request: web.Request) -> web.Response:
        by, name = self._author(request), parameters.TOKEN.read(request)
        sent = await self._read(request, tokens.CHANGE)
        life_ms, entry_id = sent.pop("expires_seconds", None), sent.pop("id", "")
        permissions = tokens.permissions_of(sent)
        written = await self._manager.change(by, name, permissions, life_ms, entry_id)
        return self._answer(written)

    @Endpoint(
        "POST /tokens/{token_name}/rotate",
        "Make a new secret with the same rights and lifetime",
        rule=ADMIN,
        body=described("TokenRotation", "The terms of a rotation.", tokens.ROTATE),
        is_body_needed=False,
        example={"overlap_seconds": 3600},
        answer=TokenWritten,
        refused=_TOKEN,
    )
    async def rotate(self, request: web.Request) -> web.Response:
        by, name = self._author(request), parameters.TOKEN.read(request)
        sent = await self._read(request, tokens.ROTATE)
        secret, sha256 = _minted(sent.get("secret"))
        overlap_ms = sent.get("overlap_seconds", DEFAULT_OVERLAP_S * 1000)
        life_ms, entry_id = sent.get("expires_seconds"), sent.get("id", "")
        written = await self._manager.rotate(
            by, name, sha256, overlap_ms, life_ms, entry_id
        )
        written.secret = secret
        return self._answer(written)

    @Endpoint(
        "DELETE /tokens/{token_name}",
        "Remove a token. A repeated request checks where it still works",
        rule=ADMIN,
        takes=(tokens.KEEP_NEWEST, tokens.ID),
        answer=TokenWritten,
        refused=(*_TOKENS, UnknownTokenName),
    )
    async def remove(self, request: web.Request) -> web.Response:
        by, name = self._author(request), parameters.TOKEN.read(request)
        sent = await self._read(request, (), tokens.KEEP_NEWEST, tokens.ID)
        keep_newest, entry_id = sent.get("keep_newest", False), sent.get("id", "")
        if entry_id and keep_newest:
            raise InvalidField("id contradicts keep_newest")
        written = await self._manager.remove(
            by, name, keep_newest=keep_newest, entry_id=entry_id
        )
        return self._answer(written)

    @Endpoint(
        "POST /tokens/import",
        "Copy entries of a tokens file. It never overwrites or revives an entry",
        rule=ADMIN,
        body=described("TokenImport", "Entries of a file.", tokens.IMPORT),
        example={"tokens": [{"name": "web", "certificate": "web.example.com"}]},
        answer=TokensImported,
        refused=_TOKENS,
    )
    async def import_entries(self, request: web.Request) -> web.Response:
        sent = (await self._read(request, tokens.IMPORT))["tokens"]
        lane = self._context.pacer.lane("tokens")
        entries = [tokens.entry_of(one) async for one in lane.paced(sent)]
        result = await self._manager.import_entries(self._author(request), entries)
        names = [one.name for one in result.entries if one.fate == "imported"]
        request[SUBJECT] = {
            "token_name": ", ".join(names[:10]),
            "count": str(len(names)),
        }
        return self._answer(result)

    @Endpoint(
        "POST /tokens/review",
        "Confirm that the tokens are right after a restore",
        rule=ADMIN,
        answer=TokensConfirmed,
        refused=_TOKENS,
    )
    async def review(self, request: web.Request) -> web.Response:
        return self._answer(await self._manager.review(self._author(request)))

    async def _read(
        self, request: web.Request, table: Table, *known: parameters.Option[Any]
    ) -> dict[str, Any]:
        """Parse the body and options of a write.

        The body is not stored on the request, because it may hold a secret, and the
        logs would read it from there.
        """
        rule = f"this body may have at most {MAX_IMPORT_BYTES} bytes"
        body = await self._context.read_large_body(request, MAX_IMPORT_BYTES, rule)
        sent = tokens.read(body, table, request.query, known)
        if table is not tokens.IMPORT:
            request[SUBJECT] = {"fields": tokens.for_audit(sent)}
        return sent

    def _author(self, request: web.Request) -> Author:
        def judge() -> str:
            authorization = request.headers.get("Authorization")
            grant = grant_of(request, self._context.gate, authorization)
            demand(grant, Permission.ADMIN, EVERY, is_local=True)
            return grant.name if grant else ""

        return Author(judge, self._context.config.request_deadline_seconds)

    def _answer(self, answer: msgspec.Struct) -> web.Response:
        headers = {INDEX_HEADER: str(self._context.catalog.index)}
        return fast_struct_response(answer, headers | _NO_STORE)


def _minted(secret: str | None) -> tuple[str, str]:
    return (secret, digest_of(secret).hex()) if secret else mint(for_cluster=True)
