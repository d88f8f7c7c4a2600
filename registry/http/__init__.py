"""The HTTP server that all protocols share. It knows no route."""
