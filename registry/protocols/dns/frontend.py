"""Wires the parts of DNS."""

from registry.protocols.frontend import Frontend, UseCases


class DnsFrontend(Frontend):
    def __init__(self, uses: UseCases) -> None:
        self._uses = uses
