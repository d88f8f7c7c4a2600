"""The pool with real worker processes."""
