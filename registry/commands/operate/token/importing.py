"""`registry token import`: copies the entries of a file into the cluster."""

import json
from collections.abc import Iterable, Iterator
from pathlib import Path

import click
import msgspec

from registry.commands.asking.replicas import target_options
from registry.commands.failures import CommandFailed
from registry.commands.operate.token.asking import ask_tokens, gaps
from registry.commands.operate.token.in_file import MAX_NAMED
from registry.commands.printing.output import note, print_result
from registry.http.access.token_file import read_tokens
from registry.state.catalog.tokens.entries import TokenEntry
from registry.support.wording.enumerations import listed
from registry.wire.tokens import (
    MAX_IMPORT_BYTES,
    MAX_IMPORTED,
    ImportedToken,
    TokensImported,
)

_FATES = {
    "present": "in the cluster already",
    "differs": "not copied: the cluster's copy has expired, or has been changed",
    "removed": "not copied: the cluster has revoked it, so take it out of the file",
    "refused": "not copied: ",
}


@click.command("import")
@click.argument("tokens_file", type=click.Path(path_type=Path))
@click.option("--name", "names", multiple=True, help="Only this one; may be repeated.")
@target_options
def import_(tokens_file: Path, names: tuple[str, ...], url: str, output: str) -> None:
    """Copy the entries of TOKENS_FILE into the cluster.

    Clients keep their secrets, and the file is not changed. An entry with the
    permission admin or backup is copied only if --name names it. The reason is that the
    file must keep one entry with each of these two permissions. If you later replace
    such an entry in the file, its duplicate in the cluster would stay valid.

    \b
    Example:
      registry token import tokens.toml
    """
    try:
        entries = read_tokens(tokens_file).entries
    except ValueError as error:
        raise CommandFailed(str(error)) from None
    if unknown := sorted({*names} - {one.name for one in entries}):
        raise CommandFailed(f"{tokens_file} has no entry for {listed(unknown)}")
    kept = {one.name for one in entries if one.admin or one.backup} - {*names}
    chosen = {*names} or {one.name for one in entries} - kept
    done: list[ImportedToken] = []
    for batch in _batches(one for one in entries if one.name in chosen):
        if not _fits(len(batch), _size_bytes(batch)):
            done.append(ImportedToken(batch[0].name, "refused", "too large"))
            continue
        body = {"tokens": msgspec.to_builtins(batch)}
        answer = ask_tokens(url, "POST", "import", body=body).read(TokensImported)
        note(*gaps(answer))
        done += answer.entries
    lines = (f"{e.name}: {_FATES.get(e.fate, e.fate)}{e.detail}" for e in done)
    print_result(output, {"entries": msgspec.to_builtins(done)}, *dict.fromkeys(lines))
    failed = {one.name for one in done if one.fate not in ("imported", "present")}
    if copied := listed(sorted(chosen - failed), MAX_NAMED):
        note(f"Files override the cluster, so next remove from every file: {copied}")
    needed = listed(sorted(kept), MAX_NAMED) or "an entry with admin, one with backup"
    note(f"Keep in the file: {needed}, your monitoring's token, and any [[issuer]]")
    if failed:
        raise CommandFailed(f"not copied: {listed(sorted(failed), MAX_NAMED)}")


def _batches(entries: Iterable[TokenEntry]) -> Iterator[list[TokenEntry]]:
    """Split the entries into batches, one for each request.

    Entries with the same name stay together, in order.
    """
    by_name: dict[str, list[TokenEntry]] = {}
    for entry in entries:
        by_name.setdefault(entry.name, []).append(entry)
    batch: list[TokenEntry] = []
    size_bytes = 0
    for group in by_name.values():
        more_bytes = _size_bytes(group)
        if batch and not _fits(len(batch) + len(group), size_bytes + more_bytes):
            yield batch
            batch, size_bytes = [], 0
        batch += group
        size_bytes += more_bytes
    if batch:
        yield batch


def _size_bytes(entries: list[TokenEntry]) -> int:
    return len(json.dumps({"tokens": msgspec.to_builtins(entries)}))


def _fits(count: int, size_bytes: int) -> bool:
    return count <= MAX_IMPORTED and size_bytes <= MAX_IMPORT_BYTES
