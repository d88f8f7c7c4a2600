"""Our plugins of pytest. tests/conftest.py loads them."""
