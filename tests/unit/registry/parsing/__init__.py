"""People's texts, as they are read and shown."""
