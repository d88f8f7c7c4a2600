"""`registry policy NAME`: show, change and undo a service's routing policy."""

import json
from contextlib import suppress
from http.client import HTTPResponse
from tempfile import mkstemp
from typing import IO, TYPE_CHECKING

import click
import msgspec

from registry.client.asking import plain_http
from registry.client.asking.addresses import path_of
from registry.commands.arguments.known_names import service_names
from registry.commands.arguments.login_files import command_line
from registry.commands.arguments.options import Count
from registry.commands.asking.answer import JsonAnswer
from registry.commands.asking.replicas import ask, parse_urls, target_options
from registry.commands.change.canary.asking import MAX_TRIES, CanaryClient, is_outdated
from registry.commands.change.policy_lines import (
    author,
    policy_lines,
    retry_notes,
    share_lines,
    undoable,
)
from registry.commands.change.registrations import say_warnings
from registry.commands.failures import CommandFailed, WrongSetting
from registry.commands.look.outages import callers_of
from registry.commands.look.services import NOTHING_REGISTERED, is_known, similar_names
from registry.commands.printing.output import (
    is_terminal,
    note,
    print_json,
    print_result,
    print_table,
    say,
)
from registry.errors import InvalidPolicy, NotFound, PolicyChanged
from registry.routing.policies import rules
from registry.routing.policies.document import Document, differing, full
from registry.routing.traffic.splits import split_of, with_default_route
from registry.state.catalog.policies.policy import DEFAULT, Policy, Route
from registry.state.catalog.policies.policy_history import (
    MAX_UNDONE,
    ReleasePhase,
    default_route,
)
from registry.support.parsing.text_files import decode, parse_json
from registry.support.wording.phrases import ago
from registry.wire.explanations import Why
from registry.wire.policies import (
    ChangeOfPolicy,
    PolicyChanges,
    PolicyHeader,
    PolicyPreview,
)

if TYPE_CHECKING:
    from click.shell_completion import CompletionItem

COLUMNS = ("field", "value", "")
HISTORY_COLUMNS = ("undo", "at", "by", "change")
# Fields of a response that are not part of the policy.
ANSWER_FIELDS = (*PolicyHeader.__struct_fields__, "warnings")
# The prefix of each comment line that we show in the editor.
COMMENT = "// "
HEAD = "Deleted fields get their defaults. To cancel, leave this unchanged or empty."
CHANGED = "The policy was changed meanwhile. If you save, yours replaces this one:"
INVALID = "the policy is not valid"
MAX_CHARS = 64 * 1024
# The most bytes to read from a file. A character can take up to four bytes.
MAX_FILE_BYTES = 4 * MAX_CHARS
SETTING = "(the registry's setting)"
# Names of subcommands that may also be the name of a service. For example, existing
# scripts use `policy reset history` to reset the policy of a service called "history",
# and that must keep working.
ALSO_NAMES = ("history", "undo")
SHOW_OPTIONS = ("--url", "--token-file", "--ca-file", "--output", "--all")
NOT_RECORDED = "former policies are kept only after `registry upgrade finalize`"


class _PolicyGroup(click.Group):
    def parse_args(self, context: click.Context, args: list[str]) -> list[str]:
        """Accept two short forms of the command line.

        `NAME --url URL` means `NAME show --url URL`, and `edit NAME` means `NAME edit`.
        """
        verbs = [word in self.commands for word in args[:2]]
        are_both_verbs = verbs == [True, True]
        if are_both_verbs and args[0] not in ALSO_NAMES and args[1] in ALSO_NAMES:
            verbs[1] = False
        if verbs == [True, False] and not args[1].startswith("-"):
            args = [args[1], args[0], *args[2:]]
        if len(args) > 1 and args[1].startswith(SHOW_OPTIONS):
            args = [args[0], "show", *args[1:]]
        return super().parse_args(context, args)

    def shell_complete(
        self, context: click.Context, incomplete: str
    ) -> list[CompletionItem[str]]:
        """Suggest the second word, for either order of NAME and subcommand.

        If the user typed a subcommand first (`policy edit`), suggest service names. If
        the user typed a NAME first (`policy shop`), suggest subcommands.
        """
        from click.shell_completion import CompletionItem

        if context.params.get("name") not in self.commands:
            return super().shell_complete(context, incomplete)
        names = service_names(context, self.params[0], incomplete)
        return [CompletionItem(name) for name in names]


