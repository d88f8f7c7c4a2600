"""What the catalog stores about outages, callers, setbacks and expectations. Pure."""
