"""Sentences are broken between words, and never inside of what people copy."""

import pytest

from registry.commands.printing.output import wrapped

ID = "0b8f1b52-6c0d-4f6e-9d5c-0c5b0f1f2a11"


@pytest.mark.parametrize(
    "lines",
    [
        ["it fits,  and stays as it is "],
        ["- 10.0.0.7:8500 is healthy since", "  2026-12-23T10:15:02Z: registered"],
        ["- it is registered", f"  ({ID})"],
        ["    shop: 10.0.0.7:8500, the last of 2,", "      is draining"],
        ["店店店店店店店店店店店店店店店店店店 is", "  healthy"],
        # Commands stay whole.
        ["calls to it fail.", "  `registry undrain shop-1 --all`, or", "  wait"],
        ["    try:", "      registry undrain shop-1234567890"],
        ["choose others:", '  make run ARGS="--base-port 8200"'],
        # What only fits without an indent, and what does not fit at all.
        ["    try:", "registry undrain shop-123456789012345678"],
        ["it fails.", f"`registry undrain {ID}`", "  ends the drain"],
        [f"  registry undrain {ID}"],
        # A backtick of a user begins no command.
        ["drained: the ` is not closed, and so the", "  line is broken"],
    ],
)
def test_a_line_is_broken_between_words(lines: list[str]) -> None:
    line = " ".join([lines[0], *map(str.lstrip, lines[1:])])

    assert wrapped(line, 40) == lines
