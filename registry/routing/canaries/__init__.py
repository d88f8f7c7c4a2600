"""Canaries: compares the versions of a service, and plans the steps of a release.

``verdicts`` judges the versions by the call counts in the log (``NoteVersions``), and
``versions`` builds the responses from its results. ``plans`` computes a policy's
traffic split, either for a request or for the leader's task in ``keeper``.
"""
