"""Rules for addresses, labels, remote names, and the names that a token may see."""
