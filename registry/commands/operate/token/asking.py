"""Sends requests to /tokens, and checks that a write is in force at every replica."""

from http import HTTPStatus

from registry.client.asking.addresses import path_of
from registry.commands.asking.answer import JsonAnswer
from registry.commands.asking.replicas import MAX_PAGES, PAGE, ask, parse_urls
from registry.commands.failures import CommandFailed
from registry.errors import UnknownTokenName
from registry.support.wording.enumerations import listed
from registry.wire.tokens import TokenList, TokensConfirmed, TokenWritten

# The timeout is long because a replica waits several seconds for unresponsive members,
# both before and after a write.
TIMEOUT_S = 20.0
TOO_OLD = (
    "this replica is too old to keep tokens in the cluster: upgrade all replicas to"
    " 0.5.0, and run `registry upgrade finalize`. Until then, use a file, as in"
    " `registry token list tokens.toml`"
)


def ask_tokens(
    url: str, method: str, *segments: str, body: object = None, **query: object
) -> JsonAnswer:
    """Send one request, which is safe to repeat. Raises CommandFailed."""
    urls, path = parse_urls(url), path_of("tokens", *segments, **query)
    has = "tokens" if method == "GET" else "unconfirmed"
    try:
        return ask(urls, method, path, body, has=has, timeout_s=TIMEOUT_S)
    except CommandFailed as error:
        if error.status != HTTPStatus.NOT_FOUND or error.has_code(
            UnknownTokenName.code
        ):
            raise
        raise CommandFailed(TOO_OLD, error.problem, detail=TOO_OLD) from None


def all_tokens(url: str, name: str | None) -> TokenList:
    """Return the whole list of tokens, which may take several requests."""
    found = ask_tokens(url, "GET", name=name, limit=PAGE).read(TokenList)
    for _ in range(MAX_PAGES):
        if found.next is None:
            break
        answer = ask_tokens(url, "GET", name=name, limit=PAGE, after=found.next)
        page = answer.read(TokenList)
        found.tokens += page.tokens
        found.unanswered = sorted({*found.unanswered, *page.unanswered})
        found.next = page.next
    return found


def gaps(write: TokensConfirmed) -> list[str]:
    """Name each replica at which a write is not in force, with the remedy."""
    lines = [
        f"{member} has not confirmed this, and its tokens file was not checked. It"
        " applies the change when it reaches the leader; see `registry doctor`. If"
        " that does not list it, it is a read replica that has fallen silent: stop it"
        for member in write.unconfirmed
    ]
    lines += [
        f"{member} admits every client: give it the tokens file, and restart it"
        for member in write.without_tokens
    ]
    return lines + [
        f"{member} still admits it by its tokens file, as {listed(names)}: take it out"
        " there (`registry token remove FILE --name NAME`, or Helm's tokens.entries)"
        for member, names in write.files.items()
    ]


def require_everywhere(write: TokenWritten, danger: str) -> None:
    """Raise CommandFailed if a write is not in force at every replica.

    ``danger`` is the first line of the error.
    """
    lines = gaps(write)
    if others := listed(write.also_admitted_as):
        lines.append(f"the cluster still admits it as {others}, by a pattern")
    if lines:
        raise CommandFailed("\n  ".join((danger, *lines)))
