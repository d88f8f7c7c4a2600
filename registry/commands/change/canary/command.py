"""`registry canary NAME`: compare the versions of a service, and release one."""

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from itertools import pairwise

import click

from registry.commands.arguments.known_names import service_names, version_names
from registry.commands.arguments.options import Seconds
from registry.commands.asking.replicas import parse_urls, target_options
from registry.commands.change.canary import words
from registry.commands.change.canary.asking import MAX_TRIES, CanaryClient, is_outdated
from registry.commands.change.canary.rollout import (
    Schedule,
    default_timeout_s,
    instances_needed,
)
from registry.commands.change.canary.steps import Steps
from registry.commands.failures import CommandFailed, Unavailable, WrongSetting
from registry.commands.look.services import similar_names
from registry.commands.printing.output import note, print_json, print_result
from registry.errors import CanaryRefused
from registry.state.catalog.policies.policy_history import ReleasePhase
from registry.support.names.remote_names import datacenter_of
from registry.support.parsing import scalars
from registry.wire.traffic import (
    MAX_INSTANCES,
    MAX_PCT,
    MIN_PCT,
    Canary,
    ServiceTraffic,
)

EVERY_S = 300.0
DAY_S = 86_400.0


@click.command()
@click.argument("name", shell_complete=service_names)
@click.argument("version", required=False, shell_complete=version_names)
@click.argument("pct", required=False)
@click.option("--promote", is_flag=True, help="Give all calls to the canary.")
@click.option("--abort", is_flag=True, help="Roll back: the canary gets no calls.")
@click.option(
    "--unlist",
    is_flag=True,
    help="A rollback also takes the version off the lists, for callers that ignore"
    " policies.",
)
@click.option("--steps", metavar="PCT,...", help="Rising shares, such as 5,25,50.")
@click.option(
    "--every",
    type=Seconds(0.1, DAY_S),
    help="The minimum time of each step. Default: 5m.",
)
@click.option(
    "--timeout",
    type=Seconds(0.1, 2 * DAY_S),
    help="Roll back if a step has no verdict after this time. Default: twice --every,"
    " and at least 1m.",
)
@click.option(
    "--wait-for-instances",
    "wait_s",
    type=Seconds(0.1, DAY_S),
    help="Before each step and the promotion, wait this long for the instances that"
    " the share needs. Roll back if they do not come.",
)
@click.option("--instances", is_flag=True, help="Show a row for each instance.")
@target_options
def canary(
    name: str, version: str | None, pct: str | None, url: str, output: str,
    *, promote: bool, abort: bool, unlist: bool, instances: bool,
    steps: str | None, every: float | None, timeout: float | None, wait_s: float | None,
) -> None:  # fmt: skip
    """Compare the versions of a service, and release one.

    With --steps, the command raises the version's share while its verdict is good. It
    then promotes the version, and exits with 0. It rolls back and exits with 1 if the
    version does worse, loses its instances or cannot be judged in time. Ctrl-C rolls
    back, too. If the command was killed, run it again to continue.

    \b
    Examples:
      registry canary shop            # compare the versions
      registry canary shop v2 10      # give v2 10 % of the calls
      registry canary shop --promote  # give the canary all calls
      registry canary shop --abort    # roll it back
      registry canary shop v2 --steps 5,25,50 --every 5m
    """
    urls = parse_urls(url)
    service = CanaryClient(urls, name, unlists=unlist)
    if sum((pct is not None, promote, abort, steps is not None, instances)) > 1:
        raise WrongSetting(
            "give only one of PCT, --promote, --abort, --steps and --instances"
        )
    if steps is None and (every or timeout or wait_s):
        raise WrongSetting(
            "--every, --timeout and --wait-for-instances are for --steps"
        )
    if unlist and steps is None and not abort:
        raise WrongSetting("--unlist is for --steps and --abort")
    if steps is not None:
        schedule = _schedule(name, version, steps, every or EVERY_S, timeout)
        schedule = replace(schedule, wait_s=wait_s or 0.0)
        code = Steps(service, schedule, as_json=output == "json").run()
        click.get_current_context().exit(code)
    elif promote or abort:
        write = service.promote if promote else service.roll_back
        phase = ReleasePhase.PROMOTED if promote else ReleasePhase.ROLLED_BACK
        goal = Canary(version or "", phase, 0.0, None, None)
        _change(service, partial(write, version), goal, output)
    elif version is None:
        _show(service, urls, output, instances=instances)
    elif pct is not None:
        share = _pct(name, version, pct)
        goal = Canary(version, ReleasePhase.RUNNING, share, None, None)
        _change(service, partial(service.share, version, share), goal, output)
    else:
        raise _incomplete(name, version)


