"""The words that the search treats specially, in the terminal and on the site."""

import re

# The search ignores these words.
FILLERS = frozenset(
    re.findall(
        r"\w+",
        """a an and are at be but by can do does for from has have how i if in into is
        it me my of on or our s the them to we what when why with""",
    )
)
# The search gives these words a low weight, because they say little about a question's
# topic. Otherwise those that are rare in the manual would count a lot, as rare words
# usually do.
VAGUE_WORDS = frozenset(
    re.findall(
        r"\w+",
        """about any automatically best between could did example gets goes
        happen happens help just make manage need needs please possible quickly should
        some still support t that there this use using want was way were where which
        will without work works would you your""",
    )
)
# A search for a word on the left also finds the manual's words on the right.
SYNONYMS = {
    "acl right rbac authorization": "permission",
    "auth authentication credential password": "token",
    "rollout": "canary",
    "crashloop crashloopbackoff": "restart",
    "csharp dotnet": "net",
    "dc region": "datacenter",
    "dead died": "lost",
    "delete": "remove",
    "deploy": "install",
    "disable": "turn off",
    "downgrade revert rollback undo": "roll, undo",
    "enable": "turn",
    "encrypt encryption mtls ssl": "tls",
    "gitops": "git",
    "golang": "go",
    "gui ui dashboard": "console",
    "hardware capacity": "sizing",
    "host vm": "machine",
    "ingress internet public": "gateway, edge",
    "javascript nodejs typescript": "js",
    "k8s": "kubernetes",
    "kv": "key",
    "maximum quota": "limit",
    "microservice app application": "service",
    "mutex singleton": "lock",
    "node server": "replica, machine",
    "oom oomkilled ram": "memory",
    "pagerduty opsgenie": "alertmanager",
    "performance throughput": "benchmark",
    "php ruby elixir": "language",
    "quorum": "majority",
    "rotate rotation": "renew, replace",
    "shutdown": "stop",
    "unregister": "deregister",
}
