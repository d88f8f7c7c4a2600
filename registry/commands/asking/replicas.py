"""Sends a command's request to the first replica that can answer it.

Every request is safe to repeat (reads, deregistrations, registrations under an id that
we chose). So if a replica is unreachable or unavailable, the next one gets the same
request. To ask every replica, use `all_replicas`.
"""

import re
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import AbstractContextManager, suppress
from dataclasses import replace
from functools import cache, partial, wraps
from http import HTTPStatus
from http.client import HTTPResponse
from typing import Any, cast

import click

from registry.client import credentials
from registry.client.asking import plain_http
from registry.client.asking.addresses import (
    DEFAULT_URL,
    MAX_REPLICAS,
    URL_SETTING,
    path_of,
)
from registry.client.asking.plain_http import (
    ANSWER_TIMEOUT_S,
    CONNECT_TIMEOUT_S,
    FAILURES,
    Reading,
)
from registry.client.asking.reasons import NOT_A_REGISTRY, reason
from registry.client.credentials import Authorization, Rotation
from registry.commands.arguments import login_files
from registry.commands.asking import own_replica
from registry.commands.asking.answer import GIVE_A_TOKEN, JsonAnswer, objects_in
from registry.commands.failures import (
    CommandFailed,
    Silence,
    Unavailable,
    WrongSetting,
    code_of_try,
    silence_of,
)
from registry.commands.printing.output import output_option, say
from registry.commands.printing.waiting import (
    Cause,
    begin_notices,
    is_for_programs,
    waiting_for,
)
from registry.config.env_values import plain_value
from registry.config.parsers import NO_LOGIN, items, parse_advertise
from registry.errors import (
    MembersUnknown,
    NoAvailableInstance,
    NoLeader,
    TokenRequired,
    UnknownToken,
    UpgradePending,
)
from registry.support.wording.enumerations import listed
from registry.support.wording.redaction import redact_address
from registry.wire.cluster import Cluster
from registry.wire.login import LoginOptions

AGENT = "registry-cli"
ELSEWHERE = f"name others with --url or {URL_SETTING}"
# HTTP statuses after which the next replica is tried. They mean that the replica, or a
# proxy in front of it, is unavailable.
UNAVAILABLE = (502, 503, 504)
TOKEN_WITHHELD = (
    "it needs a token, but ours is sent by https only, because another address is https"
)
# After a 429 response, pause for PAUSE_S and retry, at most MAX_PAUSES times. A token's
# rate limit may be low, and some commands need several requests.
PAUSE_S = 1.0
MAX_PAUSES = 3
# If a replica has had no contact with a leader for this long, its data counts as stale,
# and the other replicas are asked, too.
OLD_MS = 3_000
AGE_HEADER = "X-Registry-Age-Ms"
LINK_AGE_HEADER = "X-Registry-Link-Age-Ms"
# The timeout for asking each remaining replica for a fresher response, once we have a
# stale response to fall back on.
BETTER_ANSWER_S = 3.0
# The timeout of the quick `GET /cluster` that checks whether a replica has a leader.
LOOK_S = 1.0
SILENT = "it does not answer"
PAGE = 1000
MAX_PAGES = 1000
LOGIN_PATH = "/access/login"
# The entry of ``_command_memory`` that is True if the command may use a saved login.
_MAY_USE_LOGIN = "may use a login"


# -- options


def target_options[F: Callable[..., object]](
    command: F, *, has_ca_option: bool = True, uses_login: bool = True
) -> F:
    """Add the options and error handling that a command needs to reach a cluster.

    The command gets the options ``--url``, ``--token-file``, ``--ca-file`` and
    ``--output``. It prints a notice during long waits. If it fails because the cluster
    has no leader, its error message says so. Arguments that are empty or not UTF-8 are
    refused.
    """

    @wraps(command)
    def checked(**values: object) -> object:
        context = click.get_current_context()
        # Keep --token-file and --ca-file in effect until the context closes, so that
        # the files given to a command group also apply to its subcommands.
        context.with_resource(login_files.in_use(context.params))
        values.pop(login_files.TOKEN)
        values.pop(login_files.CA, None)
        for parameter in context.command.params:
            is_empty = values.get(parameter.name) == ""
            if isinstance(parameter, click.Argument) and is_empty:
                name = parameter.human_readable_name
                raise WrongSetting(f"{name} is empty; is a shell variable unset?")
        for name, value in values.items():
            for item in value if isinstance(value, tuple) else (value,):
                _require_utf8(name, item)
        begin_notices()
        allow_login(uses_login)
        try:
            return command(**values)
        except CommandFailed as error:
            url = login_files.typed_url() or str(values["url"])
            raise _explained(error, url) from None

    with_output = output_option(cast(F, checked))
    with_files = login_files.add_options(with_output, has_ca_option=has_ca_option)
    return click.option(
        "--url",
        envvar=URL_SETTING,
        default=DEFAULT_URL,
        show_default=True,
        help=f"Replicas, separated by commas, tried in order. [{URL_SETTING}]",
    )(with_files)


