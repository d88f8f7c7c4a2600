"""What every request to another server needs: TLS, and a limit on the response."""
