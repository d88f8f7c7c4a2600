"""xDS over gRPC, on a port of its own.

In this diagram, each arrow leads from a module to a module that it uses:

    discovery -> server -> streams -> stream -> conversation -> subscription
                        -> access_logs -> log_sums -> log_entries

A stream also uses ``access`` and ``encoding``. Only a replica with ``xds.bind_address``
imports these files, as they need the extra [grpc].
"""