def _incomplete(name: str, word: str) -> CommandFailed:
    if word in ("promote", "abort", "rollback"):
        meant = words.command_line(name, f"--{word.replace('rollback', 'abort')}")
        return WrongSetting(f"{word} is an option").with_hint(f"try: {meant}")
    error = WrongSetting("VERSION needs a PCT, --steps, --promote or --abort")
    is_share = _number(word) is not None
    meant = words.command_line(name, *(("VERSION", word) if is_share else (word, "10")))
    return error.with_hint(f"for example: {meant}")


def _number(text: str) -> float | None:
    found = scalars.number(text.strip().removesuffix("%"))
    return None if found is None else round(found, 3)


def _pct(name: str, version: str, text: str) -> float:
    pct = _number(text)
    if pct is not None and MIN_PCT <= pct <= MAX_PCT:
        return pct
    error = WrongSetting(f"PCT must be from {MIN_PCT} to {MAX_PCT}, not {text!r}")
    if pct not in (0, 100):
        raise error
    calls, option = ("all", "--promote") if pct else ("no", "--abort")
    meant = words.command_line(name, version, option)
    raise error.with_hint(f"to give it {calls} calls: {meant}")


def _schedule(
    name: str, version: str | None, text: str, every_s: float, timeout_s: float | None
) -> Schedule:
    if version is None:
        meant = words.command_line(name, "v2", "--steps", "5,25,50")
        raise WrongSetting("--steps needs a VERSION").with_hint(f"for example: {meant}")
    steps = [_number(part) or 0.0 for part in text.split(",")]
    # Drop a final 100: the promotion follows the last step anyway.
    if steps[-1] == 100:
        steps.pop()
    if not steps or not all(MIN_PCT <= pct <= MAX_PCT for pct in steps):
        raise WrongSetting(
            f"--steps must be shares from {MIN_PCT} to {MAX_PCT}, such as 5,25,50, not"
            f" {text!r}"
        )
    if any(later <= earlier for earlier, later in pairwise(steps)):
        raise WrongSetting(f"--steps must rise, such as 5,25,50, not {text!r}")
    if timeout_s is not None and timeout_s < every_s:
        raise WrongSetting("--timeout must not be shorter than --every")
    timeout_s = timeout_s or default_timeout_s(every_s)
    return Schedule(version, tuple(steps), every_s, timeout_s)


def _show(
    service: CanaryClient, urls: list[str], output: str, *, instances: bool
) -> None:
    count = MAX_INSTANCES if instances else 0
    traffic = service.read(instances=count, consistent=False)
    if not traffic.versions and (there := datacenter_of(service.name)):
        text = f"{service.name} is released in the datacenter {there}: ask there"
        raise CommandFailed(text, code="unknown_service")
    if not traffic.versions:
        meant = similar_names(urls, service.name)
        hint = f"; did you mean {meant}?" if meant else ""
        text = f"no instance of {service.name} is registered{hint}"
        raise CommandFailed(text, code="unknown_service")
    if output == "json":
        print_json(service.document)
        return
    note(words.release_line(traffic, with_age=True))
    (words.print_instances if instances else words.print_versions)(traffic)
    note(*words.warnings(traffic))


