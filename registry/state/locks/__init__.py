"""Our own locks and elections. They are sessions, in a store of their own. Pure."""
