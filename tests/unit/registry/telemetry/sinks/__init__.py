"""Log shipping without sockets, in virtual time."""
