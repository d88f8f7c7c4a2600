"""A pure state machine for native locks and elections, stored as sessions."""
