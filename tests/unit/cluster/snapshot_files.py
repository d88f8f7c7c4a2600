"""Snapshot files, as a backup holds them."""

from cluster.ports import ReadFile
from tests.support.simulation.files import SimFiles


def file_of(content: bytes) -> ReadFile:
    """Return an open file with this content."""
    files = SimFiles()
    file = files.open_append("saved")
    file.write(content)
    return files.open_read("saved")
