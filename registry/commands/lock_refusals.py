"""Says why the library could not get a lock, in the words of the command line."""

from registry.client.errors import Refused, RegistryError


def in_words(error: RegistryError, subject: str) -> str:
    """``subject`` is what older replicas lack: locks, or elections."""
    # Imported here, as it takes long, and a refusal is rare.
    from registry.commands.outages import NOT_FINALIZED, TOO_OLD

    if "(upgrade_pending)" in str(error):
        return NOT_FINALIZED.format(subject)
    if isinstance(error, Refused) and error.code == "not_found":
        return TOO_OLD.format(subject)
    return str(error)
