"""One file for each group of routes."""

from collections.abc import Callable
from typing import TypeVar

from aiohttp.typedefs import Handler

from registry.http.guard import full_id
from registry.http.request import Request
from registry.model import ServiceId
from registry.protocols.frontend import Context
from registry.protocols.native.messages import parameters
from registry.syncs.linked import refuse_copy

Method = TypeVar("Method")


def handles(operation: str) -> Callable[[Method], Method]:
    """Make a method of ``Endpoints`` the handler of, say, ``GET /services``."""

    def mark(method: Method) -> Method:
        vars(method)["operation"] = operation
        return method

    return mark


class Endpoints:
    """A group of handlers. A handler parses, calls a use case, and renders."""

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

    def handlers(self) -> dict[str, Handler]:
        """Return the handlers of this group by their operations."""
        return {
            method.operation: getattr(self, name)
            for name, method in vars(type(self)).items()
            if hasattr(method, "operation")
        }
