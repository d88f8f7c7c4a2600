"""The kinds of log entries. An entry's first byte is its kind, as in PySyncObj."""

# The rest of the entry is a batch of commands (see `ledger`).
REGULAR = b"\x00"

# An entry without content. A leader begins its term with such an entry, and every log
# starts with one.
NO_OP = b"\x01"

# The rest of the entry is a member list (see `members`). PySyncObj has no such kind of
# entry.
MEMBERS = b"\x04"

# One entry of the Raft log: (command, index, term). The first byte of the command is
# one of the kinds above.
LogEntry = tuple[bytes, int, int]
