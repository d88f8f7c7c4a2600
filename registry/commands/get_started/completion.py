"""`registry completion`: lets a shell complete commands, options and names.

The shell script is short: it passes the line so far to the same `registry` executable
that the user is typing. Each line of the output is one suggestion: its kind, a tab, and
its text.
"""

import os
import re
import sys
from contextlib import suppress
from threading import Thread
from typing import NoReturn

import click
from click.shell_completion import ShellComplete, split_arg_string

# This variable holds the command line up to the cursor. If it is set, `registry` prints
# completions instead of running a command.
LINE_VARIABLE = "_REGISTRY_LINE"
# Holds the characters at which the shell splits a word, such as the colon in bash.
BREAKS_VARIABLE = "_REGISTRY_BREAKS"
# The timeout for the whole completion. It is generous, because `known_names` waits a
# second for a replica, and a slow or busy machine needs seconds to load a command.
DEADLINE_S = 10.0
# Suggest only words that match this pattern, as other characters could make a shell
# expand or run something.
_HARMLESS = re.compile(r"[A-Za-z0-9_.:~=/-]+")

_BASH = r"""
_registry_completion() {
    local kind text command="${1/#\~\//$HOME/}"
    COMPREPLY=()
    while IFS=$'\t' read -r kind text; do
        case $kind in
            plain) COMPREPLY+=("$text") ;;
            file) compopt -o default 2>/dev/null ;;
            dir) compopt -o dirnames 2>/dev/null ;;
        esac
    done < <(_REGISTRY_LINE="${COMP_LINE:0:COMP_POINT}" \
        _REGISTRY_BREAKS="$COMP_WORDBREAKS" "$command" </dev/null 2>/dev/null)
}
complete -F _registry_completion registry service-registry
"""

_ZSH = r"""
_registry_completion() {
    local kind text command=${words[1]/#\~\//$HOME/}
    local -a found
    while IFS=$'\t' read -r kind text; do
        case $kind in
            plain) found+=("$text") ;;
            file) _files ;;
            dir) _files -/ ;;
        esac
    done < <(_REGISTRY_LINE="${(j: :)words[1,CURRENT-1]} $PREFIX" \
        "$command" </dev/null 2>/dev/null)
    compadd -a found
}
(( $+functions[compdef] )) || { autoload -Uz compinit && compinit -i }
compdef _registry_completion registry service-registry
"""

_FISH = r"""
function __registry_completion
    set -l command (string replace -r '^~/' "$HOME/" -- (commandline -opc)[1])
    set -lx _REGISTRY_LINE (commandline -cp)
    $command </dev/null 2>/dev/null | while read -l -d \t kind text
        switch $kind
            case plain
                echo $text
            case file
                __fish_complete_path (commandline -ct)
            case dir
                __fish_complete_directories (commandline -ct)
        end
    end
end
complete --command registry --no-files --arguments '(__registry_completion)'
complete --command service-registry --no-files --arguments '(__registry_completion)'
"""

SCRIPTS = {"bash": _BASH, "zsh": _ZSH, "fish": _FISH}


@click.command()
@click.argument("shell", type=click.Choice(list(SCRIPTS)))
def completion(shell: str) -> None:
    """Let SHELL complete commands, options and names.

    Add the line for your shell to its start-up file.

    \b
    Examples:
      eval "$(registry completion bash)"  # ~/.bashrc
      eval "$(registry completion zsh)"   # ~/.zshrc
      registry completion fish | source   # ~/.config/fish/config.fish
    """
    click.echo(SCRIPTS[shell].strip())


def answer(root: click.Command) -> NoReturn:
    """Print the suggestions for the line in LINE_VARIABLE, and exit.

    If that fails or takes too long, nothing is printed, as an error message would
    garble the line that the user is typing.
    """
    lines: list[str] = []

    def find() -> None:
        with suppress(Exception):
            lines.extend(_lines(root))

    worker = Thread(target=find, daemon=True)
    worker.start()
    worker.join(DEADLINE_S)
    sys.stdout.write("".join(lines))
    sys.stdout.flush()
    # Exit without joining the threads that still wait for a response.
    os._exit(0)


def _lines(root: click.Command) -> list[str]:
    line = os.environ[LINE_VARIABLE]
    words = split_arg_string(line)
    typed = "" if line[-1:].isspace() else words.pop()
    found = ShellComplete(root, {}, "registry", "").get_completions(words[1:], typed)
    # If the user has typed --output=js, the shell completes only the part "js".
    option = re.match(r"--[^=]+=", typed)
    before = option[0] if option else ""
    known = len(_shell_prefix(line, typed))
    texts = [(item.type, f"{before}{item.value}") for item in found]
    return [
        f"{kind}\t{text[known:]}\n" if kind == "plain" else f"{kind}\n"
        for kind, text in texts
        if kind != "plain" or _HARMLESS.fullmatch(text)
    ]


def _shell_prefix(line: str, typed: str) -> str:
    """Return the start of ``typed`` that the shell will not replace.

    The shell splits a word at certain characters, and completes only the last piece.
    For example, bash splits HOST:PORT at the colon, so the result is ``HOST:``.
    """
    if line.split()[-1][:1] in "\"'":
        return ""
    breaks = os.environ.get(BREAKS_VARIABLE, "")
    end = max((typed.rfind(character) for character in breaks), default=-1)
    return typed[: end + 1]
