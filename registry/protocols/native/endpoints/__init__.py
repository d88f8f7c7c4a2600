"""One file for each group of routes."""

from collections.abc import Iterator, Mapping
from dataclasses import KW_ONLY, dataclass, field
from types import GenericAlias
from typing import ClassVar

from registry.discovery.copies.linked import refuse_copy
from registry.http.access.rules import Rule
from registry.http.connections.request_queue import Priority
from registry.http.guard import full_id
from registry.http.mounts import Route
from registry.http.request import Request
from registry.model import ServiceId
from registry.protocols.frontend import Context
from registry.protocols.native.messages import parameters
from registry.protocols.native.problems import Problems
from registry.wire.fields import Schema, Table

# The name of the policy's schema, which is both a request body and a response.
POLICY = "Policy"
# A type, or several possible ones. A string is a content type, or POLICY.
Content = type | GenericAlias | str | tuple[type, ...]


@dataclass(frozen=True, slots=True)
class Endpoint:
    """Declares one route, as the decorator of its handler in ``Endpoints``.

    The router, the guard, the hints and the OpenAPI document all read this declaration.
    """

    # The method and the path, such as ``GET /services``.
    operation: str
    about: str
    _: KW_ONLY
    # The needed permission. If it names no services, the handler must check them.
    rule: Rule
    # The queue in which its requests wait under overload.
    priority: Priority = Priority.FIRST
    # True if simple requests may bypass aiohttp. The response must not be a stream.
    is_fast: bool = False
    # False for a GET whose HEAD would use up a pick, or never end.
    allows_head: bool = True
    # Options and headers. Parameters in the path are found by their names.
    takes: Table = ()
    body: Schema | str | None = None
    is_body_needed: bool = True
    # An example of the body.
    example: Mapping[str, object] = field(default_factory=dict)
    answer: Content
    status: int = 200
    # Headers that only this response has.
    headers: tuple[str, ...] = ()
    # Responses with an error status that are not problem documents.
    others: Mapping[int, type] = field(default_factory=dict)
    # The errors that this route can return, besides those common to all routes.
    refused: Problems = ()
    # If set, the document lists the route after this operation, not with its own group.
    after: str = ""

    def __call__[Method](self, handler: Method) -> Method:
        vars(handler).setdefault("endpoints", []).insert(0, self)
        return handler


class Endpoints:
    """A group of handlers. A handler parses, calls a use case, and renders."""

    # The heading in the OpenAPI document.
    subject: ClassVar[str]

    def __init__(self, context: Context) -> None:
        self._context = context

    async def _service_id(self, request: Request) -> ServiceId:
        """Return the full id of the registration that the path names."""
        sent = parameters.ANY_ID.read(request)
        if not self._context.short_ids.may_be_short(sent):
            return sent
        return await full_id(self._context, request)

    async def _own_id(self, request: Request) -> ServiceId:
        """Like ``_service_id``, for a write. Raises RemoteInstance."""
        service_id = await self._service_id(request)
        refuse_copy(self._context.catalog, service_id)
        return parameters.ID.check(service_id)

    @classmethod
    def declared(cls) -> Iterator[tuple[Endpoint, str]]:
        """Yield each endpoint with its handler's name, in the order of the source."""
        for name, handler in vars(cls).items():
            for endpoint in getattr(handler, "endpoints", ()):
                yield endpoint, name

    def routes(self) -> Iterator[Route]:
        """Yield the routes of this group."""
        for one, name in self.declared():
            method, path = one.operation.split()
            handler, rule = getattr(self, name), one.rule
            yield Route(
                method, path, handler, rule, one.priority, one.allows_head, one.is_fast
            )
