"""Health checks, and the expiry of registrations, sessions and locks."""
