"""The imports that the fork server does once for all replicas."""

import gc

import registry.cli
import registry.commands.operate.serve
import registry.commands.root
import registry.node.node  # noqa: F401

# Otherwise each replica's first collection would visit, and so copy, all of it.
gc.collect()
gc.freeze()
