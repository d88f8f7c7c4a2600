"""`registry proxy`: the client library behind a port, for programs in any language.

    connections -> addressing -> services -> relay -> exchange -> pool

The library picks, retries and reports. This package only moves the bytes.
"""