def program_options[F: Callable[..., object]](
    command: F, *, has_ca_option: bool = True
) -> F:
    """Like ``target_options``, for a program that may run unattended.

    Such a program never uses a saved login. Otherwise it would act in a person's name,
    and fail when that person's login ends.
    """
    return target_options(command, has_ca_option=has_ca_option, uses_login=False)


def _explained(error: CommandFailed, url: str) -> CommandFailed:
    """Add what a person needs to know about a missing leader or a missing token."""
    if is_for_programs():
        return error
    if isinstance(error, Unavailable) and _lacks_leader(error, url):
        explained = Unavailable(
            f"the cluster has no leader: {error.message}", error.problem
        )
        return explained.with_hint(f"try: {login_files.command_line('doctor')}")
    # If the error is about a missing token, add a hint on how to pass a token, because
    # the client library's errors do not say that. Skip the hint if the message already
    # names a token option. Searching for "-token-file" finds both --token-file and the
    # option for the token of a sync's source, such as --from-token-file.
    is_explained = "-token-file" in error.message
    if f"({TokenRequired.code})" not in error.message:
        return error
    if not is_explained:
        error = error.with_hint(GIVE_A_TOKEN)
    with suppress(*FAILURES, CommandFailed):
        if _login_options(parse_urls(url)[0]).issuers:
            return error.with_hint(
                f"or log in: {login_files.command_line('login')}"
                if _command_memory()[_MAY_USE_LOGIN]
                else "it can run unattended, so it never uses `registry login`"
            )
    return error


def _lacks_leader(error: Unavailable, url: str) -> bool:
    """True if the cluster has no leader.

    If ``error`` does not show this, as when a write merely times out, ask the replicas.
    """
    tried = objects_in(error.problem.get("tried"))
    codes = {str(one["url"]): code_of_try(one) for one in tried}
    is_refusal = error.problem.get("detail") == Silence.REFUSED
    if is_refusal or NoAvailableInstance.code in codes.values():
        return False
    if NoLeader.code in codes.values():
        return True
    urls = list(codes) or parse_urls(url)
    # Skip the replicas that have just failed to respond.
    answering = [one for one in urls if codes.get(one, True)]
    return _is_leaderless(_probe_all(answering, urls))


def _require_utf8(name: str, value: object) -> None:
    try:
        str(value).encode()
    except UnicodeEncodeError:
        raise WrongSetting(f"{name} must be UTF-8 text, not {value!r}") from None


def parse_urls(text: str, name: str = "--url") -> list[str]:
    """Split the list of addresses; ``host:port`` means http. Raises WrongSetting."""
    try:
        urls = [parse_advertise(part) for part in items(plain_value(text))]
    except ValueError as error:
        shown, why = redact_address(text), str(error)
        if "@" in text:
            # Replace the parser's message, which may quote a part of the password.
            why = f"{NO_LOGIN}; give a token by --token-file or SERVICE_REGISTRY_TOKEN"
        raise WrongSetting(f"{name} {shown!r}: {why}") from None
    if not urls:
        raise WrongSetting(f"{name} is empty: it must name a replica")
    if len(urls) > MAX_REPLICAS:
        raise WrongSetting(
            f"{name} may name at most {MAX_REPLICAS} replicas, not {len(urls)}"
        )
    return urls


def authorization_for(urls: Iterable[str]) -> Authorization:
    """Read the token, and decide which of these replicas may receive it.

    If any address in ``urls`` uses https, the token is not sent to the plain http
    addresses. The exception is an http address that already got the token with the
    command's first request.

    So ``urls`` must also include the member addresses that the replicas have reported.
    An empty string stands for an unknown address, and is ignored.

    Raises WrongSetting if the token cannot be used.
    """
    memory, known = _command_memory(), [url for url in urls if url]
    try:
        token = Authorization(known, former=memory.get("token"))
    except ValueError as error:
        raise WrongSetting(str(error)) from None
    # Look for a saved login only on the first call of this function, when ``urls``
    # holds the addresses that the user gave.
    may_log_in = "token" not in memory and memory.get(_MAY_USE_LOGIN)
    memory["token"] = token
    if may_log_in and not token.has_token and _use_login(known):
        return authorization_for(known)
    return token


