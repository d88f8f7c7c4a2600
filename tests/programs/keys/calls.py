"""What the clients of keys and sessions record. The judge knows nothing else."""

import msgspec

# The value of a key that is absent.
ABSENT = ""


class KeyCall(
    msgspec.Struct, frozen=True, gc=False, tag="key_call", omit_defaults=True
):
    """One request that may have reached a replica."""

    replica: str
    # On a key or a tree: ``get``, ``set``, ``cas``, ``delete``, ``lock``, ``unlock``.
    # On a session: ``open``, ``renew``, ``info``, ``destroy``.
    # ``overdue`` is no request: ``value`` says what has not happened in the end.
    op: str
    invoked_s: float
    returned_s: float
    # None after a 500, or without an answer: it may take effect at any later time.
    # For ``renew`` and ``info``, False says that the session is gone.
    result: bool | None = None
    key: str = ""
    # What was written or read.
    value: str = ABSENT
    # The session of the request; for ``get``, the one that holds the key.
    session: str = ""
    # The index in the answer to a ``get``.
    index: int = 0
    # The answer that the client had before a ``cas`` or a blocking ``get``.
    known_index: int = 0
    known_value: str = ABSENT
    known_session: str = ""
    # The terms that the client asked for in an ``open``.
    ttl_s: float = 0.0
    lock_delay_s: float = 0.0
    deletes_keys: bool = False

    def __str__(self) -> str:
        subject = " ".join(filter(None, (self.key, self.value, self.session[:8])))
        span = f"{self.invoked_s:.3f} to {self.returned_s:.3f}"
        return f"{self.op} ({subject} at {self.replica}, {span}: {self.result})"
