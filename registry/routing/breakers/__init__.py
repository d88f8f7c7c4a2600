"""Circuit breakers: when an instance is ejected, and how it returns."""
