"""`registry services` and `history`: what is registered, what is down, what changed.

Scripts read the columns of piped output by position. So piped output has the same
columns as in earlier releases, and outages go to stderr. Only a terminal gets the
tables that are made for people.
"""

from fnmatch import fnmatchcase
from functools import partial
from itertools import compress

import click

from registry.client.asking.addresses import path_of
from registry.commands.arguments.known_names import service_names
from registry.commands.asking.answer import as_sent
from registry.commands.asking.lists import Lists, permitted_option
from registry.commands.asking.replicas import ask, parse_urls, target_options
from registry.commands.failures import CommandFailed, WrongSetting
from registry.commands.look.outages import (
    NO_CALLERS,
    ask_callers,
    caller_names,
    outage_lines,
    say_problem,
)
from registry.commands.look.service_list import list_remote, list_services
from registry.commands.look.states import say_state, state_of, status_word
from registry.commands.printing.output import (
    address_of,
    is_terminal,
    note,
    plain,
    print_json,
    print_rows,
    print_table,
    say,
    wide_option,
)
from registry.model import CUT_OFF, Status
from registry.state.catalog.causes.cause_wording import cause_text
from registry.support.names.labels import LABEL_NAMES, PLAIN_NAMES
from registry.support.wording.phrases import ago, sent_to_failover, state_text
from registry.wire.explanations import History, Transition, Why
from registry.wire.instances import Instance, Registrations, Service
from registry.wire.outages import ServiceCallers
from registry.wire.states import HealthState

INSTANCE_COLUMNS = (
    "service_id", "address", "status", "zone", "weight", *PLAIN_NAMES, "tags",
    "last heartbeat",
)  # fmt: skip
OPTIONAL_COLUMNS = (*LABEL_NAMES, "tags", "heartbeat", "weight", "service_id")
HISTORY_COLUMNS = ("at", "service_id", "address", "from", "to", "cause")
NOTHING_REGISTERED = "nothing is registered under this name"


@click.command()
@click.argument("name", required=False, shell_complete=service_names)
@click.option(
    "--all",
    "every",
    is_flag=True,
    help="Include instances that get no calls. Without NAME: list all healthy"
    " services, even if they push the problems off the screen.",
)
@click.option(
    "--filter",
    "pattern",
    default="",
    metavar="TEXT",
    help="Only names that contain TEXT, or match a pattern such as 'shop-*'. With NAME:"
    " only instances with it in their address, id, zone, version, tags or metadata.",
)
@click.option(
    "--troubled",
    is_flag=True,
    help="Only services that are down or degraded, or have instances that get no calls."
    " With NAME: only those instances.",
)
@click.option(
    "--datacenter",
    default="",
    metavar="NAME",
    help="List the services of this linked datacenter instead; '*': of all.",
)
@permitted_option
@wide_option
@target_options
def services(
    name: str | None, pattern: str, datacenter: str, url: str, output: str,
    *, every: bool, troubled: bool, permitted: bool, wide: bool,
) -> None:  # fmt: skip
    """List the services, or the instances of one.

    A terminal shows the state of each service: down, degraded, healthy, idle or
    dismissed. Services with problems come first, and so do unknown names that callers
    ask for.

    \b
    Examples:
      registry services
      registry services --troubled  # only services with a problem
      registry services shop --all  # also instances that get no calls
      registry services shop --output json
    """
    urls = parse_urls(url)
    if datacenter and name is not None:
        raise WrongSetting("--datacenter takes no NAME: write NAME@DATACENTER")
    if name is None:
        lists = Lists(output, permitted=permitted)
        is_wanted = partial(_matches, pattern)
        if datacenter:
            list_remote(urls, lists, datacenter, is_wanted, output, troubled=troubled)
        else:
            list_services(
                urls, lists, is_wanted, output,
                is_filtered=bool(pattern), troubled=troubled, every=every, wide=wide,
            )  # fmt: skip
        lists.note_part()
        return
    every = every or troubled
    path = path_of("services", name, status="all" if every else None)
    answer = ask(urls, "GET", path, has="instances")
    found = answer.read(Service).instances
    wanted = [
        _matches(pattern, *_texts(one)) and not (troubled and _gets_calls(one))
        for one in found
    ]
    instances = list(compress(found, wanted))
    state = state_of(urls, name)
    health = state.health if state else None
    is_up = health != HealthState.DOWN and any(map(_gets_calls, found))
    callers = NO_CALLERS if is_up else ask_callers(urls, name)
    known = callers.read(ServiceCallers)
    if output == "json":
        sent = compress(answer.items("instances"), wanted)
        fields = answer.fields() | {"instances": list(sent)}
        if health:
            fields["health"] = health
        if known.outage:
            outage = as_sent(known.outage, callers.field("outage"))
            fields |= {"state": known.state, "outage": outage}
        print_json(fields)
        return
    shows_state = is_terminal() and health not in (None, "unknown")
    if state and (
        shows_state or health == HealthState.DEGRADED or state.failed_over_to
    ):
        say_state(state)
    else:
        say_problem(outage_lines(known))
        if known.policy_failover:
            note(f"{name}: {sent_to_failover(known.policy_failover)}")
    if instances and is_terminal():
        rows = [_instance_row(one, wide=wide) for one in instances]
        print_rows(rows, optional=OPTIONAL_COLUMNS, wide=wide)
    elif instances:
        print_table(INSTANCE_COLUMNS, map(_piped_instance, instances))
    elif found:
        say(f"no instance {'matches' if pattern else 'is troubled'}", err=True)
    if any(one.separate for one in instances):
        _explain_shared(urls, name)
    # If the service's state was shown, its headline has already given the number of
    # instances. So ``_explain_missing`` is not needed in that case.
    if shows_state:
        if state and (state.problems or state.others):
            more = "--all shows all instances, and " * bool(state.others and not every)
            note(f"{more}`registry why {name}` says what to do")
    elif not found or not every:
        _explain_missing(urls, name, known, listed=len(found), every=every)


