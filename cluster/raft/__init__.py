"""The only package that imports PySyncObj: its Raft core, and our fixes for it."""
