"""Makes calls to other services: their tries and retries, and their reports."""
