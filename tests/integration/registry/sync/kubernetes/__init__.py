"""`registry sync kubernetes` without a real API server."""
