"""`registry proxy`: the client library behind a port, for programs in any language.

    connections -> addressing -> services -> relay -> exchange -> pool
         '-> plain -> short_calls (the usual call; it hands all others to relay)

The library picks, retries and reports. This package only moves the bytes, and
keeps a record of each call (``records``) for its metrics, access log and traces.
"""
