"""The use cases of keys and sessions: write, read what is current, and watch."""
