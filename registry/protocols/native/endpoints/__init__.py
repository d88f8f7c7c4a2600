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

# The name of the policy's JSON schema. Both request bodies and responses use that
# schema.
POLICY = "Policy"
# Describes a response body: one type, or a tuple of possible types. A string is either
# a content type or POLICY.
Content = type | GenericAlias | str | tuple[type, ...]


@dataclass(frozen=True, slots=True)
class Endpoint:
    """Declares one route. Use it as the decorator of a handler in ``Endpoints``.

    The router, the permission check, the hints in error messages and the OpenAPI
    document all read this declaration.
    """

    # The method and the path, such as ``GET /services``.
    operation: str
    about: str
    _: KW_ONLY
    # The permission that a client needs. If the rule does not say for which services,
    # the handler must check the permission for each service itself.
    rule: Rule
    # The queue in which this route's requests wait under overload.
    priority: Priority = Priority.FIRST
    # True if simple requests may bypass aiohttp. The response must not be a stream.
    is_fast: bool = False
    # False if HEAD must be refused: on some routes it would count as a load balancing
    # pick, or would never finish.
    allows_head: bool = True
    # The query options and headers that the route accepts. Path parameters need not be
    # listed, because they are looked up by their names in `operation`.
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
    # If set, the OpenAPI document lists the route after the operation named here,
    # instead of with the route's own group.
    after: str = ""

    def __call__[Method](self, handler: Method) -> Method:
        vars(handler).setdefault("endpoints", []).insert(0, self)
        return handler


class Endpoints:
    """A group of handlers.

    Each handler parses a request, calls a use case, and renders the response.
    """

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
        """Like ``_service_id``, but raise RemoteInstance for another datacenter's id.

        Writes use this, because only a link may change such an instance.
        """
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
