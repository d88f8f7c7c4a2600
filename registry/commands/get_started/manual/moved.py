"""Maps the former paths of the manual's pages to their current paths.

Older releases still cite the former paths. `registry docs` and the website redirect
each former path to the same heading on the current page.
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
