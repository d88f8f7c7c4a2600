"""`registry keys`: the commands that read and write the key-value store."""
