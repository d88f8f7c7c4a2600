"""The page at `GET /`, in a real browser: `make test-browser`."""
