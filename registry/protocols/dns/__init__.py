"""DNS: the listed instances as A, AAAA and SRV records. See docs/guides/dns.md.

    udp, tcp -> responder -> questions     parses the query
                          -> zone          resolves the name with ``service_names``
                                           and ``node_names``; cached in ``known_names``
                             -> listings   renders and caches the instances' ``records``
                          -> caller_notes  records the callers of each service

``own_hosts`` resolves an instance's host if that host is itself a name in our DNS zone.

We parse and build messages ourselves, because dnspython needs 100 microseconds for each
message. We use it only to render the records that never change.
"""
