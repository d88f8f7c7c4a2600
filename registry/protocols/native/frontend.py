"""Wires the parts of our own API: endpoints and hints."""

from functools import partial

from registry.http.mounts import Mount
from registry.http.problems import error_response
from registry.protocols.frontend import Frontend
from registry.protocols.native.api import GROUPS
from registry.protocols.native.hints.advice import advise, needs_hints
from registry.protocols.native.hints.nearly_right import (
    corrected,
    leave_out_wrong_values,
)
from registry.protocols.native.messages import options
from registry.protocols.native.stream.endpoint import EventsApi


class NativeFrontend(Frontend):
    def mount(self) -> Mount:
        context = self._context
        groups = [make(context) for make in GROUPS]
        (events,) = (group for group in groups if isinstance(group, EventsApi))

        def end_watches() -> None:
            events.stop()
            context.watch.close()

        return Mount(
            prefix="",
            routes=[route for group in groups for route in group.routes()],
            authorization=lambda request: request.headers.get("Authorization"),
            error_response=error_response,
            end_watches=end_watches,
            before_routing=corrected,
            before_guard=leave_out_wrong_values,
            before_handler=partial(advise, context.catalog),
            needs_hints=needs_hints,
            varying=(options.POLICIES.name,),
        )
