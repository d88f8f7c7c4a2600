"""The PUT paths of Consul's API.

endpoints -> services, checks (bodies, read with document) -> writer -> Registrar
                                                                |
                            ids (which registration is meant), changes (the result)

Before a body is translated, spelling checks it for mistyped keys. Afterwards, each
field that was not read gets a warning. The module nodes is to a node's record what
changes is to a registration.
"""
