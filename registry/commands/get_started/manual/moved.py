"""Maps the manual's former paths and headings to their current places.

Older releases and people's scripts still use them. `registry docs` and the website
redirect each former path to the same heading on the current page. Only `registry docs`
needs the former headings: a browser shows the page's top for an unknown heading.
"""

MOVED = {
    "docs/architecture.md": "docs/internals/architecture.md",
    "docs/backups.md": "docs/operations/backups.md",
    "docs/certificates.md": "docs/operations/certificates.md",
    "docs/client.md": "docs/guides/python.md",
    "docs/configuration.md": "docs/reference/configuration.md",
    "docs/deployment.md": "docs/operations/deployment.md",
    "docs/development.md": "docs/internals/development.md",
    "docs/dns.md": "docs/guides/dns.md",
    "docs/kubernetes.md": "docs/operations/kubernetes.md",
    "docs/kustomize.md": "docs/operations/kustomize.md",
    "docs/members.md": "docs/operations/members.md",
    "docs/metrics.md": "docs/reference/metrics.md",
    "docs/migration.md": "docs/guides/migration.md",
    "docs/raft.md": "docs/internals/raft.md",
    "docs/routing.md": "docs/guides/routing.md",
    "docs/security.md": "docs/operations/security.md",
    "docs/service-accounts.md": "docs/operations/service-accounts.md",
    "docs/sync-docker.md": "docs/guides/sync-docker.md",
    "docs/sync-kubernetes.md": "docs/guides/sync-kubernetes.md",
    "docs/tokens.md": "docs/reference/tokens.md",
}

# Maps each section of an earlier release's manual to the place that covers its subject
# now. Each dict key is a page's current path plus the former heading, even if the page
# had another path back then.
MOVED_SECTIONS = {
    "CHANGELOG.md#060-not-released": "CHANGELOG.md#060-2027-01-04",
    "docs/getting-started/concepts.md#what-else-it-does": "docs/index.md",
    "docs/guides/datacenters.md#if-the-link-breaks": (
        "docs/reference/syncs.md#links-to-other-datacenters"
    ),
    "docs/guides/health.md#deploy-without-dropping-requests": "docs/guides/deploy.md",
    "docs/guides/languages.md#crashes-and-exit-codes": (
        "docs/reference/cli.md#exit-codes"
    ),
    "docs/guides/migration.md#from-the-earlier-registry": (
        "docs/guides/earlier-registry.md"
    ),
    "docs/guides/migration.md#what-changes-for-you": (
        "docs/reference/import.md#differences-from-the-earlier-registry"
    ),
    "docs/internals/architecture.md#rooms": (
        "docs/internals/architecture.md#the-folders"
    ),
    "docs/internals/benchmarking.md#how-many-turns-it-takes": (
        "docs/internals/benchmarking.md#the-speed-gate"
    ),
    "docs/internals/development.md#the-judges-of-keys-locks-and-tokens": (
        "docs/internals/development.md#chaos"
    ),
    "docs/internals/routing.md#figures-of-versions": (
        "docs/internals/routing.md#traffic-metrics-of-versions"
    ),
    "docs/internals/speed.md#the-targets-that-we-miss": (
        "docs/internals/speed.md#where-the-time-goes"
    ),
    "docs/operations/hana.md#set-it-up": "docs/operations/hana.md#by-odata",
    "docs/operations/kubernetes.md#list-existing-services": (
        "docs/guides/sync-kubernetes.md"
    ),
    "docs/operations/sizing.md#measured-use": (
        "docs/operations/sizing.md#how-much-memory-and-cpu-a-replica-needs"
    ),
    "docs/reference/cli.md#tokens": "docs/reference/tokens.md#tokens-in-the-cluster",
    "docs/reference/keys.md#patronis-checks": "docs/guides/keys-programs.md#patroni",
}

# Other headings from earlier releases of the manual. A link to one of them shows the
# whole page.
FORMER_HEADINGS = {
    "docs/guides/consul-clients.md": ("python", "nodejs", "go"),
    "docs/guides/datacenters.md": ("several-datacenters",),
    "docs/guides/envoy.md": ("other-transports", "delta"),
    "docs/guides/eureka-clients.md": ("python", "nodejs"),
    "docs/guides/languages.md": ("java-go-nodejs-and-net", "other-ways"),
    "docs/guides/migration.md": ("moving-here",),
    "docs/guides/python.md": ("locks-and-leader-election", "plain-http"),
    "docs/guides/routing.md": (
        "load-balancing-and-breakers",
        "routing-canaries-load-balancing-and-circuit-breakers",
    ),
    "docs/guides/settings-in-git.md": ("settings-in-git",),
    "docs/guides/sync-docker.md": ("list-docker-containers-by-their-labels",),
    "docs/internals/development.md": (
        "the-everyday-loop",
        "the-gate",
        "generated-files",
        "the-judges-of-keys-and-locks",
    ),
    "docs/internals/keys.md": ("clients-that-get-no-keys",),
    "docs/internals/raft.md": ("files",),
    "docs/operations/certificates.md": ("certificates-and-keys",),
    "docs/operations/deployment.md": ("deployment", "other-set-ups"),
    "docs/operations/kubernetes.md": ("kubernetes", "why-it-is-built-this-way"),
    "docs/operations/kustomize.md": ("open-the-console",),
    "docs/operations/members.md": ("change-the-members",),
    "docs/operations/monitoring.md": ("monitoring",),
    "docs/operations/on-call.md": ("on-call",),
    "docs/operations/recovery.md": ("recovery",),
    "docs/operations/security.md": ("security",),
    "docs/operations/sizing.md": ("which-python", "with-more-cores"),
    "docs/reference/benchmarks.md": ("main-figures", "targets", "faults"),
    "docs/reference/cli.md": (
        "find-out-what-is-wrong",
        "change-services",
        "connect-programs",
        "run-a-cluster",
        "get-started",
        "break-a-lock",
    ),
    "docs/reference/configuration.md": ("configuration",),
    "docs/reference/consul.md": ("consul-connect",),
    "docs/reference/tokens.md": ("rights-of-tokens", "tokens-and-rights"),
}
