"""Records the callers of each service, and which lookups get no instance.

requests -> lookups -> reporter -> NoteCallers (log) -> catalog

``service_states.dependencies`` builds its responses from these records.
"""
