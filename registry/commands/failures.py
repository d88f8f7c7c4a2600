"""How a command ends: exit codes, and one short line instead of a traceback.

0  done
1  CommandFailed: the registry refused the request, or has a problem
2  WrongSetting: wrong usage or a wrong configuration
3  Unavailable: no replica could answer now; a later try may work

With ``--output json``, stderr gets a JSON document instead of the line. If a replica
sent a problem document, that document is printed.
"""

import re
from collections.abc import Iterable, Mapping
from enum import StrEnum
from typing import IO, Self

import click

from registry.commands.printing.output import json_text, say
from registry.support.wording.redaction import redact, redact_all
from registry.support.wording.visible import visible


class Silence(StrEnum):
    """A summary of why no replica could answer a request."""

    REFUSED = "every replica refused"
    UNTRUSTED = "no replica has a certificate that is trusted here"
    STRANGE = "no service registry answers there"
    OTHER = "no replica could answer"


# Patterns that classify a replica's failure reason. The first match counts.
_SILENCES = (
    (
        re.compile(
            r"\b(token_required|unknown_token|not_permitted|local_only|sent_by_page"
            r"|too_many_requests|upgrade_pending|members_unknown)\)|^it needs a token"
        ),
        Silence.REFUSED,
    ),
    (re.compile("certificate is not trusted"), Silence.UNTRUSTED),
    # The address does not seem to belong to a service registry. An HTTP status of 5xx
    # is no evidence of that: a proxy in front of the replicas can respond with 502 to
    # 504 while the replicas are down.
    (re.compile(r"(not|from) a service registry|answered [234]\d\d;"), Silence.STRANGE),
)


def silence_of(reasons: Iterable[object]) -> Silence:
    """Summarize why the replicas failed. Returns OTHER if their reasons differ."""
    found = {
        next((kind for sign, kind in _SILENCES if sign.search(str(one))), Silence.OTHER)
        for one in reasons
    }
    return found.pop() if len(found) == 1 else Silence.OTHER


def code_of_try(tried: Mapping[str, object]) -> object:
    """Return the error code of one failed try, or None if the replica sent no code."""
    problem = tried.get("problem")
    return problem.get("code") if isinstance(problem, dict) else None


class CommandFailed(click.ClickException):
    """Ends the command with a message, or with a problem document for programs."""

    exit_code = 1

    def __init__(
        self, message: str, problem: Mapping[str, object] | None = None, **more: object
    ) -> None:
        """Create the error from a message for people and a document for programs.

        ``problem`` is the JSON document that ``--output json`` prints. By default, it
        holds just the message. ``more`` adds fields to that document, such as ``code``.
        """
        super().__init__(redact(message))
        fields = {**(problem or {"detail": message}), **more}
        self.problem = {name: redact_all(value) for name, value in fields.items()}
        # Read --output now: Click's context is gone by the time the error is shown.
        context = click.get_current_context(silent=True)
        self._as_json = context is not None and context.params.get("output") == "json"

    @property
    def status(self) -> int:
        """The HTTP status of the replica's error response, or 0 if there was none."""
        status = self.problem.get("status")
        return status if isinstance(status, int) else 0

    def has_code(self, code: str) -> bool:
        """True if this error, or any tried replica's response, has this code."""
        tried = self.problem.get("tried")
        codes = map(code_of_try, tried) if isinstance(tried, list) else ()
        return self.problem.get("code") == code or code in codes

    def with_hint(self, hint: str) -> Self:
        """Return the same error with a line that says what else to try."""
        return type(self)(f"{self.message}\n  {hint}", self.problem, hint=hint)

    def format_message(self) -> str:
        """Return the lines for the terminal."""
        return "\n".join(map(visible, self.message.split("\n")))

    def show(self, file: IO[str] | None = None) -> None:
        """Write the error to stderr, as text or as JSON."""
        if self._as_json:
            click.echo(json_text(self.problem), file=file, err=True)
        elif file is None:
            say(*f"Error: {self.message}".split("\n"), err=True)
        else:
            super().show(file)


class WrongSetting(CommandFailed):
    """An option or a setting must be corrected first."""

    exit_code = 2


class Unavailable(CommandFailed):
    """No replica could answer."""

    exit_code = 3


def all_silent(reasons: Mapping[str, str]) -> Unavailable:
    """Make the error for a request that has failed at every member.

    ``reasons`` maps each member's id to the reason of its failure.
    """
    detail = silence_of(reasons.values()).value
    members: dict[str, list[str]] = {}
    for node_id, reason in reasons.items():
        members.setdefault(reason, []).append(node_id)
    lines = [f"{', '.join(ids)}: {reason}" for reason, ids in members.items()]
    problem = {"detail": detail, "silent": dict(reasons)}
    return Unavailable("\n  ".join((detail, *lines)), problem)
