"""`registry apply` and `registry dump`: expectations, policies and keys in files.

files    reads and writes the file format
cluster  reads the cluster's settings, and changes them with conditional writes
changes  computes what differs, and what must be left alone
apply    checks, shows and writes these changes
dump     writes the cluster's settings as a file
"""
