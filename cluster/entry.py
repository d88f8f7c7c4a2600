"""The kinds of log entries. An entry's first byte is its kind, as in PySyncObj."""

# A batch follows (see `ledger`).
REGULAR = b"\x00"

# The entry with which a leader begins its term, and the base of every log.
NO_OP = b"\x01"

# A list of members follows (see `members`); PySyncObj has no such kind.
MEMBERS = b"\x04"

# (command, index, term).
LogEntry = tuple[bytes, int, int]