def _change(
    service: CanaryClient,
    write: Callable[[], ServiceTraffic],
    goal: Canary,
    output: str,
) -> None:
    before = service.read()
    traffic = _written(service, write, goal, before)
    is_rollback = goal.phase == ReleasePhase.ROLLED_BACK
    if is_rollback and (failure := words.failed_rollback(traffic)):
        raise CommandFailed(failure, code="not_rolled_back", traffic=service.document)
    if service.unlists and (failure := words.failed_unlisting(traffic)):
        text = f"{words.release_line(traffic)}, but {failure}"
        raise CommandFailed(text, code="not_unlisted", traffic=service.document)
    document, now, missing = service.document, traffic.canary, []
    if now and now.phase == ReleasePhase.PROMOTED:
        missing = words.not_judged(before.of(now.version))
        document = document | {"not_compared": missing}
    print_result(output, document, words.release_line(traffic))
    if is_rollback:
        note(f"registry: {words.shares_line(traffic)}")
    elif now:
        needed = instances_needed(now.version, now.pct, before, traffic)
        texts = [*words.overload(needed, now.pct, traffic.of(now.version)), *missing]
        note(*(f"registry: {text}" for text in texts))
    texts = [*words.relisted(before, traffic), *words.warnings(traffic)]
    note(*(f"registry: {text}" for text in texts))


def _written(
    service: CanaryClient,
    write: Callable[[], ServiceTraffic],
    goal: Canary,
    traffic: ServiceTraffic,
) -> ServiceTraffic:
    """Call ``write``, and retry if the policy has changed meanwhile.

    Raises CommandFailed if someone else has changed the release itself.
    """
    before = traffic.canary
    for _ in range(MAX_TRIES):
        try:
            return write()
        except Unavailable as error:
            look = words.command_line(service.name)
            raise error.with_hint(f"it may have taken effect; see: {look}") from None
        except CommandFailed as error:
            if error.has_code(CanaryRefused.code):
                raise _with_promote_hint(error, traffic, goal) from None
            if not is_outdated(error):
                raise
        traffic = service.read()
        if (now := traffic.canary) is not None and _is_reached(goal, now, before):
            if service.unlists and words.failed_unlisting(traffic):
                continue
            return traffic  # An earlier try worked, and its response was lost.
        if (now and now.step) != (before and before.step):
            state = words.release_line(traffic)
            text = f"nothing was changed, as somebody else was faster: {state}"
            raise CommandFailed(text, code="taken_over")
    raise CommandFailed(
        f"nothing was changed, as the policy of {service.name} keeps changing",
        code="policy_changed",
    )


def _with_promote_hint(
    error: CommandFailed, traffic: ServiceTraffic, goal: Canary
) -> CommandFailed:
    """Add a hint to an error on how to give a retired version calls again.

    A retired version is one that is listed, but gets no calls. To give it calls, the
    user must name that version together with --promote.
    """
    canary = traffic.canary
    if canary is None or canary.phase == ReleasePhase.RUNNING:
        return error
    retired = [one.version for one in traffic.retired if one.version]
    if goal.phase == ReleasePhase.PROMOTED and not goal.version:
        meant = [one for one in retired if one == canary.version]
    elif goal.phase == ReleasePhase.ROLLED_BACK:
        # Do not suggest the version that has just failed.
        meant = [one for one in retired if one != canary.version]
    else:
        return error
    for version in meant[: words.MAX_NAMED]:
        line = words.command_line(traffic.service_name, version, "--promote")
        error = error.with_hint(f"to give the retired {version} all calls: {line}")
    return error


def _is_reached(goal: Canary, now: Canary, before: Canary | None) -> bool:
    version = goal.version or (before.version if before else "")
    is_same = (now.version, now.phase) == (version, goal.phase)
    return is_same and (now.phase != ReleasePhase.RUNNING or now.pct == goal.pct)
