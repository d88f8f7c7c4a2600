"""Records the callers of each service, and which look-ups get no instance.

requests -> lookups -> reporter -> NoteCallers (log) -> catalog

``service_states.dependencies`` answers from these records.
"""
