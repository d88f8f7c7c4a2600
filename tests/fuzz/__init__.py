"""The parsers under the changed input of `tests/programs/fuzz`."""
