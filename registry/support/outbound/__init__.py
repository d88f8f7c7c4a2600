"""What every request to another server needs: TLS, and a bound on the answer."""
