"""The table of HTTP exchanges, which `test_exchanges.py` runs on every way."""
