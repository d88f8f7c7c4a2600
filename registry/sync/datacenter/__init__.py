"""`registry sync datacenter`: a link, whose source is another cluster.

`replicas.py` fetches that cluster's instances from `GET /export`, one response ("page")
at a time. `source.py` joins the pages into one list.
"""
