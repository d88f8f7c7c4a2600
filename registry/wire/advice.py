"""Advice for operators: one table with what to try for each problem code.

`registry why` and `registry doctor` take their advice from here, and a test compares
this advice with the alerts, so that the two do not contradict each other.
``str.format`` fills in the names in braces.
"""

from registry.wire.findings import Finding

OTHER_CLUSTER = "other_cluster"

# The meaning of each code that a replica can report in `degraded`.
COMPLAINTS = {
    "disk_failed": "its disk has failed",
    "disk_hangs": "its disk does not answer. If that lasts, the replica ends",
    "files_missing": "files in its data directory were deleted while it was running,"
    " so its data would not survive a restart",
    "high_water_damaged": "the file `high-water` in its data directory was damaged when"
    " it started. No write is lost, but its disk may spoil other files, too",
    "disk_low": "its disk is full, so it takes no writes",
    "inodes_low": "its disk has room, but hardly any inodes, so it can make no files"
    " and takes no writes",
    "quota_low": "its disk has room, but this replica may not use it, probably because"
    " of a quota. So it takes no writes",
    "disk_full": "it cannot write its log, since its disk or its quota is full. It only"
    " answers reads",
    "disk_read_only": "it cannot write its log, since its disk has become read-only. It"
    " only answers reads",
    "no_descriptors": "it cannot write its log, since no file descriptor is free. It"
    " only answers reads",
    "lagging": "it has fallen far behind the leader, so its answers are old and its"
    " writes fail",
    "snapshots_failing": "it can make no snapshot of its catalog, so its log grows",
    "connections_low": "clients hold nearly all the connections that it allows; at the"
    " limit it refuses new ones",
    "memory_low": "it uses over 90% of its memory limit, although it has cut its"
    " caches. At the limit the kernel may kill it",
    "memory_short": "it uses over 85% of its memory limit without its caches, so all"
    " replicas refuse what has grown the most",
    "overload": "it is overloaded, so clients wait or cannot connect. Leases may"
    " expire up to a minute late",
    "evictions_held": "many services went silent at once, so none of them is removed"
    " yet",
    "checks_late": "it cannot keep up with its health checks, so instances that fail"
    " stay listed for longer",
    "checks_inconclusive": "it cannot run some health checks, so the status of those"
    " instances may be wrong",
    "task_failing": "a background task keeps failing, so health checks, the expiry of"
    " leases or breakers may have stopped",
    "log_lines_lost": "its stdout takes no lines, so its log is lost",
    "logs_not_shipped": "SAP HANA takes none of its log lines",
    "log_login_refused": "its login for SAP HANA was refused. It does not try a"
    " password again, as that could lock the account",
    "log_spool_failing": "it cannot store the log lines for SAP HANA on its disk",
    "tokens_file_invalid": "its tokens file has become invalid, so the former tokens"
    " stay in force",
    "issuer_keys_missing": "it has no keys of an issuer of tokens, so the accounts of"
    " that issuer cannot log in",
    "issuer_keys_stale": "it cannot renew or store the keys of an issuer of tokens."
    " Logins go on with the keys that it has",
    "check_ca_file_invalid": "its new health_check.tls_ca_file cannot be used, so the"
    " former authorities stay in force",
    "tls_files_invalid": "its new certificate cannot be used, so the former one stays"
    " in force",
    "raft_files_invalid": "its Raft key or certificate files cannot be used. Their"
    " former content stays in force until the replica restarts",
    "raft_files_unchecked": "no other replica could check its new Raft certificate or"
    " key yet, so the former one stays in force",
    "raft_certificate_refused": "the other replicas refuse its certificate, or will"
    " after the next restart",
    "http_certificate_refused": "clients refuse its certificate",
    "http_certificate_ends": "its certificate for clients expires soon, or has"
    " expired; then clients cannot connect",
    "raft_certificate_ends": "its certificate for the other replicas expires soon, or"
    " has expired; then they reject its connections",
    "duplicate_id": "another running process uses the same node id",
    "member_list_differs": "its list of members differs from another replica's",
    "not_a_member": "it is not a member of the cluster, or one of its peers is not",
    "removed": "it was removed from the cluster, and stops",
    "left": "a replica that was removed from the cluster still runs",
    "wrong_id": "its node id is not the one that its peers expect",
    OTHER_CLUSTER: "its data directory is of another cluster, for example of the one"
    " before a restore",
    "other_history": "it has acknowledged writes that the other replicas lost, and"
    " they have some that it lacks. So it keeps its data and stays out of the cluster",
    "rolled_back": "its disk went back in time, for example to an old image of the"
    " machine. It takes no part in elections before it has fetched what it lost",
    "newer_format": "a replica of an older version rejected its connection",
    "older_version": "its version is too old for the other replicas",
    "bad_hello": "a peer does not understand its messages",
}

