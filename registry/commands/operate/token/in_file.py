"""The `registry token` commands for a TOKENS_FILE. They contact no replica."""

import os
import re
from collections.abc import Sequence
from pathlib import Path

from registry.commands.failures import CommandFailed
from registry.commands.operate.token.permissions import (
    as_word,
    note_single_keys,
    patterns_of,
    require_a_permission,
)
from registry.commands.operate.token.secret import print_secret, require_stdout
from registry.commands.printing.output import note, print_table
from registry.http.access import token_file
from registry.http.access.grants import EVERY, PER_KEY, PER_SERVICE, Grant, Permission
from registry.http.access.token_file import Tokens, read_tokens
from registry.support.wording.enumerations import listed

MAX_NAMED = 10
# If TOKENS_FILE is a folder, `create` adds to this file in it.
FILE_IN_FOLDER = "tokens.toml"
NO_BACKUP = (
    "No key can be written while no entry has `backup`; `admin` does not count. See"
    " docs/operations/backups.md#the-token-for-backups"
)
# If a new entry is invalid, the parser of tokens files reports which field is wrong or
# missing. This pattern matches the start of that error message, and captures the
# field's name.
_IN_ENTRY = re.compile(
    r"line \d+: token 1 \(.*?\) (?:has (\w+) = |needs a (name|per_second) )"
)


def create(
    tokens_file: Path,
    name: str,
    *,
    backup: bool,
    admin: bool,
    per_second: float | None,
    **permissions: tuple[str, ...],
) -> None:
    """Add an entry to the file, and print its secret."""
    require_a_permission()
    require_stdout()
    patterns = patterns_of(permissions)
    of_keys = {permission: permissions[permission] for permission in PER_KEY}
    made, digest = token_file.mint(for_keys=any(of_keys.values()))
    try:
        entry = token_file.entry(
            name, patterns, admin=admin, backup=backup, per_second=per_second
        )
    except ValueError as error:
        mistakes = (_of_option(str(mistake), name) for mistake in error.args)
        raise CommandFailed("; ".join(mistakes)) from None
    try:
        former = _add(tokens_file, name, entry % digest)
    except ValueError as error:
        raise CommandFailed("; ".join(map(str, error.args))) from None
    except OSError as error:
        raise CommandFailed(f"{tokens_file}: {error.strerror}") from None
    print_secret(
        made, f"Its entry is in {tokens_file}; remove it, and make another one"
    )
    is_first_backup = backup and not former.has_backup_entry
    if is_first_backup and (readers := _snapshot_readers(former)):
        note(
            f"With this file, these get no snapshots any more: {readers}. If a"
            " backup job uses one of them, it fails until it has the new token"
        )
    if of_keys[Permission.WRITE_KEYS] and not (backup or former.has_backup_entry):
        note(NO_BACKUP)
    note_single_keys(permissions)


def _of_option(mistake: str, name: str) -> str:
    """Reword an error about a new entry, so that it names a command-line option.

    ``mistake`` comes from the parser of tokens files, and names a field of the file.
    But the user has typed an option, not that field.
    """
    if '"' in name or "\\" in name:
        return "--name may have no double quote and no backslash"
    if found := _IN_ENTRY.match(mistake):
        option = f"--{(found[1] or found[2]).replace('_', '-')}"
        return (
            f"{option} {'' if found[1] else 'needs a value '}{mistake[found.end() :]}"
        )
    return mistake


def _is_given(tokens: Tokens, permission: Permission) -> bool:
    """True if any entry grants this permission for some name."""
    return any(grant.services[permission] for grant in tokens.grants)


def _snapshot_readers(tokens: Tokens) -> str:
    """List the tokens that may save snapshots without the permission `backup`.

    These tokens get that right only from their permission `discover = ["*"]`.
    """
    grants = (g for g in tokens.grants if g.backs_up_by_discover)
    return listed(list(dict.fromkeys(grant.name for grant in grants)), MAX_NAMED)


def _add(tokens_file: Path, name: str, entry: str) -> Tokens:
    """Add an entry to the file, and return the tokens that the file had before.

    Raises ValueError if the file's present content is invalid.
    """
    if tokens_file.is_dir():
        file, is_new = (
            tokens_file / FILE_IN_FOLDER,
            not token_file.files_in(tokens_file),
        )
    else:
        file = tokens_file
        is_new = not file.exists() or not file.stat().st_size
    if is_new:
        _append(file, entry)
        return token_file.read("")
    texts, known = token_file.read_files(tokens_file)
    if name in {grant.name for grant in known.grants}:
        note(
            f"{name} has several tokens now; `remove` removes all of them, and"
            " `remove --keep-newest` the others"
        )
    # If the file is UTF-16, as Windows shells write it, we cannot append UTF-8 to it.
    # So rewrite the whole file.
    if file in texts and b"\0" in file.read_bytes():
        _replace(file, texts[file] + entry)
    else:
        _append(file, entry)
    return known


