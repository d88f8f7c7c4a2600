"""``PUT`` and ``DELETE /v1/kv/KEY``. Each is a transaction of one operation."""

from registry.errors import InvalidField, SessionRefused
from registry.http.answers import Answer
from registry.http.guard import user_of
from registry.http.request import Request
from registry.protocols.consul.keys import options, permissions
from registry.protocols.consul.keys.documents import boolean_reply
from registry.protocols.frontend import Context
from registry.protocols.plain_errors import shown
from registry.state.catalog.outcomes import Code
from registry.state.keys.commands import Operation, Verb
from registry.state.keys.limits import MAX_VALUE_BYTES

_VERBS = {
    "": Verb.SET,
    "cas": Verb.SET_IF,
    "acquire": Verb.LOCK,
    "release": Verb.UNLOCK,
}
# OpenTofu splits its state into chunks if the error message contains "too large".
TOO_LARGE = f"Request body too large, max size: {MAX_VALUE_BYTES} bytes"


class KeyWritePaths:
    def __init__(self, context: Context) -> None:
        self._context = context
        self._writes = context.key_writes

    async def put(self, request: Request) -> Answer:
        """Set, lock or unlock a key."""
        context, key = self._context, options.named_key(request)
        verb, flags, position, session_id = Verb.SET, 0, 0, ""
        if request.query:
            option = options.one_of(request, "cas", "acquire", "release")
            verb, flags = _VERBS[option], options.number(request, "flags")
            position = options.number(request, "cas")
            if verb in (Verb.LOCK, Verb.UNLOCK):
                session_id = request.query[option][: options.MAX_SESSION_ID_CHARS]
                if not session_id:
                    raise SessionRefused("missing session", field=option)
        permissions.permit_operation(request, context, Operation(verb, key))
        value = await options.secret_body(context, request, MAX_VALUE_BYTES, TOO_LARGE)
        operation = Operation(verb, key, value, flags, position, session_id)
        client = permissions.client_name(request)
        code = await self._writes.write(
            operation, client, context.deadline_s(), user_of(request)
        )
        # Patroni looks for the words "invalid session".
        if code is Code.UNKNOWN_SESSION:
            raise SessionRefused(
                f"invalid session {shown(session_id)}", field="acquire"
            )
        return boolean_reply(code is Code.OK)

    async def delete(self, request: Request) -> Answer:
        """Delete one key, or all keys under a prefix."""
        context, option = self._context, options.one_of(request, "recurse", "cas")
        if option == "recurse":
            operation = Operation(Verb.DELETE_TREE, options.key_of(request))
            permissions.permit_operation(request, context, operation)
            await self._writes.delete_tree(operation.key, context.deadline_s)
            return boolean_reply(is_true=True)
        operation = Operation(
            Verb.DELETE_IF if option else Verb.DELETE,
            options.named_key(request),
            position=options.number(request, "cas"),
        )
        permissions.permit_operation(request, context, operation)
        code = await self._writes.write(
            operation, "", context.deadline_s(), user_of(request)
        )
        return boolean_reply(code is Code.OK)

    async def without_key(self, _request: Request) -> Answer:
        """Refuse a write to ``/v1/kv``. The path for all keys needs a final slash."""
        raise InvalidField("Missing key name: write /v1/kv/KEY", field="key")
