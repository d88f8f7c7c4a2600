"""The commands of `registry sync`. Their engine is ``registry.sync``."""
