"""Lists the machines that instances run on, and sets their maintenance."""
