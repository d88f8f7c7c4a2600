"""DNS over real sockets."""
