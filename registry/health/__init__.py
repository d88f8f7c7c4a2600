"""Health checks, and the leases after which registrations, sessions and locks end."""