def allow_login(is_allowed: bool) -> None:
    """Set whether this command may use a saved login.

    Call this before the command's first request.
    """
    _command_memory()[_MAY_USE_LOGIN] = is_allowed


def _use_login(urls: list[str]) -> bool:
    """Use the login that was saved for these addresses. False if there is none.

    Raises CommandFailed if the login has expired.
    """
    # Imported here, as a command with a token does not need it.
    from registry.commands.login import saved

    if not urls or (login := saved.find(urls)) is None:
        return False
    if own_replica.admin_socket(own_replica.settings(), urls[0]):
        return False
    in_use = saved.LoginInUse(login, lambda url: _login_options(url).cluster)
    # If the login needs renewal, renew it now, before the first request to a replica.
    # Otherwise the renewal would be part of that request, and a slow login provider
    # (the token's issuer) would look like a slow replica.
    if login.is_due() or login.has_expired():
        with suppress(*FAILURES):
            try:
                in_use.header(urls[0])
            except saved.LoginExpired as expired:
                raise expired.failure from None
    in_use.on_expiry = cache(lambda why: say(f"registry: {why}", err=True))
    click.get_current_context().with_resource(credentials.saved_login(in_use.header))
    return True


def _login_options(url: str) -> LoginOptions:
    """Get a replica's login options, without a token. Raises one of FAILURES."""
    answer = JsonAnswer.of(
        *request(url, "GET", LOGIN_PATH, token=None, timeout_s=ANSWER_TIMEOUT_S)
    )
    if answer.status in UNAVAILABLE:
        raise ConnectionError(answer.problem())
    try:
        return answer.read(LoginOptions)
    except Unavailable:  # The server is an older replica, or another program.
        return LoginOptions("unknown", [])


# -- explaining long waits


def waiting_for_cluster(
    urls: list[str], what: str = "an answer of the cluster"
) -> AbstractContextManager[None]:
    """Like ``waiting_for``, but name the cluster's problem if it has one."""
    return waiting_for(lambda: _cause(urls, urls, what))


def _cause(asked: list[str], urls: list[str], what: str) -> Cause:
    found = _probe_all(asked, urls)
    if _is_leaderless(found):
        text = "a leader: the cluster has none; `registry doctor` says why"
        return Cause(text, is_trouble=True)
    silent = [f"{url} ({why})" for url, why in found.items() if isinstance(why, str)]
    if len(silent) == len(found):
        return Cause(listed(silent), is_trouble=True)
    return Cause(f"{what}; no answer from {listed(silent)}" if silent else what)


def _probe_all(asked: list[str], urls: list[str]) -> dict[str, JsonAnswer | str]:
    """Send ``GET /cluster`` to each URL in ``asked``.

    Returns each URL's response, or a short reason for its failure. ``urls`` holds all
    the addresses that the user gave. It decides which replicas get the token.
    """

    def look(url: str) -> JsonAnswer | str:
        try:
            token = authorization_for(urls)
            answer = request(url, "GET", "/cluster", token=token, timeout_s=LOOK_S)
        except TimeoutError:
            return SILENT
        except (*FAILURES, WrongSetting) as error:
            return re.split(r";| \(", reason(error))[0]
        return JsonAnswer.of(*answer)

    pool = ThreadPoolExecutor(MAX_REPLICAS)
    try:
        probes = {url: pool.submit(look, url) for url in asked}
    except RuntimeError:  # The command is exiting.
        return {}
    # Limit the total wait here. The timeout of each request is not enough, as it does
    # not cover the DNS lookup.
    wait(probes.values(), LOOK_S)
    pool.shutdown(wait=False)
    return {url: one.result() if one.done() else SILENT for url, one in probes.items()}


def _is_leaderless(found: Mapping[str, JsonAnswer | str]) -> bool:
    hearing = []
    for answer in found.values():
        if isinstance(answer, JsonAnswer):
            # An error response says nothing about the leader.
            with suppress(Unavailable):
                hearing.append(answer.read(Cluster).hears_leader)
    return bool(hearing) and not any(hearing)


# -- one request


