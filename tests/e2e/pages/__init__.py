"""The commands and programs of the manual's pages, run on real replicas."""
