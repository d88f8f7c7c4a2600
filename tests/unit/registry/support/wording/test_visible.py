"""Texts of users on terminals: nothing hidden, every language readable."""

import random
import unicodedata

import pytest

from registry.support.wording.visible import visible


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("a\nb\tc\r", r"a\nb\tc\r"),
        ("\x1b[31mred\x1b[0m \x9b1m \x07", r"\x1b[31mred\x1b[0m \x9b1m \x07"),
        ("pay\u202egpj.exe", r"pay\u202egpj.exe"),
        ("shop\u200b", r"shop\u200b"),
        ("sh\u200dop", r"sh\u200dop"),
        ("\ufeffshop\u2028x", r"\ufeffshop\u2028x"),
        ("\u3164", r"\u3164"),
        ("tag\U000e0041", r"tag\U000e0041"),
        ("\udcff", r"\udcff"),
        ("C:\\new", "C:\\new"),
    ],
)
def test_hidden_characters_become_visible(text: str, shown: str) -> None:
    assert visible(text) == shown


@pytest.mark.parametrize(
    "text",
    [
        "",
        "checkout is slow, wait…",
        "naïve Größe żółć",
        "דחוף: השירות לא זמין",
        "الخدمة غير متاحة",
        "می\u200cخواهم",  # noqa: RUF001 - Persian needs the non-joiner,
        "क्\u200dष",  # and Hindi the joiner.
        "在庫サービス\u3000停止中",
        "👩‍👩‍👧 👩🏽‍💻 ❤️‍🔥 🏳️‍🌈 🧑‍⚕️ 🇩🇪",
        "prix\u00a0: 5\u202f€",
    ],
)
def test_texts_of_every_language_stay_as_they_are(text: str) -> None:
    assert visible(text) == text


def test_no_text_can_hide_or_break_a_line() -> None:
    chance = random.Random(7)
    pieces = ["a", "א", "\u200d", "\u200c", "👩", "\n", "\u202e", "\x9b", "\U000e0067"]
    for _ in range(5_000):
        text = "".join(
            chance.choice((*pieces, chr(chance.randrange(0x110000)))) for _ in range(9)
        )
        shown = visible(text)
        shown.encode()
        assert len(shown.splitlines()) <= 1
        kinds = {unicodedata.category(c) for c in shown if c not in "\u200c\u200d"}
        assert "Cc" not in kinds
        assert not {unicodedata.bidirectional(c) for c in shown} & {
            "RLO", "LRO", "RLE", "LRE", "PDF", "RLI", "LRI", "FSI", "PDI", "B",
        }  # fmt: skip
        assert visible(shown) == shown