_NEW_CERTIFICATE = (
    "replace the certificate and its private key; no restart is needed:"
    " docs/operations/security.md#renew-the-certificates"
)
_LOST_DISKS = (
    "If their disks are lost for good, go on with a survivor:"
    " docs/operations/recovery.md#continue-from-one-survivor"
)
_MAKE_ROOM = (
    "make room on that disk, but delete nothing in the data directory; or give it a"
    " larger volume"
)
_REACH_ISSUER = (
    "check the issuer's address and ca_file in the tokens file, and let the replica"
    " reach it or the API server; it tries again by itself. See"
    " docs/operations/service-accounts.md#keys"
)
_MORE_FILES = (
    "allow it more open files (LimitNOFILE in its systemd unit, ulimit -n, --ulimit"
    " nofile of Docker), and restart it"
)
_EMPTY_IT = (
    "stop it, save what only it may have (`registry snapshot save FILE --data-dir"
    " DIR`), empty its data directory, and start it again (in Kubernetes, delete its"
    " claim and its pod)"
)
_OTHER_URL = "use --url with an address that can be reached from here"
_FORMER_ADDRESS = (
    "its name can lead to its former address for up to a minute, as DNS answers are"
    " cached"
)
_FEWER_LOCKS = (
    "`registry locks` and the console's page Locks show the holders. Stop the program"
    " that holds too many; its locks expire within a minute"
)
_FEWER_KEYS = (
    "delete keys and sessions only if their owner says that they are unused; the"
    " console's page Keys shows the size of each folder, and all sessions. With little"
    " memory the limits are lower: docs/operations/sizing.md#keys"
)
_NO_LEAK = (
    "remove what is unused, or see how to raise this limit:"
    " docs/reference/limits.md#shared-limits"
)
_NETWORK = "can the registry's machines reach {address}?"

