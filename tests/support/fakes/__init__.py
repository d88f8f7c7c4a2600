"""Stand-ins for transports and other servers. bench/fakes/ has clocks and the log."""
