"""Replicas as real processes, in folders named as the rooms of the product."""