ADVICE = {
    # Problems of the cluster, which are found by comparing what its replicas say.
    "cluster_replaced": "restore a snapshot:"
    " docs/operations/recovery.md#restore-a-snapshot. Or"
    " wait for the services to register again, restart those that do not, and set the"
    " policies again. If the replicas only ran on the wrong directories, start them on"
    " the right ones. If you have just moved here from another registry, do nothing",
    "not_founded": "the cluster begins once all replicas run and reach each other. If"
    " some have data, start them with that data",
    "no_quorum": f"start {{replicas}} again, with the data that they had."
    f" {_LOST_DISKS}",
    "majority_lost": f"start one of them on the disk that it had. {_LOST_DISKS}",
    "majority_unreachable": f"bring {{replicas}} back. {_LOST_DISKS}",
    "no_leader": "wait a second for a new leader, then look again or repeat the"
    " request; if there is still none, see what else `registry doctor` finds",
    "replica_down": "start it again on its data directory{or_empty}. Its log tells why"
    " it ended",
    "pod_down": "`kubectl describe pod {node_id}` and `kubectl logs {node_id}` tell why"
    " it does not run. A pod on a dead node may still show as Running",
    "volume_lost": "Only if its node or its volume is gone for good, replace the"
    " volume: docs/operations/recovery.md#helm-or-kustomize-one-volume-is-lost",
    "unreachable": "if it runs, check the network between the two, and its Raft port."
    " Otherwise start it again on its data directory. Its log tells why it ended",
    "not_started": "start it, on the data that it had",
    "never_ran": "Only if it never ran, remove it with `registry member remove"
    " {node_id}`",
    "left_out": "the other replicas' SERVICE_REGISTRY_PEERS lack its address."
    " If you have shrunk the cluster, remove it with `registry member set {members}"
    " --remove`. Otherwise start it again, on the data that it had. With Helm, the"
    " value `replicas` does either. Until then, drain no node and stop no replica",
    "non_members": "to grow the cluster, run `registry member set {members}`. Otherwise"
    " stop what is no member; with Helm, correct the value `replicas`",
    "not_yet_started": "start it, on its data if it ever had some. If it will never"
    " run, replace it in SERVICE_REGISTRY_PEERS of all replicas, and restart them",
    "outdated_peers": "set it there as `registry member list` prints it. A replica"
    " reads it at its next start, which can wait: docs/operations/members.md",
    "out_of_reach": f"ask again soon if it was just replaced: {_FORMER_ADDRESS}."
    f" Otherwise {_OTHER_URL}",
    "no_answer": "look at its load, and at its open files (/proc/PID/fd): without a"
    " free file descriptor it accepts no connection. If it was just replaced, ask"
    f" again soon: {_FORMER_ADDRESS}. Otherwise {_OTHER_URL}",
    "no_address": _OTHER_URL,
    "outdated_name": f"wait if it was just replaced: {_FORMER_ADDRESS}. Otherwise"
    " correct that name, or SERVICE_REGISTRY_ADVERTISE",
    "bad_certificate": "put a valid certificate for that host name into its"
    " SERVICE_REGISTRY_TLS_CERT_FILE; no restart is needed",
    "not_authenticated": "give all replicas the same key file, or certificates of one"
    " CA",
    "certificate_refused": "put a certificate that they accept into"
    " SERVICE_REGISTRY_RAFT_TLS_CERT_FILE of {node_id}, with all intermediate"
    " certificates. Or add its certificate authority to"
    " SERVICE_REGISTRY_RAFT_TLS_CA_FILE of {by}; no restart is needed",
    "refuses_certificates": "correct SERVICE_REGISTRY_RAFT_TLS_CA_FILE of {node_id}, or"
    " its clock; no restart is needed",
    "no_link": "check the Raft port of the second replica, and SERVICE_REGISTRY_PEERS",
    "not_caught_up": "ask another replica, or wait: this one answers no reads before it"
    " has caught up",
    "locked_out": "correct the key or certificate that is named above; waiting does not"
    " help. Until then, ask another replica",
    "behind": "check whether its disk, its processor or its network is too slow",
    "leader_silent": "check the network between this replica and the others;"
    " `registry doctor` says which of them it cannot reach",
    "disk_nearly_full": f"{_MAKE_ROOM}. Below 64 MiB it takes no writes",
    "inodes_nearly_used": "delete files on that disk that nobody needs, but none in the"
    " data directory. Below 100 free inodes it takes no writes",
    "overload": "after an outage this ends by itself. Otherwise give it more CPU, or"
    " find the busiest client: docs/operations/on-call.md#a-replica-is-overloaded",
    "cpu_throttled": "raise or remove the limit (resources.limits.cpu in Kubernetes,"
    " CPUQuota in systemd, --cpus of Docker). It also makes the disk look slow",
    "slow_disk": "find the other programs that write there, or give the data directory"
    " a disk of its own",
    "clock_skew": "set the clocks with NTP; until then, times in logs and histories"
    " mislead",
    "mixed_versions": "finish the upgrade: new features wait until it is finalized",
    "read_replica_unfed": "check that it reaches the members' Raft port, and that its"
    " read key or certificate matches theirs. Its log says what fails. Members that"
    " were rolled back cannot feed it",
    "read_replica_behind": "check whether its processor or its network is too slow, or"
    " its feeder's. If it is overloaded, add read replicas",
    "read_replica_tokens": "give it the members' tokens file",
    "read_replica_version": "give it the members' version. An upgrade cannot be"
    " finalized while an older read replica is connected",
    "read_replica_key": "give them the read replicas' certificate before you delete the"
    " Raft key",
    "read_replica_not_asked": "let SERVICE_REGISTRY_ADVERTISE of each be an address"
    " that can be reached from here. If they have just stopped, do nothing",
    "members_out_of_reach": "run `registry doctor` where the members can be reached,"
    " such as on their machines",
    "members_unknown": "start the missing replica. The rest happens by itself."
    " If it will never run, `registry member remove` it",
    "upgrade_pending": "run `registry upgrade finalize` once all replicas have the new"
    " version and you need no way back",
    "clusters_differ": "keep the data of the replica that has the catalog: after a"
    " restore or `registry recover`, that is where you ran it. For the other replica,"
    f" {_EMPTY_IT}",
    "clusters_not_compared": "empty no disk yet. Let `registry doctor` ask all of them"
    " first: then it says which data to keep",
    "histories_differ": "empty no disk yet. Save what each side has, and choose the"
    " side to keep: docs/operations/recovery.md#choose-between-two-histories",
    "restored_apart": "keep {keep}, and empty the others, which then join it: {empty}",
    "restored_beside": "`registry services` shows what the running cluster has. If it"
    " began with empty disks and lacks the catalog, keep {node_id}: stop {others},"
    " empty their data directories when all are stopped, and start them again. If it"
    f" has the catalog, go to {{node_id}} instead: {_EMPTY_IT}",
    "restores_differ": "run `registry snapshot save --stale --url URL FILE` for each:"
    " it says what a replica holds, and keeps a copy. If {keep} has what you need,"
    " empty the others, which then join it: {empty}",
    "two_clusters": "name only the replicas of one cluster with --url. If they should"
    " form one cluster, give each its own node id, and all the same"
    " SERVICE_REGISTRY_PEERS",
    "member_alone": "if the others have the right catalog, give {node_id} their"
    " SERVICE_REGISTRY_PEERS (`registry systemd install --peers`). Then"
    f" {_EMPTY_IT}. Writes that it took alone are lost",
    "raft_key_in_use": "keep the key. The log of {node_id} says why the certificate was"
    " not accepted: `A peer is connected by the Raft key only`",
    "raft_key_missed": "give each of them a certificate. Until then, put the key back"
    " on the replicas that lack it; no restart is needed",
    "raft_switch_pending": "give them certificates, too. Keep the key until the doctor"
    " asks to remove it",
    "raft_key_left": "delete the file of that key; in Kubernetes, its secret, such as"
    " the secret service-registry-raft. No restart is needed",
    "not_reported": "its log says whether something is wrong with its disk",
    "even_voters": "add a replica with `registry member add`, or remove one",
    "stray_address": "correct --url or SERVICE_REGISTRY_URL. If a replica should be"
    " there, start it, and add it with `registry member add`",
    "slow_answer": "ask again; if it stays slow, look at its load and its network",
    "open_http": "see docs/operations/security.md, or let only your services reach"
    " that port",
    "secrets_in_snapshots": "give backups a token of their own; the other tokens then"
    " lose access to snapshots: `registry token create tokens.toml --name backup"
    " --backup`. docs/operations/backups.md#the-token-for-backups has the steps",
    "keys_not_backed_up": "add `backup = true` to the entry of your backup job, at"
    " every replica. docs/operations/backups.md#the-token-for-backups has the steps",
    "backups_stopped": "see why the backup job fails, or does not start:"
    " docs/operations/on-call.md#no-snapshot-was-saved-for-a-day. In Kubernetes, its"
    " volume may be gone with a node:"
    " docs/operations/kubernetes.md#replace-a-lost-backup-volume",
    "behind_sidecar": "set the chart's value mesh.excludeClientPorts=true. Without the"
    " chart, list the replicas' ports in their pods' annotation"
    " traffic.sidecar.istio.io/excludeInboundPorts",
    "secrets_without_tokens": "set up tokens, one of them with --backup"
    " (docs/operations/security.md), or keep secrets out of checks",
    # Keys and sessions.
    "keys_without_tokens": "set up tokens, and give each program its own keys with"
    " read_keys and write_keys: docs/operations/security.md",
    "keys_nearly_full": _FEWER_KEYS,
    "keys_full": _FEWER_KEYS,
    "endless_session": "if its program has ended, end the session{effect}: `{command}`",
    "endless_sessions": "`GET /sessions?endless=true` lists them, and so does the"
    " console's page Keys",
    "endless_sessions_hidden": "`GET /sessions?endless=true` lists them for a token"
    " with read_keys, and so does the doctor",
    "keys_refused": "give each of them a token with write_keys:"
    " docs/reference/tokens.md. If they have one, the answer to their writes names"
    " the cause",
    "keys_unknown_token": "give each of them a valid token, and every replica the same"
    " tokens file. Such a program may be running on its defaults",
    "keys_need_backup": "`registry token create tokens.toml --name backup --backup`,"
    " and give that token to your backup job:"
    " docs/operations/backups.md#the-token-for-backups",
    # Locks.
    "locks_delayed": "wait: by then all former holders have given up, provided that no"
    " replica of the former cluster runs",
    "locks_nearly_full": _FEWER_LOCKS,
    "locks_full": _FEWER_LOCKS,
    # Shared limits. The advice depends on what fills the limit.
    "limit_nearly_full": _NO_LEAK,
    "limit_full": _NO_LEAK,
    "limit_outgrown": "if all of that is needed, give all replicas more memory:"
    " docs/operations/sizing.md. A replica sees only the growth since its start, so"
    " ask the owner of a part that seems too large",
    "leak": "if that is a leak, stop its client, and remove it with `{command}`, which"
    " shows a preview and asks. Otherwise see docs/reference/limits.md#shared-limits",
    "leak_of_keys": "ask the owner of these keys whether they leak, as the registry"
    " cannot tell whether a key is needed. `{command}` lists some, and removes nothing."
    " If they are needed, give all replicas more memory:"
    " docs/operations/sizing.md#keys",
    "leak_of_locks": "stop the program that holds them; its locks expire within a"
    " minute. An administrator can also break them with `{command}`",
    "leak_of_syncs": "`registry sync list` shows them. Stop those that are obsolete,"
    " and remove each with `registry sync remove NAME`",
    "leak_of_checks": "repair or remove the instances whose checks hang, or give these"
    " checks shorter timeouts and longer intervals",
    "leak_at_replica": "restart that client, or fix it so that it closes what it opens."
    " If it needs so many, spread it over the replicas, or give them more memory and"
    " open files",
    "leak_hidden": "run `registry doctor` with a token that may see them: it names"
    " them, and says what to do",
    "leak_unnamed": "find the client with `registry audit`, and ask its owner whether"
    " these leak. No prefix covers such names, so `registry purge` removes them in"
    " parts",
    # Problems of one replica, by the codes in its `degraded`.
    "disk_failed": "replace the disk. Start the replica with an empty one only while"
    " the others have a leader",
    "disk_hangs": "look at that disk and its connection; the other replicas go on",
    "files_missing": "save the catalog now: `registry snapshot save FILE`. Find what"
    " deletes files there. Then start it with an empty data directory, one replica at a"
    " time: docs/operations/recovery.md#replace-a-lost-disk. A cluster of one needs"
    " that snapshot restored",
    "high_water_damaged": "check that disk, and what else writes there. If it is"
    " faulty: docs/operations/recovery.md#replace-a-lost-disk. The replica writes the"
    " file again, and stops showing this after an hour, or at a restart",
    "disk_low": _MAKE_ROOM,
    "inodes_low": "`df -i` shows it. Delete files on that disk that nobody needs, but"
    " none in the data directory; or give it a volume with more inodes",
    "quota_low": "raise the quota of its user or its volume, or make room under it, but"
    " delete nothing in the data directory",
    "disk_full": f"{_MAKE_ROOM}. `df -i` and `quota` show what `df` does not. It then"
    " goes on by itself",
    "disk_read_only": "see the kernel's log, as the disk may be broken. Once it is"
    " writable again, the replica goes on by itself",
    "no_descriptors": _MORE_FILES,
    "lagging": "check whether its network, its disk or its processor is too slow. Send"
    " clients to the other replicas; `/ready` does that while most of them are current",
    "snapshots_failing": "its log says why: `Could not make a snapshot`",
    "memory_low": "give all replicas more memory, raise"
    " SERVICE_REGISTRY_MEMORY_LIMIT_MIB if it is set, and restart them one at a time"
    " (docs/operations/sizing.md#the-memory-budget)",
    "memory_short": "restart it if a leak was just removed; otherwise give all replicas"
    " more memory (docs/operations/sizing.md#what-fits-into-a-replica)",
    "connections_low": f"find clients that open connections and do not close them, or"
    f" {_MORE_FILES}",
    "evictions_held": "check the network between the services and the registry; they"
    " stay listed for one more TTL, and copies for 5 minutes",
    "checks_late": "set longer intervals. If many checks hang, shorten their time-outs,"
    " or raise a low limit of open files. More cores and memory let"
    " workers share the checks, unless health_check.workers limits them"
    " (docs/operations/on-call.md#health-checks-run-late)",
    "checks_inconclusive": "its log says what is missing: `Health checks cannot tell"
    " how instances are`",
    "task_failing": "report the error in its log: `Background task failed and starts"
    " again`. A restart hands its duties to another replica",
    "log_lines_lost": "make room where its stdout is stored, or look at the program"
    " that reads it",
    "logs_not_shipped": "run `registry hana check` on that machine: it says why. The"
    " last 64 MiB of them wait on its disk",
    "log_login_refused": "correct HANA_PASSWORD or the service key, or unlock the"
    " account. Then run `registry hana check` on that machine: if it succeeds, the"
    " replica logs in again",
    "log_spool_failing": "check the disk of its data directory",
    "tokens_file_invalid": "correct the file before the replica restarts",
    "issuer_keys_missing": _REACH_ISSUER,
    "issuer_keys_stale": _REACH_ISSUER,
    "check_ca_file_invalid": "correct the file before the replica restarts",
    "tls_files_invalid": "correct the files before the replica restarts",
    "raft_files_invalid": "correct the files before the replica restarts; its log then"
    " says `Changed Raft key or certificate is in force`",
    "raft_files_unchecked": "ask again once it is connected to another replica",
    "raft_certificate_refused": f"{_NEW_CERTIFICATE}"
    " (SERVICE_REGISTRY_RAFT_TLS_CERT_FILE). Or add its authority to the CA files of"
    " all replicas (SERVICE_REGISTRY_RAFT_TLS_CA_FILE)",
    "http_certificate_refused": f"{_NEW_CERTIFICATE} (SERVICE_REGISTRY_TLS_CERT_FILE)",
    "http_certificate_ends": f"{_NEW_CERTIFICATE} (SERVICE_REGISTRY_TLS_CERT_FILE)",
    "raft_certificate_ends": f"{_NEW_CERTIFICATE}"
    " (SERVICE_REGISTRY_RAFT_TLS_CERT_FILE)",
    "duplicate_id": "stop one of the two; each replica needs an id of its own",
    "member_list_differs": "give all replicas the same SERVICE_REGISTRY_PEERS",
    "not_a_member": "add it with `registry member add`; `registry member list` shows"
    " the members",
    "removed": "stop it for good, as systemd would start it again; or add it again with"
    " `registry member add`",
    "left": "stop that replica",
    "wrong_id": "compare SERVICE_REGISTRY_NODE_ID with SERVICE_REGISTRY_PEERS",
    OTHER_CLUSTER: f"if the others have the catalog, {_EMPTY_IT}. It then fetches"
    " everything from them",
    "other_history": "empty no disk yet. Stop this replica and save its data: `registry"
    " snapshot save FILE --data-dir DIR`. Then either empty its data directory, and it"
    " joins the others; or go on with its data by `registry recover --data-dir DIR`,"
    " and empty the others. See"
    " docs/operations/recovery.md#choose-between-two-histories",
    "rolled_back": "wait: it recovers by itself within seconds once the others run. So"
    " start those that are down, each on the disk that it had; use an empty disk only"
    " if the old one is lost for good. Until then, empty no disk",
    "newer_format": "upgrade the other replicas",
    "older_version": "upgrade it",
    "bad_hello": "run the same version on all replicas",
    # A service and its instances.
    "unknown": "names must match exactly; `registry services` lists them",
    "down": "bring an instance back. If the service is retired: `registry dismiss"
    " {service}`",
    # The problems of a service; see ``registry.diagnosis.service_states``.
    "service_empty": "bring an instance back. If it is retired: `registry dismiss"
    " {service}`. If it may be empty: `registry expect {service} 0`",
    "service_crashing": "read the log of the program. Once it is mended, this ends"
    " after three minutes, or with `registry dismiss {service}`",
    "service_lost": "start a replacement. If fewer instances are enough: `registry"
    " dismiss {service}`",
    "service_missed": "start an instance that these callers ask for. To accept that"
    " they get none: `registry dismiss {service}`",
    "service_unhealthy": "mend the cause, or replace the instance",
    "service_unrouted": "start such an instance, or correct the routes:"
    " `registry policy {service}` shows them",
    "service_cut_off": "`registry breakers` says how its calls have failed",
    "service_too_few": "start more instances, or lower the expected number: `registry"
    " expect {service} NUMBER`",
    "service_no_leader": "a hand-over takes a minute at most, and `registry locks`"
    " shows if the lead is still delayed. After that, no listed instance asks for the"
    " lead: read their logs, and start or undrain one that does. If the service needs"
    " no leader any more: `registry dismiss {service}`",
    "service_worse_version": "`registry canary {service}` compares the versions, and"
    " `--instances` shows if only one instance fails. Take a version's calls away with"
    " `--abort` only if the other versions have enough instances for all calls",
    "service_calls_fail": "`registry callers {service}` shows each caller's errors",
    "service_all_calls_fail": "read its log, and check its last deployment and what it"
    " depends on: `registry callers {service}`. If it has a healthy failover, drain"
    " its instances to send the calls there. `registry expect {service} 0` ends this"
    " page, but also turns off the page for losing all its instances",
    "service_may_wait": "If its calls are meant to wait, as long polls or slow reports"
    " do, set `may_wait_ms` in its policy",
    "service_slow": "check its load, its last deployment and what it depends on:"
    " `registry callers {service}`. `registry canary {service} --instances` shows if"
    " all instances are slow",
    "service_calls_fail_there": "its failover takes the calls: mend the instances"
    " there, or start one here. To accept the outage: `registry dismiss {service}`",
    "service_failed_over": "bring an instance back here; the calls return by"
    " themselves. If it need not run here: `registry expect {service} 0`; then it"
    " pages only if the link breaks, or if its calls fail or have no route there",
    "service_link_outdated": "bring an instance back here, or mend the link: `registry"
    " sync list` says what is wrong with it",
    "asked_for": "correct the name in these callers, or `registry dismiss {service}`",
    "none_left": "register it again",
    "none_healthy": "`registry why {service}` says why, and what to do",
    "expired": "is it still running, and can it reach the registry? Its next heartbeat"
    " brings it back",
    "unresolved": "register the IP address, or a name that the registry's machines can"
    " resolve; in Spring, set prefer-ip-address",
    "shared_address": "that is fine if one process serves all these names. If one of"
    " these services has left this address, deregister it",
    "replaced": "if it still runs, {way_back}, and then both services stay. A process"
    " with several names at one port should register with {opt_out}",
    "made_up_for": "nothing: other instances have replaced it. To remove it now:"
    " registry deregister {id}",
    "reused_address": "if the older instance is dead, deregister it. If one process has"
    " both names, register them with `exclusive: false`. Pods that log in with their"
    " ServiceAccount need neither: docs/reference/health.md#exclusive-addresses",
    "starting": "it waits for its first passing check, or for a heartbeat that says"
    " that it is healthy",
    "draining": "registry undrain {id}",
    "unlisted": "stop it, or release its version again; see `registry canary {name}`",
    "unrouted": "callers that follow the policy send nothing there. If they should,"
    " compare the instance's version and tags with `registry policy {name}`",
    "name_barred": "give the service or its tag another name. Let one token register"
    " both only if one team owns both: the later one then gets the other's calls"
    " (docs/reference/tokens.md#names-that-reach-several-services)",
    "name_reserved": "a service keeps its name for a day after its last instance. If it"
    " has gone for good, let this service's token register it, too, and register again"
    " (docs/reference/tokens.md#names-that-reach-several-services)",
    "name_free": "register the instances again, as by a restart: only a registration"
    " ends a bar, or for the tag of an elected leader the next election",
    "barred": "`registry why {service}` says which name it is, and what to do",
    "panic": "look at what its instances have in common, such as a new version or a"
    " slow database; `registry breakers` lists them",
    "breaker_open": "see its log. After a while it gets a few trial calls, and it is"
    " listed again when they succeed",
    "breaker_half_open": "wait: it is listed again when its trial calls succeed",
    "breaker_forced_open": "it is listed again after the time limit that the operator"
    " set, or after `registry breakers reset`",
    "breaker_disabled": "its calls are judged again after the time limit that the"
    " operator set, or after `registry breakers reset`",
    "breaker_monitor": "see its log; breaker.mode of the service's policy decides"
    " whether it is cut off",
    # An unhealthy instance, by the kind of its cause.
    "reported_unhealthy": "the service sent this status with a heartbeat: see its"
    ' log. To undo that, send {{"status": "healthy"}} to POST /heartbeat/{id}',
    "partly_reachable": "the other replicas reach it: check the network of the one that"
    " cannot",
    "flapping": "its checks pass and fail in turn, so it stays unhealthy until they"
    " have passed for a while; look for overload, or raise check.timeout_seconds",
    "checked_lease_expired": "it returns when its check passes, which is tried at least"
    " every 5 minutes, or with one POST /heartbeat/{id}",
    "lenient_check": "its check is lenient. It needs POST /heartbeat/{id}, or a pass of"
    " this probe: {probes}",
    "lease_expired": "send POST /heartbeat/{id} every {beat_s:.3g} s (a third of its"
    " TTL); one heartbeat brings it back",
    "check_denied": "health_check.allow and health_check.deny forbid that address",
    "check_at_loopback": "{host} is the registry's own machine: register the service"
    " with an address that others can reach, or check it by GET without a body",
    "check_refused": "is it listening on {address}{beyond_loopback}, and can the"
    " registry's machines reach it there?",
    "check_redirected": "{path} redirects to a place that does not answer: exempt it"
    " from the redirect (in Django: SECURE_REDIRECT_EXEMPT), or check the right place",
    "check_unreachable": _NETWORK,
    "network_policy": "if the pods run, a NetworkPolicy may block the replicas: see"
    " `kubectl get networkpolicy` in the pods' namespace. The policy that admits the"
    " checks: docs/operations/kubernetes.md#network-policy-and-service-mesh",
    "check_timed_out": f"it did not answer within {{timeout_s:g}} s: {_NETWORK} If so,"
    " make the health endpoint cheaper, or raise check.timeout_seconds"
    " (HEALTH_CHECK_TIMEOUT)",
    "check_certificate": "its certificate is not accepted: see health_check.tls_ca_file"
    " and health_check.tls_verify",
    "check_unknown_host": "the registry's machines cannot resolve {host}",
    "check_protocol": "does the service work, and does {address} speak the check's"
    " protocol? For https, check a whole URL, such as https://{address}/health. Other"
    " protocols need the kind grpc or tcp",
    "check_failed": "{path} must answer {expected}: is the path right, and does the"
    " service work?",
    "no_body": "The body of its answer is kept only if it is not empty, and comes from"
    " the address that registered it or from health_check.keep_body_from",
    # A machine, and the instances that it takes off the list.
    "machine_draining": "`registry machine maintenance {machine} --end` ends it",
    "machine_unhealthy": "it is listed again when the checks of its machine pass: see"
    " `registry machine show {machine}`",
    "machine_starting": "it waits for the first passing check of its machine: see"
    " `registry machine show {machine}`",
    "machine_check": "repair the machine, or drop its checks with `registry machine"
    " remove {machine}`",
    # An instance with named checks.
    "maintenance": "its service has begun a maintenance and should end it; or end it"
    " yourself with `registry undrain {id}`",
    "first_report_missing": "it is listed when its service reports that this check"
    " passes: does the service send its reports, and do they reach the registry?",
    "report_missing": "its service must report this check at least every {ttl_s:g} s:"
    " is it still running, and can it reach the registry? One passing report is enough",
    "reported_failing": "the service itself reported that this check fails: see its"
    " log. One passing report is enough",
    "last_word": "the service, or the tool that registers it, reported this status,"
    " which holds until its next report: see its log",
    "check_lacks_secret": "register it again with the real value",
    "check_warning": "a warning does not take it off the list; see its log",
    "check_tls": "does {address} speak TLS, with a certificate for the check's server"
    " name or else its host? health_check.tls_ca_file names the authorities",
    "failed_too_long": "the registration asked to be removed if this check fails for"
    " that long: repair the service, and let it register again",
    # Syncs and their copies.
    "sync_gone": "see its log, and start it if it has ended. If it is no longer needed:"
    " `registry sync remove {sync}`",
    "sync_stale": "mend its access to the source; the log of {holder} has the details."
    " Its copies stay as they are until then",
    "sync_problems": "`registry sync list` names the problems; most are at the source",
    "link_gone": "see the log of `registry sync datacenter {there}`, and start it if it"
    " has ended. If it is no longer needed: `registry sync remove @{there}`",
    "link_stale": "see whether the replicas in {there} run, and whether {holder}"
    " reaches them with its token; its log has the details",
    "link_name": "check the name and `--from` of `registry sync datacenter`",
    "link_unmatched": "if the other datacenter has instances, check the link's"
    " `--service` and `--failover-for`, and what its token may discover there",
    "not_linked": "`registry sync list` shows the links; `registry sync datacenter`"
    " runs one",
    "no_failover": "call it as {remote}, or start the link with `--failover-for"
    " {service}`",
    "not_copied": "see that it has an instance in that datacenter, and that the link's"
    " `--service` and its token there include it",
    "none_healthy_there": "`registry why {remote}` shows the causes",
    "addresses_overlap": "calls to these addresses would arrive in this datacenter."
    " If an address has moved to the other one, undrain it here, and deregister its"
    " instance. If that has crashed, register it once more first",
    "remote_twin": "`registry why {id}` shows it. Only its own datacenter can change"
    " it, and it may be another machine than one with this address here",
    "remote_instance": "only its own datacenter can change it: run `registry why"
    " {id}` there",
    "default_datacenter": "set SERVICE_REGISTRY_DATACENTER at each replica. Consul's"
    " clients that name the datacenter, as in DNS, need the new name then",
    "unhealthy_at_source": "look at it there; it is listed again as soon as its source"
    " finds it healthy",
    "port_closed": "its machine may be off: see whether {address} runs. It is listed"
    " again when that port answers, or when its sync is back",
    "no_copy_left": "a sync has listed it: see that its source has it, and that the"
    " sync runs. After `--once`, run that again",
    "listed_twice": "let it register under its IP address, so that the copy gives way,"
    " or take it out of the sync",
    # A refused request, by the code of the error. Any other code gets
    # `CORRECT_THE_REQUEST`.
    "not_offered": "turn that feature off in these programs, or keep Consul for them",
    "tokens_differ": "copy the right tokens file to every replica. If you have just"
    " done that, ask again in some seconds; in Kubernetes, in two minutes",
    "tokens_expire": "give their clients a new secret from `registry token rotate`, or"
    " extend them with `registry token change`:"
    " docs/operations/on-call.md#a-token-expires-soon",
    "token_refused": "give these clients a valid token, or stop them:"
    " docs/operations/on-call.md#a-known-token-is-refused",
    "tokens_restored": "as an administrator, check `registry token list`, repeat the"
    " lost changes, and run `registry token review`",
    "tokens_lost": "if all disks were lost, restore a snapshot:"
    " docs/operations/recovery.md#restore-a-snapshot. Otherwise check these clients'"
    " settings, or give them new tokens from `registry token create`",
    "tokens_nearly_full": "remove the expired and unused tokens that"
    " `registry token list` shows",
    "tokens_file_lacking": "put both entries back, so that an administrator can always"
    " get in, and backups hold the tokens",
    "issuer_missing": "put the [[issuer]] back, or remove its accounts with"
    " `registry token remove`",
    "mixed_consul_agents": "give SERVICE_REGISTRY_CONSUL_AGENT_PER_MACHINE the same"
    " value on all replicas, and restart those that change",
    "ended_by_other": "if each machine expects a Consul agent of its own, as Nomad"
    " does, set SERVICE_REGISTRY_CONSUL_AGENT_PER_MACHINE=true on all replicas. Do not"
    " set it if a deploy job ends these services on purpose",
    "invalid_check": "correct the check, and register the instance again:"
    " docs/reference/health.md#named-checks",
    "not_replicated": "send it again",
    "overloaded": "send it again a little later",
    "outcome_unknown": "send it again, with the same service_id",
    "client_gone": "let the client wait for the answer; an election can take seconds",
    "not_drained": "nothing to do: the instance was not drained",
    "unknown_service_id": "register again",
    "unknown_check": "register again, with this check",
    "registration_changed": "send it again",
    "service_id_taken": "choose another service_id",
    "not_permitted": "give its token that right, in the tokens file or by"
    " `registry token change`, or use another token",
    "token_required": "send a token: SERVICE_REGISTRY_TOKEN_FILE names its file",
    "unknown_token": "use a token that `registry token list` shows as valid",
    "too_many_requests": "send fewer requests, or raise per_second of its token",
    "local_only": "do it on the replica's own machine, or use tokens",
}
CORRECT_THE_REQUEST = "correct the request"


def finding(code: str, text: str, **names: str) -> Finding:
    """Make a finding with its code's advice. ``names`` fills the placeholders."""
    return Finding(code, text, ADVICE[code].format(**names))
