"""For state machines of tests, which take one command at a time."""


class OneByOne:
    """Implements ``StateMachine.apply_all`` with the subclass's ``apply``."""

    def apply(self, position: int, command: bytes) -> bytes:
        """Return the outcome of one command."""
        raise NotImplementedError

    def apply_all(
        self, position: int, commands: list[bytes], answered: list[bytes]
    ) -> None:
        """See StateMachine."""
        while (place := len(answered)) < len(commands):
            answered.append(self.apply(position + place, commands[place]))


def apply_one(machine, position: int, command: bytes) -> bytes:
    """Apply an entry with one command as a replica does; return its outcome."""
    answered: list[bytes] = []
    machine.apply_all(position, [command], answered)
    return answered[0]
