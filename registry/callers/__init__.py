"""Records who looks each service up, and which look-ups get no instance.

requests -> lookups -> reporter -> NoteCallers (log) -> catalog

``service_states.dependencies`` answers from these records.
"""
