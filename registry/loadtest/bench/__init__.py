"""`registry bench`: simulates many instances, to find how many a cluster can carry."""
