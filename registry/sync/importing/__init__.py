"""`registry import`: copies the registrations of another registry, and follows them.

That other registry is the *source*. It can be Eureka, Consul, or the *earlier
registry*, which is this product's predecessor. It can also be another cluster of this
product, which the comments call "a registry like ours". In the comments, "here" means
our own registry, which receives the copies. The modules are:

source            the source's address and credentials
connecting        finds out what the source is, and builds the run for it
following         the loop: read the source, compare, renew
adapter           what the loop needs from a source; `earlier`, `eureka` and
                  `consul` implement it, the last two through `sides`
mirror            the rules for copies from Eureka and Consul
moving            the rules for copies from the earlier registry
transitions       the states of an instance, and what changes them
losses            why a copy is missing here, although it was accepted
target_warnings   groups the warnings in this registry's responses
exports           `--both-ways`: registers our instances at the source
"""
