"""Compares the HTTP probe of two versions against servers that misbehave.

`cases.py` draws checks and the scripts of servers, `play.py` runs them with one
version's prober, and `judge.py` says which differences are allowed.
"""
