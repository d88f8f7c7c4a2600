"""DNS: the listed instances as A, AAAA and SRV records. See docs/dns.md.

    udp, tcp -> responder -> questions    what is asked
                          -> zone         what the name means, with ``service_names``
                                          and ``node_names``
                             -> records   the instances as bytes, kept in a cache

``own_hosts`` resolves the hosts of instances that are themselves names in the zone.

dnspython parses each distinct question once, and renders names and the records that
never change. It needs 100 us for a message, so answers are joined from kept bytes.
"""
