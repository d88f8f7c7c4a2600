"""The routes of locks and elections."""