@click.group(cls=_PolicyGroup, invoke_without_command=True)
@click.argument("name", shell_complete=service_names)
@click.pass_context
def policy(context: click.Context, name: str) -> None:
    """Show or change how calls to a service are routed.

    \b
    Examples:
      registry policy shop  # the same as: policy shop show
      registry policy shop edit
      registry policy shop undo
    """
    context.obj = name
    if context.invoked_subcommand is None:
        with show.make_context("show", [], parent=context) as showing:
            show.invoke(showing)


@policy.command()
@click.option(
    "--all", "every", is_flag=True, help="Show all fields, also the defaults."
)
@target_options
def show(url: str, output: str, *, every: bool) -> None:
    """Show what the policy sets.

    Piped output has all fields, with the defaults marked.

    \b
    Example:
      registry policy shop show --all
    """
    urls = parse_urls(url)
    answer = _ask(urls, "GET")
    if output == "json":
        print_json(answer.body)
        return
    header, document = answer.read(PolicyHeader), policy_of(answer)
    is_default, at = header.default, header.updated_at
    own = None if every or not is_terminal() else _parsed_if_known(document)
    what = f"its own policy, set {f'at {at}' if own is None else ago(at)}"
    say(f"{_name()}: {'all defaults' if is_default else what}")
    if own is None:
        print_table(COLUMNS, rows(document))
    else:
        preview = _preview_if_possible(urls, document)
        say(*policy_lines(own, preview))
        say(f"All fields, with their defaults: {_line('--all')}")
        _warn(preview)
    if is_default or own is not None:
        _warn_if_unknown(urls)


@policy.command(name="set")
@click.argument("file", type=click.File("rb"))
@click.option(
    "--dry-run",
    is_flag=True,
    help="Change nothing. Show what would change, and each version's real share.",
)
@click.option(
    "--keep-release", is_flag=True, help="Keep the split of a canary or a rollback."
)
@target_options
def set_(
    file: IO[bytes], url: str, output: str, *, dry_run: bool, keep_release: bool
) -> None:
    """Replace the whole policy with a JSON file.

    If FILE is -, the policy is read from standard input.

    \b
    Examples:
      registry policy shop set policy.json --dry-run
      registry policy shop set policy.json
    """
    try:
        # The file may be a saved response, with the fields ``position`` and
        # ``service_name``. ``parsed`` drops both fields. With ``position``, the write
        # would fail if the policy has changed since, but `set` replaces the policy in
        # any case. And ``service_name`` may name another service, whose policy is being
        # copied.
        document = parsed(decode(file.read(MAX_FILE_BYTES)))
    except ValueError as error:
        name = getattr(file, "name", "<stdin>")
        raise WrongSetting(f"{name}: {error}") from None
    urls = parse_urls(url)
    method, *below = ("POST", "preview") if dry_run else ("PUT",)
    for left in reversed(range(MAX_TRIES)):
        wanted = _with_release(urls, document) if keep_release else document
        try:
            answer = _ask(urls, method, wanted, *below)
            break
        except CommandFailed as error:
            if not (left and is_outdated(error)):
                raise
    if answer.status == 400:
        detail = "\n  ".join([INVALID, *mistakes_of(answer)])
        raise CommandFailed(detail, answer.document())
    note(*retry_notes(_name(), document))
    if not dry_run:
        _report_set(urls, answer, output)
        if answer.texts("warnings"):
            note(f"registry: use --keep-release next time; to go back: {_line('undo')}")
        return
    preview = answer.read(PolicyPreview)
    changes = preview.changes or ["No field differs from the present policy."]
    shares = share_lines(preview, is_compared=True)
    head = f"{_name()}: nothing was changed (dry run). With this policy:"
    print_result(output, answer.body, head, *changes, *shares)
    _warn(preview)
    _warn_if_unknown(urls)


@policy.command()
@target_options
def reset(url: str, output: str) -> None:
    """Remove the service's own policy, so that the defaults apply.

    \b
    Example:
      registry policy shop reset
    """
    urls = parse_urls(url)
    changed = ""

    def read(response: HTTPResponse) -> bytes:
        nonlocal changed
        changed = response.headers.get("X-Registry-Changed", "")
        return plain_http.read_answer(response)

    path = path_of("services", _name(), "policy")
    answer = ask(urls, "DELETE", path, has="service_name", read=read)
    # If the request was retried, do not trust a response that says "nothing changed":
    # the first try may have removed the policy.
    is_unchanged = changed == "false" and not answer.repeated
    unchanged_text = f"nothing changed: {_name()} has no policy of its own"
    if is_unchanged and is_terminal() and output != "json":
        say(unchanged_text)
    else:
        _done(answer, output, "all defaults")
        if is_unchanged:
            note(f"registry: {unchanged_text}")
    _warn_if_unknown(urls)


