"""Worker processes, which probe for the leader on its other cores."""
