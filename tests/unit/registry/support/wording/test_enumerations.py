"""Lists of names in sentences."""

from registry.support.wording.enumerations import in_words, listed


def test_names_beyond_the_limit_are_counted() -> None:
    assert listed(["a", "b", "c"]) == listed(["a", "b", "c"], 3) == "a, b, c"
    assert listed(["a", "b", "c"], 1) == "a and 2 more"
    assert listed([], 1) == ""


def test_the_last_name_follows_an_and() -> None:
    assert in_words(["a"]) == "a"
    assert in_words(["a", "b", "c"]) == "a, b and c"
