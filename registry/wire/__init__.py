"""The wire format of our own API: response structs, request fields, and advice.

A handler builds the struct, the OpenAPI document describes it, and commands and syncs
decode it with ``reading.read``. Only the responses of the discovery path have their own
renderers, for speed. Tests compare those with their structs.

- The name of a struct is public, as clients are generated from the OpenAPI document.
  A struct's docstring becomes its description in that document.
- The fields are sent in their order. A field that is UNSET is left out.
- This version always sends each field that has no default. ``reading`` explains what a
  reader gets from a version that does not send it.
"""
