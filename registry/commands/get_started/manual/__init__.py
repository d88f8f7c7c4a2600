"""`registry docs`: the manual in a terminal, without a network.

`docs` and `CHANGELOG.md` in this folder are symbolic links to the top of the
repository. A wheel holds copies of the pages instead.
"""
