"""Canaries: compares the versions of a service, and plans the steps of a release.

NoteVersions (log) -> verdicts -> versions (the responses)
a request, or keeper (on the leader) -> plans -> the split in the policy
"""