@policy.command()
@target_options
def history(url: str, output: str) -> None:
    """Show the last ten changes: who made them, and what changed.

    \b
    Example:
      registry policy shop history
    """
    urls = parse_urls(url)
    answer = _ask(urls, "GET", None, "history")
    known = answer.read(PolicyChanges)
    changes = known.changes
    numbers = {place: str(n) for n, place in enumerate(undoable(changes), 1)}
    if output == "json":
        print_json(answer.body)
    elif not changes:
        say(f"{_name()}: all defaults, and no change is known")
    elif is_terminal():
        for place, one in enumerate(changes):
            say(f"{numbers.get(place, ''):>2}  {_origin(one)}")
            say(*(f"      {sentence}" for sentence in one.summary))
        if numbers:
            say(f"To take back the changes 1 to N: {_line('undo', 'N')}")
    else:
        lines = [
            (numbers.get(place), one.at, author(one), " ".join(one.summary))
            for place, one in enumerate(changes)
        ]
        print_table(HISTORY_COLUMNS, lines)
    if not known.is_recorded:
        note(f"registry: {NOT_RECORDED}")
    _warn_if_unknown(urls)


@policy.command()
@click.argument("count", metavar="[N]", type=Count(1, MAX_UNDONE), required=False)
@target_options
def undo(count: int | None, url: str, output: str) -> None:
    """Undo the last change, or the last N that `history` shows.

    \b
    Examples:
      registry policy shop undo
      registry policy shop undo 3
    """
    urls = parse_urls(url)
    answer = _ask(urls, "GET", None, "history", consistent="true")
    known = answer.read(PolicyChanges)
    if (wanted := _before(urls, known, count)).policy == known.changes[0].policy:
        _done(answer, output, "nothing changed: that policy is in force already")
        return
    order: Document = {"to": wanted.position, "position": known.changes[0].position}
    try:
        answer = _ask(urls, "POST", order, "undo")
    except CommandFailed as error:
        hint = f"see what is in force now: {_line('history')}"
        raise error.with_hint(hint) from None
    changes = answer.read(PolicyChanges).changes
    done = next((one for one in changes if one.restores == wanted.position), None)
    what = f"the policy of {_origin(wanted)}" if wanted.at else "the defaults"
    # Skip the first sentence of the summary, which only says "undo".
    said = done.summary[1:] if done else []
    print_result(output, answer.body, f"{_name()}: back to {what}", *said)
    say_warnings(answer)
    _report_shares(urls, wanted.policy or {})
    _warn_of_canary(urls)


@policy.command()
@target_options
def edit(url: str, output: str) -> None:
    """Edit the policy in $EDITOR, which reopens after a mistake.

    \b
    Example:
      registry policy shop edit
    """
    urls = parse_urls(url)
    answer = _ask(urls, "GET")
    position, text = answer.read(PolicyHeader).position, text_of(policy_of(answer))
    comments = first = [HEAD, *_unknown(urls)]
    while True:
        offered = commented(comments) + text
        edited = click.edit(offered, extension=".json", require_save=False) or ""
        text = uncommented(edited)
        # Stop if the user changed nothing, or left the text empty. Ignore whitespace at
        # the end, because editors and click add a newline to a last line that lacks
        # one.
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
            if not error.has_code(PolicyChanged.code):
                _keep(text)
                raise
            answer = _ask(urls, "GET")
            position, theirs = answer.read(PolicyHeader).position, policy_of(answer)
            # If the stored policy equals ours, an earlier try worked, and its response
            # was lost.
            if differing(theirs) == differing(wanted):
                return _report_set(urls, answer, output)
            comments = [CHANGED, *text_of(differing(theirs)).splitlines()]
            continue
        if answer.status != 400:
            return _report_set(urls, answer, output)
        comments = mistakes_of(answer)
    if comments != first:
        _keep(text)
        raise CommandFailed("\n  ".join(["nothing was changed", *comments]))
    _done(answer, output, "unchanged")
    _warn_if_unknown(urls)


