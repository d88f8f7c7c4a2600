"""``make demo``: a cluster, three services and a client, and what the client sees when
a service, the leader, and then all replicas are killed.

`story` kills and tells, `client` asks all the while, `services` are real processes,
`recording` holds what was seen, `page` and `picture` draw it.
"""
