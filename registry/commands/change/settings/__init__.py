"""`registry apply` and `registry dump`: expectations, policies and keys in files.

files    reads and writes the format
cluster  reads what the cluster has, and writes changes with a guard
changes  what differs, and what must be left alone
apply    checks, shows and writes these changes
dump     writes the cluster's settings as a file
"""
