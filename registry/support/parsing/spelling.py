"""Finds the known name that a misspelt name stands for.

Other languages and other software spell the same name differently: ``healthEndpoint``
in Java, ``HealthEndpoint`` in .NET, ``health-endpoint`` in YAML. Such a variant has
only one possible meaning, so it can be accepted. A typo may have several, so it only
gets a suggestion.
"""

import difflib
from collections.abc import Iterable, Mapping
from functools import lru_cache

# Longer names get no suggestion: they are not typos, and comparing takes quadratic
# time.
MAX_COMPARED_CHARS = 64
# The size of the result cache. It helps because clients repeat a wrong name again and
# again.
REMEMBERED = 256
# The minimum similarity for a suggestion, as difflib measures it, from 0 to 1. With a
# minimum of 0.66, a client that sends "owner" would get the suggestion "zone".
MIN_SIMILARITY = 0.7
# How many unknown names of one object or query get a suggestion. Each search takes some
# microseconds, and a request can hold thousands of names.
MAX_SEARCHED = 20
# The minimum length of a prefix that gets a suggestion. For example, "ttl" suggests
# ttl_seconds.
MIN_BEGINNING = 3

_EMPTY: Mapping[str, str] = {}


class Names:
    """The known names in one context, such as the fields of a request body."""

    def __init__(self, known: Iterable[str], also: Mapping[str, str] = _EMPTY) -> None:
        """``also`` maps synonyms, such as ``type``, to the known names."""
        self._by_letters = {_letters(word): name for word, name in also.items()}
        self._by_letters |= {_letters(name): name for name in known}
        self._remembered = lru_cache(REMEMBERED)(self._max_similar)

    def meant(self, name: str) -> str | None:
        """Return the known name for another spelling of it, or for a synonym.

        Letter case, ``_``, ``-`` and surrounding blanks are ignored.
        """
        if len(name) > MAX_COMPARED_CHARS:
            return None
        return self._by_letters.get(_letters(name))

    def nearest(self, name: str) -> str | None:
        """Return the known name that was probably meant, for a suggestion."""
        return self._remembered(_letters(name[:MAX_COMPARED_CHARS]))

    def _max_similar(self, letters: str) -> str | None:
        found = difflib.get_close_matches(
            letters, self._by_letters, n=1, cutoff=MIN_SIMILARITY
        )
        if not found and len(letters) >= MIN_BEGINNING:
            found = [known for known in self._by_letters if known.startswith(letters)]
        return self._by_letters[found[0]] if found else None


def _letters(name: str) -> str:
    return name.strip().lower().replace("_", "").replace("-", "")
