"""The checks of `registry doctor`: one module per subject, one function per check."""
