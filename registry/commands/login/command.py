"""`registry login` and `registry logout`."""

import os
import time
from functools import partial
from urllib.parse import urlsplit

import click

from registry.client import credentials
from registry.client.asking.addresses import URL_SETTING
from registry.commands.arguments.login_files import typed_url
from registry.commands.asking import own_replica
from registry.commands.asking.replicas import (
    LOGIN_PATH,
    PAUSE_S,
    ask,
    ask_upgraded,
    parse_urls,
    target_options,
)
from registry.commands.failures import CommandFailed, Unavailable, WrongSetting
from registry.commands.login import browser, provider, saved
from registry.commands.printing.output import note, print_result
from registry.errors import KeysMissing
from registry.support.names.addresses import is_loopback
from registry.support.wording.enumerations import listed
from registry.wire.cluster import Access
from registry.wire.login import LoginIssuer, LoginOptions
from registry.wire.saved_logins import Login

# How long to retry while a replica fetches the issuer's new signing key.
KEYS_WAIT_S = 12


@click.command()
@click.option(
    "--issuer", "name", help="Where to log in, if the cluster offers a choice."
)
@click.option("--no-browser", is_flag=True, help="Only print the address to open.")
@partial(target_options, uses_login=False)
def login(url: str, output: str, name: str | None, no_browser: bool) -> None:
    """Log in with your company account, also over ssh.

    The login is saved and renewed. Later commands with the same --url use it, unless
    they get a token. Long-running programs, such as run and proxy, always need a token.

    \b
    Example:
      registry login --url https://registry.example.com
    """
    urls = parse_urls(url)
    if own_replica.admin_socket(own_replica.settings(), urls[0]):
        raise WrongSetting(
            "commands here use the replica's socket, which has all permissions and"
            " ignores a login; to act as yourself, give its host name in --url"
        )
    for parts in map(urlsplit, urls):
        if parts.scheme != "https" and not is_loopback(parts.hostname or ""):
            raise WrongSetting(
                f"a login needs https or localhost, not {parts.geturl()}"
            )
    found = ask_upgraded(urls, "GET", LOGIN_PATH, has="issuers", subject="logins")
    options = found.read(LoginOptions)
    issuer = _chosen(options.issuers, name)
    attempt = provider.Attempt(issuer, browser.REDIRECT_URI)
    tokens = attempt.finish(browser.response_to(attempt.url, may_open=not no_browser))
    client = _access(urls, tokens.id_token).client
    with saved.changing() as logins:
        logins[:] = [one for one in logins if set(urls).isdisjoint(one.urls)]
        new = Login(urls, options.cluster, issuer, attempt.provider, tokens)
        logins.append(new)
    print_result(output, {"client": client, "urls": urls}, f"logged in as {client}")
    if not tokens.refresh_token:
        note(
            f"This login ends in {tokens.life_s / 60:.0f} minutes, as the issuer gave"
            " no refresh token. It may need offline_access among its `scopes`."
        )
    for setting in filter(
        os.getenv, (credentials.TOKEN_SETTING, credentials.FILE_SETTING)
    ):
        note(f"Commands use {setting} instead of this login, until you unset it.")
    if typed_url():
        note(f"Give other commands the same --url, or set {URL_SETTING}.")


@click.command()
@click.option(
    "--all", "is_for_all", is_flag=True, help="End the logins of all clusters."
)
@partial(target_options, uses_login=False)
def logout(url: str, output: str, is_for_all: bool) -> None:
    """Delete your saved login, and ask the issuer to revoke it.

    Some issuers, such as Keycloak, then end your browser's session, too.

    \b
    Example:
      registry logout
    """
    urls = set(parse_urls(url))
    with saved.changing() as logins:
        ended = [one for one in logins if is_for_all or urls.intersection(one.urls)]
        logins[:] = [one for one in logins if one not in ended]
    places = [place for one in ended for place in one.urls]
    line = f"logged out of {listed(places)}" if ended else f"not logged in at {url}"
    print_result(output, {"urls": places}, line)
    for one in ended:
        try:
            provider.revoke(one.provider, one.issuer.client_id, one.tokens)
        except CommandFailed as error:
            note(f"The login is deleted here, but was not revoked: {error.message}")
    if logins:
        note(f"Still logged in at {listed([one.urls[0] for one in logins])}")


def _chosen(issuers: list[LoginIssuer], name: str | None) -> LoginIssuer:
    if not issuers:
        raise CommandFailed(
            "this cluster has no issuer with a client_id, so use a token, or see"
            " `registry docs single-sign-on`"
        )
    found = [issuer for issuer in issuers if name in (None, issuer.name)]
    if len(found) != 1:
        names = listed([issuer.name for issuer in issuers])
        raise WrongSetting(f"--issuer must name one of: {names}")
    return found[0]


def _access(urls: list[str], token: str) -> Access:
    """Have a replica verify the token, and return the token's permissions.

    The token is sent in X-Registry-Token, which takes precedence over any
    `Authorization` header that the command also sends.
    """
    until_s = time.monotonic() + KEYS_WAIT_S
    while True:
        try:
            answer = ask(urls, "GET", "/access", headers={"X-Registry-Token": token})
        except Unavailable as error:
            if not error.has_code(KeysMissing.code) or time.monotonic() > until_s:
                raise
            time.sleep(PAUSE_S)
        else:
            return answer.read(Access)
