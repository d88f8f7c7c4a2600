"""The resources of xDS, without a transport."""
