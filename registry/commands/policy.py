"""`registry policy NAME`: show, edit, set and reset how a service is routed to."""

import json
from contextlib import suppress
from tempfile import mkstemp
from typing import IO, TYPE_CHECKING

import click

from registry.catalog.policy import DEFAULT
from registry.client.asking.addresses import path_of
from registry.commands.answer import JsonAnswer
from registry.commands.failures import CommandFailed, WrongSetting
from registry.commands.known_names import service_names
from registry.commands.output import plain, print_json, print_result, print_table, say
from registry.commands.replicas import ask, parse_urls, target_options
from registry.commands.services import NOTHING_REGISTERED, is_known
from registry.routing.policies.document import Document, difference, full
from registry.texts.text_files import decode, parse_json

if TYPE_CHECKING:
    from click.shell_completion import CompletionItem

COLUMNS = ("field", "value", "")
# Fields of an answer that are not part of the policy.
ANSWER_FIELDS = ("service_name", "default", "position", "updated_at")
# Begins each line of explanation in the editor.
COMMENT = "// "
HEAD = "Deleted fields get their defaults. To cancel, leave this unchanged or empty."
CHANGED = "The policy was changed meanwhile. If you save, yours replaces this one:"
MAX_CHARS = 64 * 1024
# UTF-16 and letters beyond ASCII take more bytes than characters.
MAX_FILE_BYTES = 4 * MAX_CHARS
SETTING = "(the registry's setting)"


class _PolicyGroup(click.Group):
    def parse_args(self, context: click.Context, args: list[str]) -> list[str]:
        """Allow `NAME --url URL` without `show`, and `edit NAME` for `NAME edit`."""
        verbs = [word in self.commands for word in args[:2]]
        if verbs == [True, False] and not args[1].startswith("-"):
            args = [args[1], args[0], *args[2:]]
        if len(args) > 1 and args[1].startswith(("--url", "--output")):
            args = [args[0], "show", *args[1:]]
        return super().parse_args(context, args)

    def shell_complete(
        self, context: click.Context, incomplete: str
    ) -> "list[CompletionItem[str]]":
        """Suggest services after `edit`, and the commands after a NAME."""
        from click.shell_completion import CompletionItem

        if context.params.get("name") not in self.commands:
            return super().shell_complete(context, incomplete)
        names = service_names(context, self.params[0], incomplete)
        return [CompletionItem(name) for name in names]


@click.group(cls=_PolicyGroup, invoke_without_command=True)
@click.argument("name", shell_complete=service_names)
@click.pass_context
def policy(context: click.Context, name: str) -> None:
    """Show or change how calls to a service are routed."""
    context.obj = name
    if context.invoked_subcommand is None:
        with show.make_context("show", [], parent=context) as showing:
            show.invoke(showing)


@policy.command()
@target_options
def show(url: str, output: str) -> None:
    """Show the whole policy; defaults are marked."""
    urls = parse_urls(url)
    answer = _ask(urls, "GET")
    if output == "json":
        print_json(answer.body)
        return
    is_default = answer.field("default") is True
    at = "" if is_default else f", set at {answer.field('updated_at')}"
    say(f"{_name()}: {'all defaults' if is_default else f'its own policy{at}'}")
    print_table(COLUMNS, rows(policy_of(answer)))
    if is_default:
        _warn_if_unknown(urls)


@policy.command(name="set")
@click.argument("file", type=click.File("rb"))
@target_options
def set_(file: IO[bytes], url: str, output: str) -> None:
    """Set the whole policy to a JSON FILE, or - (standard input)."""
    try:
        # Replaces any present policy; the file may come from another service.
        document = parsed(decode(file.read(MAX_FILE_BYTES)))
    except ValueError as error:
        name = getattr(file, "name", "<stdin>")
        raise WrongSetting(f"{name}: {error}") from None
    urls = parse_urls(url)
    answer = _ask(urls, "PUT", document)
    if answer.status == 400:
        detail = "\n  ".join(["the policy is not valid", *mistakes_of(answer)])
        raise CommandFailed(detail, answer.document())
    _report_set(urls, answer, output)


@policy.command()
@target_options
def reset(url: str, output: str) -> None:
    """Remove the service's own policy: all defaults apply."""
    _done(_ask(parse_urls(url), "DELETE"), output, "all defaults")


