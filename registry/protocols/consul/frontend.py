"""Wires the parts of Consul's HTTP API."""

from registry.protocols.frontend import Frontend, UseCases


class ConsulFrontend(Frontend):
    def __init__(self, uses: UseCases) -> None:
        self._uses = uses
