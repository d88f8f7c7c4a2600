"""The PUT paths of Consul's API.

endpoints -> services, checks (bodies, read with document) -> *_writes -> writer
                                                                 |
                  look_ups, ids (which registration is meant), changes (the result)

service_writes, check_writes and node_writes have one job each, and entry_writes
combines them. Their functions take the request's Writer, which calls the Registrar.

Before a body is translated, spelling checks it for mistyped keys. Afterwards, each
field that was not read gets a warning. The module changes builds the new version of a
registration, and the module nodes does the same for a node's record.
"""