@policy.command()
@target_options
def edit(url: str, output: str) -> None:
    """Edit the policy in $EDITOR, which reopens after a mistake."""
    urls = parse_urls(url)
    answer = _ask(urls, "GET")
    position, text = answer.field("position"), text_of(policy_of(answer))
    comments = [HEAD]
    while True:
        offered = commented(comments) + text
        edited = click.edit(offered, extension=".json", require_save=False) or ""
        text = uncommented(edited)
        # Editors, and click, add a newline to a last line without one.
        if edited.rstrip() == offered.rstrip() or not text.strip():
            break
        try:
            wanted = parsed(text)
        except ValueError as error:
            comments = [str(error)]
            continue
        try:
            answer = _ask(urls, "PUT", wanted | {"position": position})
        except CommandFailed as error:
            if "(policy_changed)" not in error.message:
                _keep(text)
                raise
            answer = _ask(urls, "GET")
            position, theirs = answer.field("position"), policy_of(answer)
            # If the policy is ours, an earlier try worked, and its answer was lost.
            if differing(theirs) == differing(wanted):
                return _report_set(urls, answer, output)
            comments = [CHANGED, *text_of(differing(theirs)).splitlines()]
            continue
        if answer.status != 400:
            return _report_set(urls, answer, output)
        comments = mistakes_of(answer)
    if comments != [HEAD]:
        _keep(text)
        raise CommandFailed("\n  ".join(["nothing was changed", *comments]))
    _done(answer, output, "unchanged")


def rows(document: Document) -> list[tuple[object, ...]]:
    """Return a row per field: its path, its value, and whether that is the default."""
    return _rows(document, full(DEFAULT), "")


def policy_of(answer: JsonAnswer) -> Document:
    """Return the policy of an answer. Raises CommandFailed."""
    return {key: v for key, v in answer.fields().items() if key not in ANSWER_FIELDS}


def mistakes_of(answer: JsonAnswer) -> list[str]:
    """Return the mistakes for which a policy was refused."""
    detail = str(answer.field("detail") or "refused")
    return answer.texts("mistakes") or detail.split("; ")


def differing(document: Document) -> Document:
    """Return the fields of a policy that differ from the defaults."""
    return difference(document, full(DEFAULT))


def parsed(text: str) -> Document:
    """Parse a policy, without the fields that answers add. Raises ValueError."""
    if len(text) > MAX_CHARS:
        raise ValueError(f"it has more than {MAX_CHARS} characters")
    document = parse_json(text)
    if not isinstance(document, dict):
        raise ValueError("the policy must be a JSON object")
    return {key: v for key, v in document.items() if key not in ANSWER_FIELDS}


def text_of(document: Document) -> str:
    """Return a document as it stands in the editor."""
    return json.dumps(document, indent=2, ensure_ascii=False) + "\n"


def commented(lines: list[str]) -> str:
    """Return lines as comments of the editor."""
    return "".join(f"{COMMENT}{line}\n" for line in lines)


def uncommented(text: str) -> str:
    """Return the text without comments; no line of JSON begins with ``//``."""
    lines = text.splitlines(keepends=True)
    mark = COMMENT.strip()
    return "".join(line for line in lines if not line.lstrip().startswith(mark))


def _rows(document: Document, usual: Document, path: str) -> list[tuple[object, ...]]:
    made: list[tuple[object, ...]] = []
    for name, value in document.items():
        other = usual.get(name)
        if isinstance(value, dict):
            made += _rows(
                value, other if isinstance(other, dict) else {}, f"{path}{name}."
            )
            continue
        shown: object = value
        if value in (None, ""):
            shown = SETTING
        elif isinstance(value, list) and any(isinstance(v, dict) for v in value):
            shown = json.dumps(value, ensure_ascii=False)
        is_usual = name in usual and value == other
        made.append((path + name, shown, "default" if is_usual else "set"))
    return made


def _keep(text: str) -> None:
    """Keep what the user typed in a file, so that it need not be typed again."""
    handle, path = mkstemp(prefix="policy-", suffix=".json")
    with open(handle, "w", encoding="utf-8") as file:
        file.write(text)
    say(f"your text is kept in {path}", err=True)


def _done(answer: JsonAnswer, output: str, what: str) -> None:
    print_result(output, answer.body, f"{_name()}: {what}")


def _report_set(urls: list[str], answer: JsonAnswer, output: str) -> None:
    """Say that the policy is set, and warn of a mistyped name or version."""
    _done(answer, output, "policy set")
    _warn_if_unknown(urls)
    with suppress(CommandFailed):  # The token may lack the right to look up.
        for found in ask(urls, "GET", path_of("why", q=_name())).items("findings"):
            if found.get("code") == "unrouted":
                say(f"registry: {plain(found.get('text'))}", err=True)


def _warn_if_unknown(urls: list[str]) -> None:
    if not is_known(urls, _name()):
        say(f"registry: so far, {NOTHING_REGISTERED}", err=True)


def _name() -> str:
    return click.get_current_context().find_object(str) or ""


def _ask(urls: list[str], method: str, body: Document | None = None) -> JsonAnswer:
    """Read or write the policy. A PUT with mistakes returns their answer, with 400."""
    path, absent = path_of("services", _name(), "policy"), 400 if method == "PUT" else 0
    return ask(urls, method, path, body, absent=absent, has="service_name")
