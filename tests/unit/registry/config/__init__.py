"""Settings, their sources, and the rules between them."""