def rows(document: Document) -> list[tuple[object, ...]]:
    """Return a row per field: its path, its value, and whether that is the default."""
    return _rows(document, full(DEFAULT), "")


def policy_of(answer: JsonAnswer) -> Document:
    """Extract the policy from a response. Raises CommandFailed."""
    return {key: v for key, v in answer.fields().items() if key not in ANSWER_FIELDS}


def mistakes_of(answer: JsonAnswer) -> list[str]:
    """Return the mistakes for which a policy was refused."""
    refusal = answer.refusal
    return refusal.mistakes or (refusal.detail or "refused").split("; ")


def parsed(text: str) -> Document:
    """Parse a policy, without the fields that responses add. Raises ValueError."""
    if len(text) > MAX_CHARS:
        raise ValueError(f"it has more than {MAX_CHARS} characters")
    document = parse_json(text)
    if not isinstance(document, dict):
        raise ValueError("the policy must be a JSON object")
    return {key: v for key, v in document.items() if key not in ANSWER_FIELDS}


def text_of(document: Document) -> str:
    """Format a document for the editor."""
    return json.dumps(document, indent=2, ensure_ascii=False) + "\n"


def commented(lines: list[str]) -> str:
    """Format lines as comments for the editor."""
    return "".join(f"{COMMENT}{line}\n" for line in lines)


def uncommented(text: str) -> str:
    """Remove the ``//`` comment lines. A line of JSON never begins with ``//``."""
    lines = text.splitlines(keepends=True)
    mark = COMMENT.strip()
    return "".join(line for line in lines if not line.lstrip().startswith(mark))


def _rows(document: Document, usual: Document, path: str) -> list[tuple[object, ...]]:
    made: list[tuple[object, ...]] = []
    for name, value in document.items():
        other = usual.get(name)
        if isinstance(value, dict):
            defaults = other if isinstance(other, dict) else {}
            made += _rows(value, defaults, f"{path}{name}.")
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
    """Save the user's text to a file, so that it need not be typed again."""
    handle, path = mkstemp(prefix="policy-", suffix=".json")
    with open(handle, "w", encoding="utf-8") as file:
        file.write(text)
    say(f"your text is kept in {path}", err=True)


def _done(answer: JsonAnswer, output: str, what: str) -> None:
    print_result(output, answer.body, f"{_name()}: {what}")
    say_warnings(answer)


def _with_release(urls: list[str], document: Document) -> Document:
    """Add the traffic split of the current canary release to a new policy.

    If there is no release, no split is added. In both cases the result includes the
    ``position`` of the stored policy, which identifies that policy's version. The
    registry then refuses the write if the stored split changes meanwhile.

    Raises CommandFailed.
    """
    answer = _ask(urls, "GET", consistent="true")
    position: Document = {"position": answer.read(PolicyHeader).position}
    present, canary = answer.read(Policy), CanaryClient(urls, _name()).read().canary
    route, split = default_route(present), split_of(present)
    if not (canary and canary.since and route and split):
        return document | position
    wanted = rules.read(document, _name())
    if isinstance(wanted, list):
        raise CommandFailed("\n  ".join([INVALID, *wanted]), code=InvalidPolicy.code)
    # The release's split is going to replace the file's default route (the route
    # without a match). Allow that in three cases:
    #
    # - The file has no default route.
    # - The file's default route is the release's own route.
    # - The file's default route is the one that the release replaced. We rebuild that
    #   route from its conditions, which the split has kept.
    if default_route(wanted) not in (None, route, Route(subset=split.conditions)):
        raise CommandFailed(
            "nothing was changed: the file's route without a match conflicts with the"
            f" split of the release of {canary.version}"
        ).with_hint("remove that route, or leave out --keep-release to end the release")
    return differing(full(with_default_route(wanted, route))) | position


def _report_set(urls: list[str], answer: JsonAnswer, output: str) -> None:
    """Say that the policy is set, and warn of a mistyped name or version."""
    _done(answer, output, "policy set")
    _warn_if_unknown(urls)
    _report_shares(urls, policy_of(answer))
    with suppress(CommandFailed):  # The token may lack the `discover` permission.
        for found in ask(urls, "GET", path_of("why", q=_name())).read(Why).findings:
            if found.code == "unrouted":
                say(f"registry: {found.text}", err=True)


