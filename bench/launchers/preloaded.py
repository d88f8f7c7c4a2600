"""What the fork server does once, so that no replica of a test has to."""

import gc

import registry.cli
import registry.commands.operate.serve
import registry.commands.root
import registry.node.node  # noqa: F401

# Otherwise each replica's first collection would visit, and so copy, all of it.
gc.collect()
gc.freeze()
