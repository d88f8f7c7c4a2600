"""What our own API sends and takes: a struct for each answer, fields, and advice.

A handler builds the struct, the OpenAPI document describes it, and commands and syncs
get it back through ``reading.read``. Only the answers of the discovery path have
renderers of their own, for speed; tests compare these with their structs.

- The name of a struct is public, as clients are generated from the OpenAPI document.
  Its docstring is its description there.
- The fields are sent in their order. A field that is UNSET is left out.
- A field without a default is one that this version always sends. ``reading`` says what
  a reader gets from a version that does not.
"""
