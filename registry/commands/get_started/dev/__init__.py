"""`registry dev`: a local cluster, with tokens and TLS or with a demo on request."""

from registry.commands.get_started.dev.command import dev

__all__ = ["dev"]
