"""`registry import`: copies the registrations of another registry, and follows them.

source            the source's address and credentials
connecting        finds out what the source is, and builds the run for it
following         the loop: read the source, compare, renew
adapter           what the loop needs from a source; `earlier`, `eureka` and
                  `consul` implement it, the last two through `sides`
mirror, moving    the rules for copies: marked ones, and the earlier registry's
transitions       the states of an instance, and what changes them
losses            why an accepted copy is missing here
target_warnings   groups the warnings in this registry's responses
exports           `--both-ways`
"""
