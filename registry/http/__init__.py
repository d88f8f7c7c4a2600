"""The HTTP server that all protocols share. The routes are defined elsewhere."""
