"""`registry proxy`: the client library behind a port, for programs in any language.

A call passes through these modules:

    connections -> addressing -> services -> relay -> exchange -> pool
          '-> plain -> short_calls (a fast path; it hands other calls to relay)

The client library picks instances, retries calls and reports their outcomes. This
package only moves the bytes, and keeps a record of each call (``records``) for the
proxy's metrics, access log and traces.
"""
