"""`registry sync docker` against a stand-in for the engine."""
