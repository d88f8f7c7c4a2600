"""Records the callers of each service, and which lookups get no instance.

``lookups`` buffers the lookups that requests make. ``reporter`` turns them into
``NoteCallers`` commands, which reach the catalog through the log.
``service_states.dependencies`` builds its responses from these records.
"""
