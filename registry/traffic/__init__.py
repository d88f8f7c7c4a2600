"""The calls of each version and instance of a service, and which version does worse.

reports -> counter -> NoteVersions (log) -+-> last_minute, last_hour ----> answers
                                          +-> comparisons -> judging --^
"""
