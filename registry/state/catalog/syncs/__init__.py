"""What the catalog stores about syncs and their copies."""
