"""Keys and sessions: a second pure state machine, on the same log as the catalog."""
