"""Which figures stand in which row of docs/reference/benchmarks.md.

A key is the first cell of a row. Its value is the scenario, and then a shell pattern
for the name of each figure in the row. Of several matches, the page shows the worst.
"""

Rows = dict[str, tuple[str, ...]]

MAIN_FIGURES: Rows = {
    "reads of one service a second, on one core": ("discovery", "discovery read"),
    "heartbeats a second": ("heartbeats", "heartbeats"),
    "registrations a second": ("registrations", "registrations, 256 connections"),
    "share of a core for a platform of 10,000 instances and 6,667 requests a second": (
        "platform",
        "ours: CPU of all servers",
    ),
    "latency of that platform's reads: median; p99": (
        "platform",
        "ours: reads, p50",
        "ours: reads, p99",
    ),
    "share of a core for an idle replica": ("discovery", "CPU of an idle replica"),
    "CPU per request with 16 connections: the proxy; Envoy; nginx": (
        "proxy",
        "ours: CPU, 16 *",
        "envoy: CPU, 16 *",
        "nginx: CPU, 16 *",
    ),
    "the same with one connection": (
        "proxy",
        "ours: CPU, one *",
        "envoy: CPU, one *",
        "nginx: CPU, one *",
    ),
    "CPU per http check: here; Consul; a bare client": (
        "check-http",
        "ours: CPU per check",
        "consul: CPU per check",
        "bare client: CPU per check",
    ),
    "checks a second on time": ("check-rate", "ours: checks on time"),
    "the control's p99 / without checks: reads; writes": (
        "check-latency",
        "p99 of reads: control / without",
        "p99 of writes: control / without",
    ),
    "memory per instance": ("memory", "memory per instance"),
    "rate of reads while the service changes 100 times a second / without changes": (
        "changing",
        "read under changes / *",
    ),
    "rate of consistent reads / etcd's": ("consistent", "consistent read / etcd"),
    "CPU of a tracked pick / of a read": ("picking", "CPU per pick with lease=1 / *"),
    "heartbeats per core / Eureka's: open; secured": (
        "beside-eureka",
        "renewals: ours / eureka, per core",
        "renewals: ours, token and TLS / eureka, per core",
    ),
    "a killed service with a lease of 90 s stays listed: here; at Eureka": (
        "eureka",
        "kill to the end of the listing, p50",
        "the same of Eureka, p50",
    ),
    "hand-over of a lock with 100 waiters, median: here; Consul; etcd": (
        "locks",
        "100 waiting: our routes, median",
        "100 waiting: consul, median",
        "100 waiting: etcd, median",
    ),
    "etcd's pause of writes after its leader is killed": (
        "failover",
        "the same of etcd, p50",
    ),
}

