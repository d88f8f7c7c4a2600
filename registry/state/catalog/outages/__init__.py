"""What the catalog stores about outages, callers, failures and expected sizes."""
