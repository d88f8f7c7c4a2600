"""The replicated catalog: it applies commands, and offers read-only views. No I/O."""
