"""The product in the simulation of `tests/programs/simulation`."""