# Where a pattern also matches figures without a target, the page leaves those out.
TARGETS: Rows = {
    # A platform's load
    "a platform's CPU / Consul's, both secured": ("platform-consul", "CPU / consul*"),
    "a platform's CPU / that of 0.3.0": ("platform", "CPU / 0.3.0"),
    "a platform's p99 of reads / that of 0.3.0": (
        "platform",
        "calm: p99 of reads / 0.3.0",
    ),
    "rate of reads for 10,000 services / for one": (
        "many",
        "reads of many services / *API, one service",
    ),
    "CPU per heartbeat at 333 a second / that of 0.3.0": (
        "proofs",
        "CPU per * / 0.3.0",
    ),
    "time of consecutive heartbeats / that of 0.3.0": (
        "proofs",
        "* in a row, * / 0.3.0",
    ),
    # Beside other registries: open; secured
    "reads / Consul's": (
        "beside-consul",
        "reads: ours / consul",
        "reads: ours, token and TLS / consul, token and TLS",
    ),
    "`stale` or `cached` reads / Consul's": (
        "beside-consul",
        "[sc]* reads*: ours / consul",
        "[sc]* reads*: ours, token and TLS / consul, token and TLS",
    ),
    "TTL passes / Consul's": (
        "beside-consul",
        "TTL passes: ours / consul",
        "TTL passes: ours, token and TLS / consul, token and TLS",
    ),
    "`catalog/register` / Consul's": (
        "beside-consul",
        "catalog/register: ours / consul",
        "catalog/register: ours, token and TLS / consul, token and TLS",
    ),
    "time to answer 5,000 blocking queries / Consul's": (
        "beside-consul",
        "* blocking queries: ours / consul",
        "* blocking queries: ours, token and TLS / consul, token and TLS",
    ),
    "writes of keys / Consul's": (
        "keys",
        "writes: ours / consul",
        "writes: ours, token and TLS / consul, token and TLS",
    ),
    "reads of keys / Consul's": (
        "keys",
        "[rl]*: ours / consul",
        "[rl]*: ours, token and TLS / consul, token and TLS",
    ),
    "`stale` reads of keys / Consul's": (
        "keys",
        "stale *: ours / consul",
        "stale *: ours, token and TLS / consul, token and TLS",
    ),
    "reads and deltas per core / Eureka's": (
        "beside-eureka",
        "*: ours / eureka, per core",
        "*: ours, token and TLS / eureka, per core",
    ),
    "registrations / etcd's puts over TLS": (
        "beside-etcd",
        "registrations: ours / etcd with TLS",
        "registrations: ours, token and TLS / etcd with TLS",
    ),
    # Cost of tokens, TLS and protocols: CPU / that of our open API
    "our API, secured: read; heartbeat; registration": (
        "protocols",
        "read, token and TLS / read",
        "heartbeat, token and TLS / heartbeat",
        "registration, token and TLS / registration",
    ),
    "Consul's and Eureka's reads: open; secured": (
        "protocols",
        "*/*[eP] / read",
        "*/*, token and TLS / read",
    ),
    "Consul's and Eureka's heartbeats: open; secured": (
        "protocols",
        "*[sl] / heartbeat",
        "*[sl], token and TLS / heartbeat",
    ),
    "Consul's `service/register`: open; secured": (
        "protocols",
        "service/register / *",
        "service/register, token and TLS / *",
    ),
    # Reads of one service
    "CPU with a cluster's token / the file's: cached; uncached": (
        "cluster-tokens",
        "cached *: cluster / file",
        "uncached *: cluster / file",
    ),
    "rate / a bare uvloop server's": ("discovery", "discovery read / raw"),
    "rate / nginx's with a static file": ("discovery", "discovery read / nginx"),
    "rate / an ordinary aiohttp handler's": ("discovery", "discovery read / idle"),
    "rate / that of the same API in Rust": ("discovery", "discovery read / seed"),
    "reads per core / etcd's": ("discovery", "discovery read / etcd, per core"),
    "CPU / a bare server's": ("discovery", "CPU per discovery read / raw"),
    "CPU / that of 0.1.0": ("discovery", "CPU per * / released, in slices"),
    "rate with `traceparent` / a bare server's": ("traceparent", "read with * / raw"),
    "CPU with new connections / a bare server's": (
        "protocols",
        "read, new connection / *",
    ),
    "CPU with 100,000 instances / with 1,000": ("growth", "CPU per read at * / at *"),
    "p99 beside heartbeats / without": ("latency", "* / without"),
    "DNS answers a second": ("dns", "*: answers*"),
    "rate for new names / CoreDNS's": ("dns", "new names / *"),
    # Writes
    "heartbeats / an aiohttp handler's": ("heartbeats", "heartbeats / idle"),
    "registrations / etcd's puts: 64; 256 connections": (
        "registrations",
        "registrations / etcd, 64 *",
        "registrations / etcd, 256 *",
    ),
    "CPU per heartbeat / that of 0.1.0; of the last release": (
        "heartbeats",
        "CPU per * / released",
        "CPU per * / last",
    ),
    "CPU per registration / that of 0.1.0; of the last release": (
        "registrations",
        "CPU per * / released, 256 *",
        "CPU per * / last, 256 *",
    ),
    "commands through the log alone, a second": ("batched", "batched, *"),
    "a single write, median": ("commit", "*, p50"),
    "p99 of writes while readers use all CPU": ("flood", "p99 of *"),
    "p99 of writes beside large values": ("large-values", "p99 of *"),
    "pause of writes after the leader is killed": ("failover", "kill of the leader *"),
    "hand-over of a lock: p99; log entries": (
        "locks",
        "*: our *, [mp]*",
        "*: our *, log",
    ),
    # Routing and watching
    "a pick / a read: rate; CPU": (
        "picking",
        "plain pick / *",
        "CPU per plain pick / *",
    ),
    "CPU of a balancing policy: a pick; the first pick after a change": (
        "picks",
        "*: a pick",
        "*: the first pick *",
    ),
    "p99 with a weak instance: `round_robin` / balancing by load": (
        "routing",
        "p99 of calls, * / *",
    ),
    "CPU per single report / that of 0.3.0": (
        "reports",
        "CPU per single report / 0.3.0",
    ),
    "share of a core for batched reports": ("reports", "*: of a core"),
    "a change reaches 3,000 streams, p99": ("watch", "change to event, p99"),
    "a change reaches the last of 10,000 streams": ("watch", "10,000 watchers: *"),
    "longest callback with 10,000 streams": ("watch", "*: longest callback"),
    # The proxy
    "the proxy's CPU / Envoy's: 16 connections; one": (
        "proxy",
        "*, 16 connections / envoy",
        "*, one connection / envoy",
    ),
    "the proxy's peak memory with bodies of 1 GiB": ("proxy", "peak memory *"),
    "a replica's core for 10,000 logged calls a second: without keys; with keys": (
        "access-logs",
        "without keys: *",
        "with keys: *",
    ),
    # Health checks
    "CPU per http check / Consul's; a bare client's": (
        "check-http",
        "CPU per check / consul",
        "CPU per check / bare client",
    ),
    "CPU per https check / that of 0.4.0": ("check-https", "CPU per check / 0.4.0"),
    "checks on time / those of 0.4.0": ("check-rate", "checks on time / 0.4.0"),
    "the leader's loop per check / that of 0.4.0": (
        "check-loop",
        "loop per check / 0.4.0",
    ),
    "p99 with checks / without: reads; writes": (
        "check-latency",
        "p99 of reads: with checks / without",
        "p99 of writes: with checks / without",
    ),
    "time to unlist a zone / one instance": ("lost-zone", "*: that time / *"),
    "a core for 10,000 checks, without the probes": ("checks", "*, without probing"),
    "longest callback while a new leader takes over 100,000 checks": (
        "checks",
        "longest callback, *",
    ),
    # Leases and syncs
    "delay of an expiry, p99": ("leases", "*late by: p99"),
    "longest listing of a killed service": ("eureka", "the same, longest *"),
    "5,000 pods: first copy; memory; a change": (
        "sync-kubernetes",
        "first copy *",
        "peak memory *",
        "from a *",
    ),
    "a link of 10,000 instances: first copy; a change": (
        "link",
        "first copy *",
        "from a *",
    ),
    # With 100,000 instances
    "memory per instance, beside reads": ("growth", "memory per instance *"),
    "memory / the last release's": ("memory", "memory per instance / last"),
    "share of a core for leases": ("leases", "*, none due"),
    "restart of all replicas, or of one": ("restart", "restart of *"),
    "a follower catches up: after a kill; with an empty disk": (
        "recovery",
        "restart, *",
        "catch-up *",
    ),
    "longest callback of requests": ("callbacks", "longest callback, *"),
    "start from a snapshot": ("stall", "start from *"),
    "longest callback during a snapshot": ("stall", "longest callback, snapshot *"),
}