def _report_shares(urls: list[str], document: Document) -> None:
    """Print where the calls go now. Uses stderr, as scripts read stdout."""
    if (preview := _preview_if_possible(urls, document)) is not None:
        note(*share_lines(preview, is_compared=False))
        _warn(preview)


def _warn_of_canary(urls: list[str]) -> None:
    """Warn if an undo has restored a policy in which a canary gets calls.

    The user needs to know, because no `registry canary` command is watching that canary
    to roll it back.
    """
    with suppress(CommandFailed):
        canary = CanaryClient(urls, _name()).read().canary
        if canary is not None and canary.phase == ReleasePhase.RUNNING:
            note(
                f"registry: {canary.version} is a canary with {canary.pct:g} % of the"
                f" calls; to judge it: {command_line('canary', _name())}"
            )


def _preview_if_possible(urls: list[str], document: Document) -> PolicyPreview | None:
    """Ask the registry where the calls would go under this policy.

    Return None if the policy has neither routes nor a failover, or if the request
    fails.
    """
    if document.get("routes") or document.get("failover"):
        # The replica may be older, or the token may lack the `discover` permission.
        with suppress(CommandFailed):
            return _ask(urls, "POST", document, "preview").read(PolicyPreview)
    return None


def _warn(preview: PolicyPreview | None) -> None:
    note(*(f"registry: {text}" for text in (preview.warnings if preview else ())))


def _warn_if_unknown(urls: list[str]) -> None:
    note(*(f"registry: {text}" for text in _unknown(urls)))


def _unknown(urls: list[str]) -> list[str]:
    """Return a list with a warning if the service's name may be mistyped.

    That is the case if the registry does not know the service. Otherwise the list is
    empty.
    """
    if is_known(urls, _name()):
        return []
    known = callers_of(urls, _name())
    if known.outage or known.state == "idle" or known.policy_failover:
        return []
    similar = similar_names(urls, _name())
    hint = f"; did you mean {similar}?" if similar else ""
    return [f"so far, {NOTHING_REGISTERED}{hint}"]


def _before(urls: list[str], known: PolicyChanges, count: int | None) -> ChangeOfPolicy:
    """Return the history entry that an undo would restore. Raises CommandFailed."""
    changes, name = known.changes, _name()
    places = undoable(changes)
    if not places:
        why = f"no change of the policy of {name} is known"
        why = why if known.is_recorded else NOT_RECORDED
        raise CommandFailed("\n  ".join([f"nothing to undo: {why}", *_unknown(urls)]))
    restored = changes[places[0]].restores
    if count is None and restored is not None:
        # Running `undo` twice must not silently redo the change that was just undone.
        lines = ["nothing changed: the last change was an undo already"]
        lines.append(f"to take that undo back: {_line('undo', '1')}")
        for number, place in enumerate(places, 1):
            if changes[place].position <= restored:
                lines.append(f"to go further back: {_line('undo', str(number))}")
                break
        raise CommandFailed("\n  ".join(lines))
    if (count or 1) > len(places):
        raise CommandFailed(
            f"nothing changed: N may be at most {len(places)} for {name}"
        )
    return changes[places[(count or 1) - 1] + 1]


def _origin(change: ChangeOfPolicy) -> str:
    by = author(change)
    return f"{ago(change.at) or 'before'}{f', by {by}' if by else ''}"


def _parsed_if_known(document: Document) -> Policy | None:
    """Parse a policy. None if it has fields that this version does not know."""
    with suppress(msgspec.ValidationError):
        known = msgspec.convert(document, Policy)
        return known if full(known) == document else None
    return None


def _line(*words: str) -> str:
    return command_line("policy", _name(), *words)


def _name() -> str:
    return click.get_current_context().find_object(str) or ""


def _ask(
    urls: list[str],
    method: str,
    body: Document | None = None,
    *below: str,
    **query: str,
) -> JsonAnswer:
    """Send a request about the policy.

    A 400 response to an invalid policy is returned to the caller, not raised.
    """
    path = path_of("services", _name(), "policy", *below, **query)
    absent = 400 if method == "PUT" or below == ("preview",) else 0
    try:
        return ask(urls, method, path, body, absent=absent, has="service_name")
    except CommandFailed as error:
        if below and error.has_code(NotFound.code):
            detail = f"this replica is too old for a policy's {below[0]}; upgrade it"
            raise CommandFailed(detail, error.problem) from None
        raise
