"""`registry sync datacenter`: a link, whose source is another cluster.

`replicas.py` asks that cluster for pages of `GET /export`, and `source.py` makes a list
of them.
"""
