"""What the catalog stores about failovers to other datacenters."""