def ask(
    urls: list[str],
    method: str,
    path: str,
    body: object = None,
    *,
    absent: int = 0,
    has: str = "",
    read: Reading = plain_http.read_answer,
    timeout_s: float = ANSWER_TIMEOUT_S,
    headers: Mapping[str, str] | None = None,
    what: str = "an answer",
    translate: Callable[[HTTPResponse], tuple[int, bytes]] | None = None,
) -> JsonAnswer:
    """Send one request to the first replica that can answer it.

    Returns a response with status 2xx, or with the status given in ``absent``, such as
    404. Raises CommandFailed for any other refusal, and Unavailable if no replica could
    answer.

    - ``has`` names a field that a registry always sends for this path. If it is
      missing, another program has responded, and the next address is tried.
    - ``read`` reads each response, whatever its status, and returns the JSON to parse.
    - ``translate`` replaces ``read`` for another protocol, and also returns the status.
    - ``what`` describes the response in the notice about a long wait.

    A replica without contact to a leader may have stale data. After a response from
    such a replica, the other replicas are asked, too. If all responses are stale, the
    newest response is returned with a warning.

    A replica that has timed out is tried last for the rest of the command. In a cluster
    of more than three, several replicas may be down. So after a timeout, the remaining
    replicas are probed in parallel, and those that do not respond are also tried last.
    """
    tried: list[dict[str, object]] = []
    old: list[JsonAnswer] = []
    repeated, age_ms, token = False, 0, authorization_for(urls)
    translated_status = 0

    def read_with_age(response: HTTPResponse) -> bytes:
        nonlocal age_ms, translated_status
        if translate:
            translated_status, content = translate(response)
            return content
        age_ms = _milliseconds(response, AGE_HEADER)
        if link_age_ms := _milliseconds(response, LINK_AGE_HEADER):
            _say_once(
                LINK_AGE_HEADER,
                f"the instances of the other datacenter are as of"
                f" {link_age_ms / 1000:.0f} s ago: its link is not current;"
                " `registry sync list` says why",
            )
        return read(response)

    def send(url: str) -> tuple[int, bytes]:
        status, content = request(
            url, method, path, body,
            token=token, read=read_with_age, headers=headers,
            timeout_s=min(timeout_s, BETTER_ANSWER_S) if old else timeout_s,
        )  # fmt: skip
        return translated_status or status, content

    silent: set[str] = _command_memory().setdefault(SILENT, set())
    rotation: Rotation = _command_memory().setdefault("rotation", Rotation())
    left = list(urls)
    while left:
        left.remove(url := min(left, key=lambda one: one in silent))
        try:
            with waiting_for(partial(_cause, [url], urls, f"{what} from {url}")):
                status, content = send(url)
            if status == HTTPStatus.TOO_MANY_REQUESTS:
                status, content = _send_slowly(partial(send, url))
        except FAILURES as error:
            tried.append({"url": url, "detail": reason(error, url)})
            repeated = repeated or not isinstance(error, ConnectionRefusedError)
            if isinstance(error, TimeoutError) and url not in silent:
                found = _probe_all(left, urls) if len(left) > 2 else {}
                silent |= {url, *(one for one in found if found[one] == SILENT)}
            continue
        answer = JsonAnswer.of(status, content, repeated=repeated, age_ms=age_ms)
        answer = replace(answer, url=url)
        if status == HTTPStatus.UNAUTHORIZED and token.is_withheld_from(url):
            problem = answer.document()
            tried.append({"url": url, "detail": TOKEN_WITHHELD, "problem": problem})
        elif status in UNAVAILABLE:
            problem = answer.document()
            tried.append({"url": url, "detail": answer.problem(), "problem": problem})
            repeated = repeated or status == HTTPStatus.GATEWAY_TIMEOUT
        elif status < 300 and isinstance(answer.body, dict):
            rotation.accepted()
            if has and has not in answer.body:
                tried.append({"url": url, "detail": NOT_A_REGISTRY})
            # If the calling code passes its own ``read``, as `snapshot save` does, then
            # that code must detect stale data itself.
            elif age_ms < OLD_MS or read is not plain_http.read_answer:
                return answer
            else:
                old.append(answer)
        elif not answer.refusal.code:
            tried.append({"url": url, "detail": answer.problem()})
        elif status == absent:
            return answer
        elif answer.refusal.code == UnknownToken.code and rotation.may_be_under_way():
            time.sleep(PAUSE_S)
            left.append(url)
        else:
            raise CommandFailed(answer.problem(), answer.document())
    if old:
        newest = min(old, key=lambda one: one.age_ms)
        _say_once(
            AGE_HEADER,
            f"as of {newest.age_ms / 1000:.0f} s ago: no leader has been heard since"
            f" then; {login_files.to_copy('doctor')} says why",
        )
        return newest
    raise no_answer(urls, sorted(tried, key=lambda one: urls.index(str(one["url"]))))