def _matches(pattern: str, *texts: object) -> bool:
    wanted = pattern.casefold()
    folded = (str(text).casefold() for text in texts if text)
    # Treat "[" literally, as it starts an IPv6 address, not a character class.
    glob = wanted.replace("[", "[[]")
    return not wanted or any(wanted in one or fnmatchcase(one, glob) for one in folded)


# -- one service


def _gets_calls(one: Instance) -> bool:
    return one.status == Status.HEALTHY and one.breaker not in CUT_OFF


def _texts(one: Instance) -> list[object]:
    """Return the texts that --filter is matched against."""
    metadata = (f"{key}={value}" for key, value in (one.metadata or {}).items())
    labels = (getattr(one, name) for name in LABEL_NAMES)
    return [address_of(one), one.service_id, *labels, *(one.tags or ()), *metadata]


def _piped_instance(one: Instance) -> tuple[object, ...]:
    first = (one.service_id, address_of(one), one.status, one.zone, one.weight)
    labels = (getattr(one, name) for name in PLAIN_NAMES)
    return (*first, *labels, one.tags, one.last_heartbeat)


def _instance_row(one: Instance, *, wide: bool) -> dict[str, object]:
    status = status_word(one.status, one.cause, one.breaker)
    return {
        "address": address_of(one),
        "status": "held back" if one.held_back and _gets_calls(one) else status,
        "datacenter": one.datacenter,
        **{name: getattr(one, name) for name in (*LABEL_NAMES, "weight", "tags")},
        "heartbeat": one.last_heartbeat if wide else ago(one.last_heartbeat),
        "service_id": one.service_id,
        "cause": None if one.status == Status.HEALTHY else cause_text(one.cause),
    }


def _explain_shared(urls: list[str], name: str) -> None:
    """Print a note if the table hides registrations that share an address."""
    path = path_of("services", name, "registrations", shared="true", limit=1)
    if total := ask(urls, "GET", path).read(Registrations).total:
        note(
            f"{total} registrations share addresses, and each address is shown"
            f" once. `registry why {plain(name)}` shows them."
        )


def _explain_missing(
    urls: list[str], name: str, known: ServiceCallers, *, listed: int, every: bool
) -> None:
    """Print a note if the service has no instances, or if some get no calls.

    Instances get no calls if they are unhealthy, drained, or ejected by their breakers.
    """
    path = path_of("services", name, status="all")
    found = [] if every else ask(urls, "GET", path).read(Service).instances
    if len(found) > listed:
        (note if listed else say)(
            f"{name}: {listed} of {len(found)} get calls. --all shows the others, and"
            f" `registry why {name}` gives the reason."
        )
    elif listed:
        return
    elif known.outage or known.state == "idle" or known.policy_failover:
        say(f"{name}: no instance is left; see `registry history {name}`")
    else:
        meant = similar_names(urls, name) or known.nearest
        nothing = f"{NOTHING_REGISTERED}; `registry services` lists all"
        say(f"{name}: unknown; {f'did you mean {meant}?' if meant else nothing}")
        if known.count:
            say(f"  callers: {caller_names(known.callers, known.count)}", err=True)


def is_known(urls: list[str], service: str) -> bool:
    """True if the service has instances, or if the request for them fails."""
    path = path_of("services", service, status="all")
    try:
        return bool(ask(urls, "GET", path, has="instances").read(Service).instances)
    except CommandFailed:
        return True


def similar_names(urls: list[str], name: str) -> str:
    """Return similar service names that the token may see, joined by commas."""
    try:
        answer = ask(urls, "GET", path_of("why", q=name, stale=1)).read(Why)
    except CommandFailed:
        return ""
    return ", ".join(map(plain, answer.nearest))


# -- a service's history


@click.command()
@click.argument("name", shell_complete=service_names)
@wide_option
@target_options
def history(name: str, url: str, output: str, *, wide: bool) -> None:
    """Show the last 50 changes of a service's instances.

    \b
    Example:
      registry history shop
    """
    path = path_of("services", name, "history")
    answer = ask(parse_urls(url), "GET", path, has="history")
    if output == "json":
        print_json(answer.body)
    elif not (changes := answer.read(History).history):
        say(f"{name!r} has no history; see `registry why`")
    elif is_terminal():
        rows = [_change_row(one, wide=wide) for one in changes]
        print_rows(rows, optional=("was", "service_id"), wide=wide)
    else:
        print_table(HISTORY_COLUMNS, map(_piped_change, changes))


def _piped_change(one: Transition) -> tuple[object, ...]:
    address = one.host and address_of(one)
    return one.at, one.service_id, address, one.before, one.after, one.cause


def _change_row(change: Transition, *, wide: bool) -> dict[str, object]:
    # A policy change has no address and no status. Its ``cause`` field says what has
    # changed.
    has_address = bool(change.host)
    return {
        "address": address_of(change) if has_address else "(service)",
        "was": state_text(change.before) if has_address else None,
        "became": state_text(change.after or "gone") if has_address else None,
        "when": change.at if wide else ago(change.at),
        "service_id": change.service_id,
        "cause": cause_text(change.cause),
    }
