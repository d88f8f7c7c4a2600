"""The error that syncs and imports raise, besides those of the client library."""


class UnusableSetting(Exception):
    """The user must correct an option or a variable. The message says which one."""
