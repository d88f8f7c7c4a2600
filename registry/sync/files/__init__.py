"""`registry sync files`: lists the services that the files of a folder define.

source       runs ``folder`` in a thread, with a deadline
scan         which files there are
folder       whether they are complete (``writers``)
definitions  what the files define together
formats      JSON, YAML and TOML as plain values, and the line of a field
hcl          the same for HCL
bodies       checks one body of ``POST /register``
consul       translates one of Consul's definitions into such a body
"""
