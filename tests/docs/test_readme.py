"""The README begins with its commands. tests/programs/first_steps.py runs them."""

from tests.support.pages import TOP, blocks


def test_the_first_screen_has_all_commands():
    screen = "".join((TOP / "README.md").read_text().splitlines(keepends=True)[:40])
    run, register, call, demo = blocks("bash")

    assert all(text in screen for text in (run, register, call, demo, "`make test`"))
    assert blocks("python") == []


def test_the_four_main_uses_come_before_the_commands():
    start = (TOP / "README.md").read_text().partition("\n## ")[0]
    uses = ("tutorial.md", "kubernetes.md", "`registry bench`", "`registry drill`")

    assert [use for use in uses if use not in start] == []