def ask_upgraded(
    urls: list[str], method: str, path: str, body: object = None,
    *, has: str, timeout_s: float = ANSWER_TIMEOUT_S,
    subject: str = "outages and callers",
) -> JsonAnswer:  # fmt: skip
    """Like `ask`, for a path that older replicas lack. Raises CommandFailed."""
    missing = HTTPStatus.NOT_FOUND
    try:
        answer = ask(
            urls, method, path, body, absent=missing, has=has, timeout_s=timeout_s
        )
    except CommandFailed as error:
        if error.has_code(UpgradePending.code):
            text = f"{subject} are known only after `registry upgrade finalize`"
            raise CommandFailed(text, error.problem) from None
        if error.has_code(MembersUnknown.code):
            text = f"{subject} are known only after all replicas have started"
            raise CommandFailed(text, error.problem) from None
        raise
    if answer.status == missing:
        text = f"this replica is too old to know {subject}"
        raise CommandFailed(text, answer.document(), detail=text)
    return answer


def _send_slowly(send: Callable[[], tuple[int, bytes]]) -> tuple[int, bytes]:
    with waiting_for("the rate limit of the token"):
        for _ in range(MAX_PAUSES):
            time.sleep(PAUSE_S)
            status, content = send()
            if status != HTTPStatus.TOO_MANY_REQUESTS:
                break
    return status, content


def _milliseconds(response: HTTPResponse, header: str) -> int:
    value = response.headers.get(header, "")
    return int(value) if value.isascii() and value.isdigit() else 0


def _command_memory() -> dict[str, Any]:
    context = click.get_current_context(silent=True)
    return {} if context is None else context.meta


def _say_once(topic: str, warning: str) -> None:
    """Print a warning once per command, even if it sends several requests."""
    warned = _command_memory()
    if not warned.get(topic):
        warned[topic] = True
        say(f"registry: {warning}", err=True)


def ask_pages(
    urls: list[str], *segments: str, **query: object
) -> list[dict[str, object]]:
    """Read a paginated list to its end, and return its items.

    The last segment of the path is also the name of the field that holds the items.
    """
    pages = each_page(urls, *segments, **query)
    return [item for page in pages for item in page.items(segments[-1])]


def each_page(urls: list[str], *segments: str, **query: object) -> Iterator[JsonAnswer]:
    """Read a paginated list, and yield each response."""
    after = ""
    for _ in range(MAX_PAGES):
        path = path_of(*segments, **query, limit=PAGE, after=after or None)
        answer = ask(urls, "GET", path, has=segments[-1])
        yield answer
        following = answer.field("next")
        if not isinstance(following, str) or following == after:
            break
        after = following


def no_answer(urls: list[str], tried: list[dict[str, object]]) -> Unavailable:
    """Make the error that lists why the request failed at each replica."""
    nothing_to_pick = [
        t["detail"] for t in tried if code_of_try(t) == NoAvailableInstance.code
    ]
    # The registry did respond: the service has no available instance.
    if nothing_to_pick:
        return Unavailable(str(nothing_to_pick[0]), tried=tried)
    detail = silence_of(each["detail"] for each in tried).value
    lines = [detail, *(f"{each['url']}: {each['detail']}" for each in tried)]
    error = Unavailable("\n  ".join(lines), {"detail": detail, "tried": tried})
    # The user named no address, so perhaps the replicas are elsewhere.
    is_default = urls == parse_urls(DEFAULT_URL) and "problem" not in tried[0]
    return error.with_hint(ELSEWHERE) if is_default else error


def request(
    url: str,
    method: str,
    path: str,
    body: object = None,
    *,
    token: Authorization | None,
    timeout_s: float,
    connect_timeout_s: float = CONNECT_TIMEOUT_S,
    read: Reading = plain_http.read_answer,
    ip_address: str = "",
    headers: Mapping[str, str] | None = None,
) -> tuple[int, bytes]:
    """Send one request to one replica, as `plain_http.request` does."""
    own = own_replica.settings()
    socket = own_replica.admin_socket(own, url)
    is_https = socket is None and url.lower().startswith("https:")
    return plain_http.request(
        url,
        method,
        path,
        body,
        authorization=token,
        agent=AGENT,
        timeout_s=timeout_s,
        connect_timeout_s=connect_timeout_s,
        read=read,
        unix_socket=socket,
        ip_address=ip_address,
        more_headers=headers,
        tls=own_replica.tls_context(own, [url]) if is_https else None,
    )
