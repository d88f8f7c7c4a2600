"""The HTTP server without a socket: access, parsing, problems and warnings."""
