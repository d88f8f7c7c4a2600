"""How long registrations live: lease time, deadlines, expiry, heartbeats."""
