"""Builds the registrations of all tests.

To send one, use ``Harness.add`` or ``Harness.register`` in this process, and
``duties.register`` or ``duties.try_register`` with a URL.
"""

from typing import Any

from registry.state.catalog.commands import Register


def registration(
    name: str = "web", host: str = "10.0.0.1", port: int = 80, **fields: Any
) -> dict[str, Any]:
    """Return a body for ``POST /register``."""
    return {"name": name, "host": host, "port": port, **fields}


def register_command(service_id: str, *address: Any, **fields: Any) -> Register:
    """Return the catalog's command. ``address`` is the name, the host and the port."""
    usual = {"service_id": service_id, "at_ms": 0, "ttl_seconds": 300.0}
    return Register(**usual | registration(*address, **fields))
