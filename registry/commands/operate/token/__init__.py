"""`registry token`: manages the tokens of the cluster, or those of a file."""
