"""DNS: the listed instances as A, AAAA and SRV records. See docs/guides/dns.md.

    udp, tcp -> responder -> questions     what is asked
                          -> zone          what the name means, with ``service_names``
                                           and ``node_names``; ``known_names`` keeps it
                             -> listings   the instances as ``records``, in a cache
                          -> caller_notes  the callers of each service

``own_hosts`` resolves the hosts of instances that are themselves names in the zone.

dnspython needs 100 us for a message, so it only renders the records that never change.
"""
