"""The clients and the judge of tokens, which the simulation and chaos share."""
