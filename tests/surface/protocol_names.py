"""The paths of other protocols, which are not in the OpenAPI document."""

from registry.http.access.rules import Rule
from registry.protocols import PROTOCOLS
from registry.protocols.native.frontend import NativeFrontend
from tests.support.api.protocols import protocol_context
from tests.support.api.use_cases import UseCases
from tests.surface.names import Names


def protocol_names() -> dict[str, Names]:
    """Return the routes with the right that each needs, by the protocol's folder."""
    mounts = {
        make.__module__.split(".")[-2]: make(protocol_context(UseCases())).mount()
        for make in PROTOCOLS
        if make is not NativeFrontend
    }
    return {
        protocol: {
            route.operation: f"route; needs {_needed(route.rule)}"
            for route in mount.routes
        }
        for protocol, mount in mounts.items()
        if mount is not None
    }


def _needed(rule: Rule) -> str:
    """An optional rule lets every client pass; its right only changes the answer."""
    return "no token" if rule.is_optional or not rule.permission else rule.permission
