"""The PUT paths of Consul's API.

A request passes through these modules:

    endpoints          the handlers
    services, checks   translate the body, which ``document`` parses
    *_writes           carry out the write, with the help of:
      lookups, ids       which registration the client means
      changes, nodes     the new version of a registration, or of a node's record
    writer             calls the ``Registrar``

``service_writes``, ``check_writes`` and ``node_writes`` write services, checks and
nodes. ``entry_writes`` combines the three for ``catalog/register``.

Before a body is translated, the module ``spelling`` checks it for mistyped field names.
After the translation, each field that was not read causes a warning.
"""
