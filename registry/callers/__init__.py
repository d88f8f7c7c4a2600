"""Who calls whom, and which services they miss.

protocols -> lookups -> reporter -> NoteCallers (log) -> catalog -> dependencies
reports   -> traffic -> Traffic (log) -> traffic of every replica ------^
"""
