"""Lists the machines that instances run on, and begins and ends their maintenance."""
