"""`registry dev`: a local cluster, optionally with tokens and TLS, or with a demo."""

from registry.commands.get_started.dev.command import dev

__all__ = ["dev"]
