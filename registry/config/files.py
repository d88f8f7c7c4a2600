"""Reads the JSON configuration file and the password file."""

from pathlib import Path

from registry.support.parsing.text_files import decode, parse_json

MAX_FILE_BYTES = 1024 * 1024
MAX_PASSWORD_BYTES = 4096


def read_object(path: Path) -> dict[str, object]:
    """Return the JSON object in a file. Raises like ``read_text``."""
    tree = parse_json(read_text(path))
    if not isinstance(tree, dict):
        raise ValueError("must hold one JSON object")
    return tree


def read_text(path: Path) -> str:
    """Return the text of a file.

    Raises FileNotFoundError if it is missing, and ValueError for any other problem.
    """
    try:
        if path.is_dir():
            raise ValueError(
                "is a directory, not a file (docker makes one in place of"
                " a mounted file that does not exist on the host)"
            )
        if path.exists() and not path.is_file():
            # Opening a pipe without a writer would wait forever.
            raise ValueError("is not a regular file")
        with path.open("rb") as file:
            content = file.read(MAX_FILE_BYTES + 1)
    except FileNotFoundError:
        raise
    except OSError as error:
        raise ValueError(f"cannot be read: {error.strerror}") from None
    if len(content) > MAX_FILE_BYTES:
        raise ValueError(f"is larger than {MAX_FILE_BYTES} bytes")
    return decode(content)


def read_password(path: str) -> str:
    """Return the password in a file. Raises OSError, ValueError.

    If the file has several lines, they are joined into one password. A later check
    reports that, but only as a warning, because the replica must still start.
    """
    with Path(path).open("rb") as file:
        text = decode(file.read(MAX_PASSWORD_BYTES))
    lines = [line for line in text.split("\n") if line.strip()]
    if not lines:
        raise ValueError("is empty")
    return "\n".join(lines)
