"""The transport without sockets: keys, framing, seals, handshake."""
