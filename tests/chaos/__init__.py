"""The product in containers, under the faults of `tests/programs/chaos`."""
