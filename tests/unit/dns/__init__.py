"""DNS without sockets."""
