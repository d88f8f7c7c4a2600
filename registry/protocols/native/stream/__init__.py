"""`GET /events` and blocking queries."""