def list_tokens(tokens_file: Path) -> None:
    """Show the entries of the file."""
    try:
        found = read_tokens(tokens_file)
    except ValueError as error:
        raise CommandFailed(str(error)) from None
    known = [(g, "token") for g in found.by_digest.values()]
    known += [(g, name) for name, g in found.by_certificate.items()]
    for entry in found.by_account:
        kind = "group " if entry.kind == "group" else ""
        known.append((entry.grant, f"{entry.issuer}: {kind}{' '.join(entry.patterns)}"))
    columns = ["name", "known by", *PER_SERVICE, "admin", "per second", "backup"]
    # Scripts parse the columns above, so keep the table unchanged where we can. Add a
    # column for another permission only if the tokens file uses that permission.
    further = [*PER_KEY] if _is_given(found, Permission.READ_KEYS) else []
    further += [
        permission
        for permission in (Permission.LOCK, Permission.LINK)
        if _is_given(found, permission)
    ]
    columns += [permission.replace("_", " ") for permission in further]
    print_table(columns, [_row(grant, by, further) for grant, by in known])


def _row(
    grant: Grant, known_by: str, further: Sequence[Permission]
) -> tuple[object, ...]:
    services = (" ".join(grant.services[permission]) for permission in PER_SERVICE)
    per_second = grant.rate_limit and grant.rate_limit.per_second
    backup: object = grant.allows(Permission.BACKUP, EVERY)
    if grant.backs_up_by_discover:
        backup = "by discover"
    rest = (
        " ".join(map(as_word, grant.services[permission])) for permission in further
    )
    return grant.name, known_by, *services, grant.is_admin, per_second, backup, *rest


def remove(tokens_file: Path, name: str, *, keep_newest: bool) -> None:
    """Remove the tokens called ``name`` from the tokens file.

    With ``keep_newest``, the last token of that name stays.
    """
    try:
        texts, former = token_file.read_files(tokens_file)
        files = [file for file in texts if name in token_file.names_in(texts[file])]
        if not files:
            raise ValueError(f"there is no token with the name {name!r}")
        if keep_newest and len(files) > 1:
            raise ValueError(
                f"{name} has tokens in {listed([f.name for f in files], MAX_NAMED)}, so"
                " the newest is not known: remove the old one from its own file"
            )
        for file in files:
            rest = token_file.without(texts[file], name, keeps_last=keep_newest)
            if rest == texts[file]:
                raise ValueError(f"{name} has no older token, so nothing was removed")
            _replace(file, rest)
        left = read_tokens(tokens_file)
    except ValueError as error:
        raise CommandFailed(str(error)) from None
    except OSError as error:
        raise CommandFailed(f"{tokens_file}: {error.strerror}") from None
    is_opened = former.has_backup_entry and not left.has_backup_entry
    if is_opened and (readers := _snapshot_readers(left)):
        note(
            "No entry has `backup` now, so these get snapshots again, with the secrets"
            f" of all checks: {readers}"
        )
    if is_opened and _is_given(left, Permission.WRITE_KEYS):
        note(NO_BACKUP)


def _replace(file: Path, text: str) -> None:
    """Replace the file atomically, so that a full disk cannot damage its entries.

    The owner and the mode are kept, because a replica that cannot read the new file
    would keep using the old tokens.
    """
    made, former = file.with_name(f"{file.name}.new"), file.stat()
    made.unlink(missing_ok=True)
    _append(made, text)
    os.chown(made, former.st_uid, former.st_gid)
    made.chmod(former.st_mode & 0o777)
    made.replace(file)


def _append(file: Path, text: str) -> None:
    """Append to the file. If the file is new, only its owner may read it.

    A failed write is rolled back, because no replica could parse a file that ends with
    half an entry.
    """
    flags, left = os.O_WRONLY | os.O_APPEND | os.O_CREAT, text.encode()
    with open(os.open(file, flags, 0o600), "ab", buffering=0) as out:
        former_bytes = os.fstat(out.fileno()).st_size
        try:
            while left:
                left = left[out.write(left) :]
        except OSError:
            out.truncate(former_bytes)
            raise
